package peers

import (
	"sync"
	"time"
)

// Contact is the result of the latest attempts to reach a member.
type Contact int

const (
	Untried Contact = iota // no attempt has ended yet
	Up                     // it answers pings; an earlier release: it accepts connections
	Gone                   // its connections have closed and its port refuses new ones, so its process has ended
	Silent                 // it does not answer, or its name does not resolve: a dead machine, a partition or a pause
	Refused                // something answers there, but TLS fails or its settings do not match
)

// View is what this node knows about another member.
type View struct {
	Node           uint64
	Address        string // where it is dialed now
	Contact        Contact
	EarlierRelease bool      // it runs a release that sends no hello
	Hello          *Hello    // its last one with matching settings, even if judge refused it; nil: none since the start; never modified
	Refusal        *Refusal  // why no Raft messages flow, whichever side refuses; nil: they do
	Heard          time.Time // when it last answered; zero: not since the start
	Failure        error     // why the latest attempt to reach it has failed; nil with Untried and Up
}

// Table is the table of the other members. Its methods may be called concurrently.
type Table struct {
	mu      sync.Mutex // guards below; leaf
	views   map[uint64]View
	changes chan struct{}
}

// View returns what is known about a member.
func (p *Table) View(node uint64) View {
	p.mu.Lock()
	defer p.mu.Unlock()
	v := p.views[node]
	v.Node = node
	return v
}

// Changed returns a channel that is closed at the next hello or change of a contact. Call it before view, so that no change is missed.
func (p *Table) Changed() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.changes == nil {
		p.changes = make(chan struct{})
	}
	return p.changes
}

// Update changes the view of a member. change runs under the lock of the table.
func (p *Table) Update(node uint64, change func(*View)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	v := p.views[node]
	change(&v)
	if p.views == nil {
		p.views = map[uint64]View{}
	}
	p.views[node] = v
	p.notifyLocked()
}

// Touch notes that a member which is up has answered. It wakes nobody.
func (p *Table) Touch(node uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if v, ok := p.views[node]; ok && v.Contact == Up {
		v.Heard = time.Now()
		p.views[node] = v
	}
}

// Forget drops the view of a former member.
func (p *Table) Forget(node uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.views, node)
}

// Notify wakes those who wait for a change.
func (p *Table) Notify() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.notifyLocked()
}

func (p *Table) notifyLocked() {
	if p.changes != nil {
		close(p.changes)
		p.changes = nil
	}
}

// Exchanges reports whether Raft messages flow between this node and the member.
func (v View) Exchanges() bool { return v.Contact == Up && v.Refusal == nil }

// IsHeld reports whether Raft messages wait until one of the two nodes may vote.
func (v View) IsHeld() bool { return v.Refusal != nil && v.Refusal.Kind == Held }

// AcceptedHello returns the hello of a member that is up and exchanges Raft messages with this node, or nil.
func (v View) AcceptedHello() *Hello {
	if v.Contact != Up || v.Refusal != nil || v.EarlierRelease {
		return nil
	}
	return v.Hello
}
