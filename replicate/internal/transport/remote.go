package transport

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/peers"
)

// remote is the state of the connections with one member. What others may know of it is in peers.
type remote struct {
	node    uint64
	ctx     context.Context // ends when the member is removed, or the transport closes
	cancel  context.CancelFunc
	poked   chan struct{} // makes pingLoop ping or dial now
	returns atomic.Uint64 // grows when Raft messages can flow again, which ends the backoff of senders

	helloMu  sync.Mutex // guards greeted, and is held while a hello is put together, so that a higher Seq means newer contents
	helloSeq uint64

	judging sync.Mutex // held from judge until its result is entered; before mu

	mu       sync.Mutex // guards below; before the locks of peers, complaints and problems
	scopes   map[*scope]struct{}
	accepted uint64         // the Start of the last hello that judge has accepted
	mine     *peers.Refusal // by judge
	judged   time.Time      // when mine was set
	theirs   *peers.Refusal // by the member's judge
	unfit    *peers.Refusal // about what answers at its address
}

func (r *remote) poke() { chansync.Signal(r.poked) }

// scope ends a connection, or an attempt to open one, when the process that it leads to is no longer the member.
type scope struct {
	ctx    context.Context
	cancel context.CancelFunc
	remote *remote // whose scopes it is in; nil: nobody's. Only the owner of the scope uses it.

	// remote.mu guards these.
	start   uint64 // of the process; 0: not known yet, or an earlier release
	pending bool   // it has no answer yet, and may well lead to a process that has just started
}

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

// bind scopes an attempt to connect to a member, and returns the address to dial.
func (t *Transport) bind(r *remote, c *scope) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.bindLocked(c)
	return t.env.Peers.View(r.node).Address
}

func (r *remote) bindLocked(c *scope) {
	c.remote = r
	r.scopes[c] = struct{}{}
}

func everyScope(*scope) bool { return true }

// cutLocked ends some connections with the member, in both directions.
func (r *remote) cutLocked(except *scope, which func(*scope) bool) {
	for c := range r.scopes {
		if c != except && which(c) {
			c.cancel()
		}
	}
}

// acceptHello judges and enters the hello of a member whose settings match, and returns the result. dialed is the address at which the
// hello was the answer; it is empty if the other node has opened the connection.
func (t *Transport) acceptHello(h *peers.Hello, via *scope, dialed string) *peers.Refusal {
	r, theirs := t.remotes()[h.Node], h.Refusal
	if r == nil {
		return &peers.Refusal{Kind: peers.Held, Text: "the member was removed"}
	}
	r.judging.Lock()
	defer r.judging.Unlock()
	if last := t.env.Peers.View(r.node).Hello; last != nil && last.Start == h.Start && last.Seq > h.Seq {
		h = last // it has overtaken h on another connection
	}
	mine := cmp.Or(t.env.Gate.Judge(h, dialed == t.env.Peers.View(r.node).Address), t.otherRaftAddresses(h))

	r.mu.Lock()
	defer r.mu.Unlock()
	if via.ctx.Err() != nil {
		return mine
	}
	t.ReportRefusal(cmp.Or(mine, theirs), r.node)
	v := t.env.Peers.View(r.node)
	restarted, answers := v.Hello == nil || v.Hello.Start != h.Start, dialed == v.Address
	if mine != nil && restarted && !answers && v.Contact == peers.Up {
		return mine // a second process, while the member answers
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
		if arrived || dialed != "" {
			address = cmp.Or(dialed, h.Address)
		}
	}
	switch {
	case address != v.Address:
		t.noteMove(r.node, v.Address, address)
		r.cutLocked(via, everyScope)
		r.poke()
	case restarted && (mine == nil || answers || h.Address == address):
		r.cutLocked(via, func(c *scope) bool { return !c.pending && c.start != h.Start })
		r.poke()
	case (mine == nil) != (r.mine == nil): // the member may have changed its mind too
		r.poke()
	}
	r.mine = mine
	r.judged = time.Now()
	if dialed != "" || restarted {
		r.theirs = theirs
	}
	// An incoming hello does not show that the member can be reached. The first one of a process is taken for that until a ping fails.
	up := dialed == address || arrived
	if up {
		r.unfit = nil
	}
	t.publishLocked(r, func(v *peers.View) {
		v.Address = address
		v.Hello = h
		v.EarlierRelease = false
		if up {
			v.Contact = peers.Up
			v.Failure = nil
			v.Heard = time.Now()
		}
	})
	if restarted {
		r.returns.Add(1)
	}
	return mine
}

// acceptEarlierRelease is meet for a member that sends no hello. Such a member is at its address in Config.Members, or nowhere.
func (t *Transport) acceptEarlierRelease(r *remote, via *scope, dialed string) *peers.Refusal {
	r.judging.Lock()
	defer r.judging.Unlock()
	mine := t.env.Gate.JudgeEarlier(r.node)

	r.mu.Lock()
	defer r.mu.Unlock()
	t.ReportRefusal(mine, r.node)
	via.start = 0
	via.pending = false
	if mine == nil {
		r.bindLocked(via)
	}
	address := t.env.Peers.View(r.node).Address
	if via.ctx.Err() == nil && (dialed == address || dialed == t.env.Cluster.Members()[r.node] && mine == nil) {
		if dialed != address {
			t.noteMove(r.node, address, dialed)
			r.cutLocked(via, everyScope)
			r.poke()
		}
		t.ReportRefusal(t.lostToEarlier(r.node), r.node)
		r.cutLocked(via, func(c *scope) bool { return c.start != 0 })
		r.accepted = 0
		r.mine = mine
		r.judged = time.Now()
		r.theirs = nil
		r.unfit = nil
		t.publishLocked(r, func(v *peers.View) {
			v.Address = dialed
			v.Contact = peers.Up
			v.Failure = nil
			v.Heard = time.Now()
			v.EarlierRelease = true
			v.Hello = nil
		})
	}
	return mine
}

// publishLocked changes the view of a member, and enters the current refusal there.
func (t *Transport) publishLocked(r *remote, change func(*peers.View)) {
	var was, is peers.View
	t.env.Peers.Update(r.node, func(v *peers.View) {
		was = *v
		change(v)
		v.Refusal = cmp.Or(r.unfit, r.mine, r.theirs)
		is = *v
	})
	if was.Refusal != nil && (is.Refusal == nil || t.keyOf(is.Refusal, r.node) != t.keyOf(was.Refusal, r.node)) {
		t.withdrawRefusal(was.Refusal, r.node)
	}
	if is.Contact == peers.Up && is.Refusal == nil && (was.Contact != peers.Up || was.Refusal != nil) {
		r.returns.Add(1)
	}
}

// retry pings a member that has opened a connection, if the view of it may be out of date.
func (t *Transport) retry(r *remote) {
	if v := t.env.Peers.View(r.node); v.Contact != peers.Up || v.Refusal != nil {
		r.poke()
	}
}

// Flows reports whether Raft messages may flow to and from a member now.
func (t *Transport) Flows(node uint64) bool {
	v := t.env.Peers.View(node)
	// The hello may be from before chooseRaftAddresses.
	return v.Refusal == nil && t.otherRaftAddresses(v.Hello) == nil && t.env.Gate.Carries(node)
}
