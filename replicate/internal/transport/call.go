package transport

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/hostport"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// Call is a request on a connection of its own. The caller need not be a member. A Call and its Reply are each sent as JSON in a frameCall.
type Call struct {
	Cluster string // Config.Cluster
	Node    uint64
	Address string
	Apply   uint64 `json:",omitempty"` // the id of the cluster that is to admit the caller
	CatchUp uint64 `json:",omitempty"` // a Raft group: the reply comes when the node has applied all that is committed there
	Inspect uint64 `json:",omitempty"` // a Raft group: the reply has the result of Env.Inspect
	membership.Naming
}

// Reply says who the called node is. At most one of Seeker and Table is set; with neither, the node is in a cluster with fixed members.
type Reply struct {
	Cluster string
	Node    uint64
	Address string
	Seeker  *membership.Seeker `json:",omitempty"`
	Table   *membership.Table  `json:",omitempty"`
	Found   []string           `json:",omitempty"` // the addresses at which the called node has met others; only with Seeker
	Failure string             `json:",omitempty"` // why Apply or CatchUp has failed

	membership.Naming
	Standing *membership.Standing `json:",omitempty"` // nil from a Seeker

	Inspected json.RawMessage `json:",omitempty"` // see Call.Inspect
}

// Call sends a request to an address. The error includes Reply.Failure.
func (t *Transport) Call(ctx context.Context, address string, c Call) (r Reply, _ error) {
	scope := newScope(ctx)
	defer scope.release()
	var node uint64
	if c.CatchUp != 0 || c.Inspect != 0 { // the other calls ask who is at the address
		node, scope.via = t.relayedAt(address)
	}
	l, err := t.dialBare(node, address, scope)
	if err != nil {
		return r, err
	}
	defer l.drop()
	c.Cluster = t.env.ClusterName
	c.Node = t.env.NodeID
	c.Address = t.env.Address
	c.Naming = t.env.Cluster.OwnNaming()
	request, _ := json.Marshal(c) // it has only strings and numbers
	kind, body := uint16(frameWorking), []byte(nil)
	err = l.withSilenceTimeout(func() (err error) {
		for err = write(l.conn, l.out.encodeBytes(frameCall, request, nil)); err == nil && kind == frameWorking; l.alive.Store(true) {
			kind, body, err = l.in.read(l.conn)
		}
		return err
	})
	switch {
	case hungUp(err), errors.Is(err, errCloseFrame):
		return r, errors.New("it closes the connection: it is stopping, its release is too old, or it differs in InsecureLoopback")
	case err != nil:
		return r, err
	case kind != frameCall || json.Unmarshal(body, &r) != nil || !r.wellFormed():
		return Reply{}, errors.New("what answers there is no node")
	case r.Cluster != string([]rune(t.env.ClusterName)):
		return Reply{}, fmt.Errorf("it has Config.Cluster %.100q, and this node has %.100q", r.Cluster, t.env.ClusterName)
	}
	t.env.Cluster.NoteOutsider(r.Node, r.NodeName)
	if r.Failure != "" {
		return r, errors.New(problems.Printable(r.Failure, problems.MaxTextBytes))
	}
	return r, nil
}

// relayedAt returns the member at an address and its relay, or zeros unless that member is dialed through one.
func (t *Transport) relayedAt(address string) (node, via uint64) {
	for id := range t.remotes() {
		if v := t.env.Peers.View(id); v.Via != 0 && t.env.Cluster.AddressOf(id) == address {
			return id, v.Via
		}
	}
	return 0, 0
}

func (r *Reply) wellFormed() bool {
	if s := r.Seeker; s != nil {
		if s.Node != r.Node || s.Address != r.Address || s.Expect < 1 || s.Expect > membership.MaxVoters ||
			s.Replicas != 0 && !clustermap.ValidReplicas(s.Replicas) || !peers.ValidZone(s.Zone) || !s.Naming.Valid() {
			return false
		}
	}
	return r.Node != 0 && hostport.Check(r.Address) == nil && (r.Table == nil || r.Table.Valid()) && r.Naming.Valid()
}

// serveCall answers a frameCall. It always returns an error, because the connection ends after one call.
func (c *Inbound) serveCall(body []byte) error {
	t := c.t
	var request Call
	if len(body) > peers.MaxHelloBytes || json.Unmarshal(body, &request) != nil || t.env.Handler == nil || c.from != nil ||
		!request.Naming.Valid() {
		return ErrBadFrame
	}
	r := Reply{Cluster: t.env.ClusterName, Node: t.env.NodeID, Address: t.env.Address, Naming: t.env.Cluster.OwnNaming()}
	if request.Cluster == string([]rune(t.env.ClusterName)) && t.env.Joins && t.MayDial(request.Address) {
		t.NoteSighting(request.Node, request.Address)
		t.env.Cluster.NoteOutsider(request.Node, request.NodeName)
		c.withKeepAlive(func() {
			ctx, cancel := context.WithTimeout(t.ctx, 2*t.env.Timing.Request())
			defer cancel()
			if err := t.env.Handler.ServeCall(ctx, request); err != nil {
				r.Failure = err.Error()
			}
			t.serveInspection(request, &r)
		})
		// The seeker is read before the table, because a node gets its table before it stops being a seeker. In the other order a reply
		// could have neither.
		// Addresses that this node has only heard of are not passed on, or nodes would keep them alive for each other for ever.
		r.Found = t.Sighted(func(node uint64) bool { return node != 0 })
		r.Seeker = t.env.Cluster.Seeker()
		r.Table = t.env.Cluster.Table()
		if r.Table != nil {
			r.Seeker = nil
			r.Found = nil
		}
		if r.Seeker == nil && t.env.Standing != nil {
			r.Standing = t.env.Standing()
		}
	}
	answer, _ := json.Marshal(r) // it has only strings and numbers
	return cmp.Or(write(c.conn, c.in.encodeBytes(frameCall, answer, nil)), ErrRejected)
}

// serveInspection answers Call.Inspect, if that is set.
func (t *Transport) serveInspection(request Call, r *Reply) {
	if request.Inspect == 0 || t.env.Inspect == nil {
		return
	}
	var err error
	r.Inspected, err = t.env.Inspect(request.Inspect)
	if err != nil {
		r.Failure = err.Error()
	}
}
