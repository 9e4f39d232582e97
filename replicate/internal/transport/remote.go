package transport

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// remote is the state of the connections with one member. The part that other packages need is published in the peer table.
type remote struct {
	node       uint64
	ctx        context.Context // ends when the member is removed, or the transport closes
	cancel     context.CancelFunc
	poked      chan struct{} // makes pingLoop ping or dial now
	recoveries atomic.Uint64 // grows when Raft messages can flow again, which ends the backoff of senders
	forwards   forwardQueue
	doubt      doubt

	helloMu  sync.Mutex // guards helloSeq, and is held while a hello is put together, so that a higher Seq means newer contents
	helloSeq uint64

	gateMu sync.Mutex // held from Gate.Judge until its result is recorded; taken before mu

	mu          sync.Mutex // guards below; taken before the locks of the peer table, the refusals and the problem list
	scopes      map[*scope]struct{}
	accepted    uint64         // the Start of the last hello that the Gate has accepted
	ownRefusal  *peers.Refusal // why this node's Gate refuses the member
	judged      time.Time      // when ownRefusal was set
	peerRefusal *peers.Refusal // why the member's Gate refuses this node
	wrongPeer   *peers.Refusal // why the process at the member's address cannot be the member
}

func (r *remote) poke() { chans.Notify(r.poked) }

// scope is the lifetime of a connection, or of an attempt to open one. It is cancelled when the process at the other end is no longer the
// member.
type scope struct {
	ctx    context.Context
	cancel context.CancelFunc
	remote *remote // the member that it is bound to, or nil; used only by the owner of the scope

	// The owner sets these before it binds the scope.
	outgoing bool   // this node dials
	via      uint64 // the relay through which it dials; 0 for the direct path
	watched  bool   // the connection carries data, so it gets keep-alives
	ends     pathEnd

	// remote.mu guards these.
	start   uint64 // Hello.Start of the peer; 0 if it is not known yet
	pending bool   // no answer has come yet, so the peer may be a process that has just started
}

// pathEnd says when a change of the path closes an outgoing connection.
type pathEnd int

const (
	// endsAtOnce is for pings and tunnels, which lose nothing by it.
	endsAtOnce pathEnd = iota
	// endsAfterFailure is for Raft messages. At the return to the direct path their sender leaves the relay by itself, and loses none.
	endsAfterFailure
	// endsByItself is for snapshots, and for the hops that may carry one. A snapshot can fill a slow link until that seems broken, and would
	// then start again on each new path.
	endsByItself
)

func newScope(ctx context.Context) *scope {
	c := new(scope)
	c.ctx, c.cancel = context.WithCancel(ctx)
	return c
}

func (c *scope) release() {
	c.cancel()
	if r := c.remote; r != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.scopes, c)
	}
}

// bind binds the scope of a connection attempt to a member and to its current path, and returns the address to dial.
func (t *Transport) bind(r *remote, c *scope) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	v := t.env.Peers.View(r.node)
	c.outgoing = true
	c.via = v.Via
	r.bindLocked(c)
	return v.Address
}

func (r *remote) bindLocked(c *scope) {
	c.remote = r
	r.scopes[c] = struct{}{}
}

func everyScope(*scope) bool { return true }

// disconnectLocked closes the incoming and outgoing connections with the member for which which returns true, apart from except.
func (r *remote) disconnectLocked(except *scope, which func(*scope) bool) {
	for c := range r.scopes {
		if c != except && which(c) {
			c.cancel()
		}
	}
}

