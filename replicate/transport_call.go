package replicate

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/boursemq/bourse/replicate/internal/membership"
)

// call is a request on a connection of its own, from a process that need not be a member. It and its reply are JSON in a frameCall.
type call struct {
	Cluster string // Config.Cluster
	Node    uint64
	Address string
	Apply   uint64 `json:",omitempty"` // the id of the cluster that is to admit the caller
	CatchUp uint64 `json:",omitempty"` // a Raft group: the reply comes when the node has applied all that is committed there
}

// reply says who the called node is. At most one of Seeker and Table is set; with neither, the node is in a cluster with fixed members.
type reply struct {
	Cluster string
	Node    uint64
	Address string
	Seeker  *membership.Seeker `json:",omitempty"`
	Table   *membership.Table  `json:",omitempty"`
	Found   []string           `json:",omitempty"` // where it has met other nodes, while it is a Seeker
	Failure string             `json:",omitempty"` // of Apply or CatchUp
}

// call sends a request to an address. The error includes reply.Failure.
func (t *transport) call(ctx context.Context, address string, c call) (r reply, _ error) {
	tie := newTie(ctx)
	defer tie.release()
	l, err := t.bareLine(0, address, tie)
	if err != nil {
		return r, err
	}
	defer l.drop()
	c.Cluster = t.cfg.Cluster
	c.Node = t.cfg.NodeID
	c.Address = t.cfg.RaftAddress
	request, _ := json.Marshal(c) // it has only strings and numbers
	kind, body := uint16(frameWorking), []byte(nil)
	err = l.guard(func() (err error) {
		for err = write(l.conn, l.out.encodeBytes(frameCall, request, nil)); err == nil && kind == frameWorking; l.signs.Store(true) {
			kind, body, err = l.in.read(l.conn)
		}
		return err
	})
	switch {
	case isAlert(err):
		return r, t.tlsError(0, address, err)
	case hungUp(err), errors.Is(err, errFarewell):
		return r, errors.New("it closes the connection: it is stopping, runs an earlier release, or differs in InsecureLoopback")
	case err != nil:
		return r, err
	case kind != frameCall || json.Unmarshal(body, &r) != nil || !r.wellFormed():
		return reply{}, errors.New("what answers there is no node")
	case r.Cluster != string([]rune(t.cfg.Cluster)):
		return reply{}, fmt.Errorf("it has Config.Cluster %.100q, and this node has %.100q", r.Cluster, t.cfg.Cluster)
	case r.Failure != "":
		return r, errors.New(printable(r.Failure, maxProblemBytes))
	}
	return r, nil
}

func (r *reply) wellFormed() bool {
	if s := r.Seeker; s != nil {
		if s.Node != r.Node || s.Address != r.Address || s.Expect < 1 || s.Expect > MaxMembers ||
			s.Replicas != 0 && !slices.Contains(replicaCounts, s.Replicas) || checkZone(s.Zone) != nil {
			return false
		}
	}
	return r.Node != 0 && checkAddress(r.Address) == nil && (r.Table == nil || r.Table.Valid())
}

// called answers a frameCall.
func (c *inbound) called(body []byte) error {
	t := c.t
	var request call
	if len(body) > helloMost || json.Unmarshal(body, &request) != nil || t.node == nil || c.from != nil {
		return errBadFrame
	}
	r := reply{Cluster: t.cfg.Cluster, Node: t.cfg.NodeID, Address: t.cfg.RaftAddress}
	if request.Cluster == string([]rune(t.cfg.Cluster)) && t.cfg.joins() && t.mayDial(request.Address) {
		t.seeking.note(request.Node, request.Address)
		c.working(func() {
			if err := t.node.serveCall(request); err != nil {
				r.Failure = err.Error()
			}
		})
		// In this order, since a node gets its table before it stops being a seeker.
		r.Seeker, r.Found = t.seeking.state()
		r.Table = t.table()
		if r.Table != nil {
			r.Seeker = nil
			r.Found = nil
		}
	}
	answer, _ := json.Marshal(r) // it has only strings and numbers
	return cmp.Or(write(c.conn, c.in.encodeBytes(frameCall, answer, nil)), errTurnedAway)
}

func (n *Node) serveCall(c call) error {
	ctx, cancel := context.WithTimeout(n.transport.over, 2*n.timeout())
	defer cancel()
	switch {
	case c.Apply != 0:
		return n.admitNew(ctx, c)
	case c.CatchUp != 0:
		if l := n.logOf(c.CatchUp); l == nil || !n.running() || !n.reads(ctx, l) {
			return errors.New("it has not caught up")
		} else if l.guest.on.Load() { // as a voter it may have to lead at once
			for l.settle(); l.guest.on.Load(); {
				if err := n.pauseFor(ctx, n.cfg.RTT/10); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// admitNew makes an empty node a spare.
func (n *Node) admitNew(ctx context.Context, c call) error {
	t := n.transport
	if table := t.table(); table == nil || table.Cluster != c.Apply || c.Node == 0 || c.Node >= 1<<32 {
		return errors.New("it is in another cluster now")
	}
	r, err := t.call(ctx, c.Address, call{})
	if err == nil && r.Node != c.Node {
		err = fmt.Errorf("node %d answers there", r.Node)
	}
	if err != nil {
		return fmt.Errorf("it cannot reach the new node at %q (%w). Set Config.Advertise to the address at which the others reach the "+
			"new node", c.Address, err)
	}
	_, err = n.changeTable(ctx, func(table *membership.Table) (*membership.Table, error) { return table.Admit(c.Node, c.Address) })
	return err
}
