package replicate

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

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
	c.Cluster = t.env.ClusterName
	c.Node = t.env.NodeID
	c.Address = t.env.Address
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
	case r.Cluster != string([]rune(t.env.ClusterName)):
		return reply{}, fmt.Errorf("it has Config.Cluster %.100q, and this node has %.100q", r.Cluster, t.env.ClusterName)
	case r.Failure != "":
		return r, errors.New(printable(r.Failure, maxProblemBytes))
	}
	return r, nil
}

func (r *reply) wellFormed() bool {
	if s := r.Seeker; s != nil {
		if s.Node != r.Node || s.Address != r.Address || s.Expect < 1 || s.Expect > membership.MaxVoters ||
			s.Replicas != 0 && !validReplicas(s.Replicas) || !validZone(s.Zone) {
			return false
		}
	}
	return r.Node != 0 && checkAddress(r.Address) == nil && (r.Table == nil || r.Table.Valid())
}

// called answers a frameCall.
func (c *inbound) called(body []byte) error {
	t := c.t
	var request call
	if len(body) > helloMost || json.Unmarshal(body, &request) != nil || t.env.Handler == nil || c.from != nil {
		return errBadFrame
	}
	r := reply{Cluster: t.env.ClusterName, Node: t.env.NodeID, Address: t.env.Address}
	if request.Cluster == string([]rune(t.env.ClusterName)) && t.env.Joins && t.mayDial(request.Address) {
		t.noteSighting(request.Node, request.Address)
		c.working(func() {
			ctx, cancel := context.WithTimeout(t.over, 2*t.env.Timing.timeout())
			defer cancel()
			if err := t.env.Handler.serveCall(ctx, request); err != nil {
				r.Failure = err.Error()
			}
		})
		// In this order, since a node gets its table before it stops being a seeker.
		r.Found = t.sighted(func(node uint64) bool { return node != 0 }) // hearsay is not passed on, or it would never end
		r.Seeker = t.env.Cluster.seeking()
		r.Table = t.env.Cluster.table()
		if r.Table != nil {
			r.Seeker = nil
			r.Found = nil
		}
	}
	answer, _ := json.Marshal(r) // it has only strings and numbers
	return cmp.Or(write(c.conn, c.in.encodeBytes(frameCall, answer, nil)), errTurnedAway)
}
