package replicate

import (
	"sync"
	"time"
)

// contact is the result of the latest attempts to reach a member.
type contact int

const (
	contactNone    contact = iota // no attempt has ended yet
	contactUp                     // it answers pings; an earlier release: it accepts connections
	contactGone                   // its connections have closed and its port refuses new ones, so its process has ended
	contactSilent                 // it does not answer, or its name does not resolve: a dead machine, a partition or a pause
	contactRefused                // something answers there, but TLS fails or its settings do not match
)

// peerView is what this node knows about another member.
type peerView struct {
	node    uint64
	address string // where it is dialed now
	contact contact
	earlier bool      // it runs a release that sends no hello
	hello   *hello    // its last one with matching settings, even if judge refused it; nil: none since the start; never modified
	refusal *refusal  // why no Raft messages flow, whichever side refuses; nil: they do
	heard   time.Time // when it last answered; zero: not since the start
	failure error     // why the latest attempt to reach it has failed; nil with contactNone and contactUp
}

// peers is the table of the other members. Its methods may be called concurrently.
type peers struct {
	mu      sync.Mutex // guards below; leaf
	views   map[uint64]peerView
	changes chan struct{}
}

// view returns what is known about a member.
func (p *peers) view(node uint64) peerView {
	p.mu.Lock()
	defer p.mu.Unlock()
	v := p.views[node]
	v.node = node
	return v
}

// changed returns a channel that is closed at the next hello or change of a contact. Call it before view, so that no change is missed.
func (p *peers) changed() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.changes == nil {
		p.changes = make(chan struct{})
	}
	return p.changes
}

// update changes the view of a member. change runs under the lock of the table.
func (p *peers) update(node uint64, change func(*peerView)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	v := p.views[node]
	change(&v)
	if p.views == nil {
		p.views = map[uint64]peerView{}
	}
	p.views[node] = v
	p.announceLocked()
}

// touch notes that a member which is up has answered. It wakes nobody.
func (p *peers) touch(node uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if v, ok := p.views[node]; ok && v.contact == contactUp {
		v.heard = time.Now()
		p.views[node] = v
	}
}

// forget drops the view of a former member.
func (p *peers) forget(node uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.views, node)
}

// announce wakes those who wait for a change.
func (p *peers) announce() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.announceLocked()
}

func (p *peers) announceLocked() {
	if p.changes != nil {
		close(p.changes)
		p.changes = nil
	}
}

// exchanges reports whether Raft messages flow between this node and the member.
func (v peerView) exchanges() bool { return v.contact == contactUp && v.refusal == nil }

// held reports whether Raft messages wait until one of the two nodes may vote.
func (v peerView) held() bool { return v.refusal != nil && v.refusal.Kind == refusalHeld }

// accepted returns the hello of a member that is up and exchanges Raft messages with this node, or nil.
func (v peerView) accepted() *hello {
	if v.contact != contactUp || v.refusal != nil || v.earlier {
		return nil
	}
	return v.hello
}