// acceptHello passes the hello of a member whose settings match to the Gate, and records it in the peer table. It returns this node's
// refusal, or nil. If the hello is an answer, dialed is the address that this node has dialed. It is empty if the other node has opened the
// connection.
func (t *Transport) acceptHello(h *peers.Hello, via *scope, dialed string) *peers.Refusal {
	t.env.Cluster.NoteName(h.Node, h.NodeName)
	r, theirs := t.remotes()[h.Node], h.Refusal
	if r == nil {
		return &peers.Refusal{Kind: peers.Held, Text: "the member was removed"}
	}
	r.gateMu.Lock()
	defer r.gateMu.Unlock()
	if last := t.env.Peers.View(r.node).Hello; last != nil && last.Start == h.Start && last.Seq > h.Seq {
		h = last // a newer hello has arrived first, on another connection
	}
	mine := cmp.Or(t.env.Gate.Judge(h, dialed == t.env.Peers.View(r.node).Address), t.raftAddressMismatch(h))

	r.mu.Lock()
	defer r.mu.Unlock()
	if via.ctx.Err() != nil {
		return mine
	}
	t.ReportRefusal(cmp.Or(mine, theirs), r.node)
	v := t.env.Peers.View(r.node)
	restarted, answers := v.Hello == nil || v.Hello.Start != h.Start, dialed == v.Address
	if mine != nil && restarted && !answers && v.Contact == peers.Up {
		return mine // the hello is from a second process, and the real member still answers
	}
	if t.env.Handler != nil && h.Space.Full && (restarted || !v.Hello.Space.Full) {
		defer t.env.Handler.PeerDiskFull() // once the hello is stored, so that publishes are refused at once
	}
	via.start = h.Start
	via.pending = false
	address, arrived := v.Address, mine == nil && r.accepted != h.Start
	if mine == nil {
		r.accepted = h.Start
		r.bindLocked(via)
		if dialed != "" && via.via == 0 { // an answer through a relay says nothing about the dialed address
			address = dialed
		} else if arrived {
			address = h.Address
		}
	}
	switch {
	case address != v.Address:
		t.noteMove(r.node, v.Address, address)
		r.disconnectLocked(via, everyScope)
		r.poke()
	case restarted && (mine == nil || answers || h.Address == address):
		r.disconnectLocked(via, func(c *scope) bool { return !c.pending && c.start != h.Start })
		r.poke()
	case (mine == nil) != (r.ownRefusal == nil): // this node's decision has changed, so the member's may have too
		r.poke()
	}
	r.ownRefusal = mine
	r.judged = time.Now()
	if dialed != "" || restarted {
		r.peerRefusal = theirs
	}
	// An incoming hello does not prove that this node can reach the member. Still, the first hello of a process marks the member as up,
	// until a ping fails.
	up := dialed == address || arrived
	if up {
		r.wrongPeer = nil
	}
	t.publishLocked(r, func(v *peers.View) {
		if v.Address != address {
			v.Via = 0 // the direct path to the new address has not failed
		}
		v.Address = address
		v.Hello = h
		if up {
			v.Contact = peers.Up
			v.Failure = nil
			v.Heard = time.Now()
		}
	})
	if restarted {
		r.recoveries.Add(1)
	}
	return mine
}

// publishLocked changes the member's entry in the peer table, and sets the current refusal there.
func (t *Transport) publishLocked(r *remote, change func(*peers.View)) {
	var was, is peers.View
	t.env.Peers.Update(r.node, func(v *peers.View) {
		was = *v
		change(v)
		v.Refusal = cmp.Or(r.wrongPeer, r.ownRefusal, r.peerRefusal)
		is = *v
	})
	if was.Refusal != nil && (is.Refusal == nil || t.problemKey(is.Refusal, r.node) != t.problemKey(was.Refusal, r.node)) {
		t.clearRefusal(was.Refusal, r.node)
	}
	if is.Exchanges() && !was.Exchanges() || is.Via != was.Via {
		r.recoveries.Add(1)
	}
	if was.Via != 0 && is.Via == 0 {
		t.env.Problems.Clear(problems.BrokenLink, r.node)
	}
}

// pingIfStale pings a member that has just opened a connection, if the peer table still has it as down or refused.
func (t *Transport) pingIfStale(r *remote) {
	if v := t.env.Peers.View(r.node); v.Contact != peers.Up || v.Refusal != nil {
		r.poke()
	}
}

// Flows reports whether Raft messages may flow to and from a member now.
func (t *Transport) Flows(node uint64) bool {
	// Dragonboat's senders outlive Disconnect. After a failed write they would acknowledge entries that this node has not stored.
	if t.ctx.Err() != nil {
		return false
	}
	v := t.env.Peers.View(node)
	// The addresses are compared again, since the hello may have arrived before this node chose its own.
	return v.Refusal == nil && t.raftAddressMismatch(v.Hello) == nil && t.env.Gate.Carries(node)
}
