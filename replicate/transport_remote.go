package replicate

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// remote is the state of the connections with one member. What others may know of it is in peers.
type remote struct {
	node    uint64
	over    context.Context // ends when the member is removed, or the transport closes
	end     context.CancelFunc
	poked   chan struct{} // makes keepContact ping or dial now
	returns atomic.Uint64 // grows when Raft messages can flow again, which ends the backoff of links

	greeting sync.Mutex // guards greeted, and is held while a hello is put together, so that a higher Seq means newer contents
	greeted  uint64

	judging sync.Mutex // held from judge until its verdict is entered; before mu

	mu       sync.Mutex // guards below; before the locks of peers, complaints and problems
	ties     map[*tie]struct{}
	accepted uint64    // the Start of the last hello that judge has accepted
	mine     *refusal  // by judge
	judged   time.Time // when mine was set
	theirs   *refusal  // by the member's judge
	unfit    *refusal  // about what answers at its address
}

func (r *remote) poke() { signal(r.poked) }

// tie ends a connection, or an attempt to open one, when the process that it leads to is no longer the member.
type tie struct {
	ctx    context.Context
	cancel context.CancelFunc
	remote *remote // whose ties it is in; nil: nobody's. Only the owner of the tie uses it.

	// remote.mu guards these.
	start   uint64 // of the process; 0: not known yet, or an earlier release
	pending bool   // it has no answer yet, and may well lead to a process that has just started
}

func newTie(ctx context.Context) *tie {
	c := new(tie)
	c.ctx, c.cancel = context.WithCancel(ctx)
	return c
}

func (c *tie) release() {
	c.cancel()
	if r := c.remote; r != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.ties, c)
	}
}

// bind ties an attempt to connect to a member, and returns the address to dial.
func (t *transport) bind(r *remote, c *tie) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.bindLocked(c)
	return t.env.Peers.view(r.node).address
}

func (r *remote) bindLocked(c *tie) {
	c.remote = r
	r.ties[c] = struct{}{}
}

func everyTie(*tie) bool { return true }

// cutLocked ends some connections with the member, in both directions.
func (r *remote) cutLocked(except *tie, which func(*tie) bool) {
	for c := range r.ties {
		if c != except && which(c) {
			c.cancel()
		}
	}
}

// meet judges and enters the hello of a member whose settings match, and returns the verdict. dialed is the address at which the hello
// was the answer; it is empty if the other node has opened the connection.
func (t *transport) meet(h *hello, via *tie, dialed string) *refusal {
	r, theirs := t.remotes()[h.Node], h.Refusal
	if r == nil {
		return &refusal{Kind: refusalHeld, Text: "the member was removed"}
	}
	r.judging.Lock()
	defer r.judging.Unlock()
	if last := t.env.Peers.view(r.node).hello; last != nil && last.Start == h.Start && last.Seq > h.Seq {
		h = last // it has overtaken h on another connection
	}
	mine := cmp.Or(t.env.Gate.judge(h, dialed == t.env.Peers.view(r.node).address), t.otherLibrary(h))

	r.mu.Lock()
	defer r.mu.Unlock()
	if via.ctx.Err() != nil {
		return mine
	}
	t.complain(cmp.Or(mine, theirs), r.node)
	v := t.env.Peers.view(r.node)
	restarted, answers := v.hello == nil || v.hello.Start != h.Start, dialed == v.address
	if mine != nil && restarted && !answers && v.contact == contactUp {
		return mine // a second process, while the member answers
	}
	if t.env.Handler != nil && h.Space.Full && (restarted || !v.hello.Space.Full) {
		defer t.env.Handler.peerDiskFull() // once the hello is stored, so that publishes are refused at once
	}
	via.start = h.Start
	via.pending = false
	address, arrived := v.address, mine == nil && r.accepted != h.Start
	if mine == nil {
		r.accepted = h.Start
		r.bindLocked(via)
		if arrived || dialed != "" {
			address = cmp.Or(dialed, h.Address)
		}
	}
	switch {
	case address != v.address:
		t.noteMove(r.node, v.address, address)
		r.cutLocked(via, everyTie)
		r.poke()
	case restarted && (mine == nil || answers || h.Address == address):
		r.cutLocked(via, func(c *tie) bool { return !c.pending && c.start != h.Start })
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
	t.showLocked(r, func(v *peerView) {
		v.address = address
		v.hello = h
		v.earlier = false
		if up {
			v.contact = contactUp
			v.failure = nil
			v.heard = time.Now()
		}
	})
	if restarted {
		r.returns.Add(1)
	}
	return mine
}

// meetEarlier is meet for a member that sends no hello. Such a member is at its address in Config.Members, or nowhere.
func (t *transport) meetEarlier(r *remote, via *tie, dialed string) *refusal {
	r.judging.Lock()
	defer r.judging.Unlock()
	mine := t.env.Gate.judgeEarlier(r.node)

	r.mu.Lock()
	defer r.mu.Unlock()
	t.complain(mine, r.node)
	via.start = 0
	via.pending = false
	if mine == nil {
		r.bindLocked(via)
	}
	address := t.env.Peers.view(r.node).address
	if via.ctx.Err() == nil && (dialed == address || dialed == t.env.Cluster.members()[r.node] && mine == nil) {
		if dialed != address {
			t.noteMove(r.node, address, dialed)
			r.cutLocked(via, everyTie)
			r.poke()
		}
		t.complain(t.lostToEarlier(r.node), r.node)
		r.cutLocked(via, func(c *tie) bool { return c.start != 0 })
		r.accepted = 0
		r.mine = mine
		r.judged = time.Now()
		r.theirs = nil
		r.unfit = nil
		t.showLocked(r, func(v *peerView) {
			v.address = dialed
			v.contact = contactUp
			v.failure = nil
			v.heard = time.Now()
			v.earlier = true
			v.hello = nil
		})
	}
	return mine
}

// showLocked changes the view of a member, and enters the current refusal there.
func (t *transport) showLocked(r *remote, change func(*peerView)) {
	var was, is peerView
	t.env.Peers.update(r.node, func(v *peerView) {
		was = *v
		change(v)
		v.refusal = cmp.Or(r.unfit, r.mine, r.theirs)
		is = *v
	})
	if was.refusal != nil && (is.refusal == nil || t.keyOf(is.refusal, r.node) != t.keyOf(was.refusal, r.node)) {
		t.withdraw(was.refusal, r.node)
	}
	if is.contact == contactUp && is.refusal == nil && (was.contact != contactUp || was.refusal != nil) {
		r.returns.Add(1)
	}
}

// retry pings a member that has opened a connection, if the view of it may be out of date.
func (t *transport) retry(r *remote) {
	if v := t.env.Peers.view(r.node); v.contact != contactUp || v.refusal != nil {
		r.poke()
	}
}

// flows reports whether Raft messages may flow to and from a member now.
func (t *transport) flows(node uint64) bool {
	v := t.env.Peers.view(node)
	return v.refusal == nil && t.otherLibrary(v.hello) == nil && t.env.Gate.carries(node) // the hello may be from before nameMembers
}
