package peers

import (
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/diskhealth"
)

// Contact is the result of the latest attempts to reach a member.
type Contact int

const (
	Untried Contact = iota // no attempt has ended yet
	Up                     // it answers pings
	Gone                   // its connections have closed and its port refuses new ones, so its process has ended
	Silent                 // it does not answer, or its name does not resolve: a dead machine, a partition or a pause
	Refused                // something answers there, but TLS fails, it sends no hello, or its settings do not match
)

// View is what this node knows about another member.
type View struct {
	Node    uint64
	Address string // where it is dialed now
	Via     uint64 // the member through which it is dialed; 0 for the direct path
	Contact Contact
	// Hello is the member's last hello with matching settings, even if package fencing refused it. It is nil if there was none since the
	// start, and is never modified.
	Hello   *Hello
	Refusal *Refusal  // why no Raft messages flow, whichever side refuses; nil while they flow
	Heard   time.Time // when it last answered; zero if it has not answered since this node started
	Failure error     // why the latest attempt to reach it has failed; nil with Untried and Up
}

// Table is the table of the other members. Its methods may be called concurrently.
type Table struct {
	mu      sync.Mutex // guards below; leaf
	views   map[uint64]View
	changes chan struct{}
}

// View returns what is known about a member.
func (t *Table) View(node uint64) View {
	t.mu.Lock()
	defer t.mu.Unlock()
	v := t.views[node]
	v.Node = node
	return v
}

// Links returns the report on the paths to some members.
func (t *Table) Links(members []uint64) *LinkReport {
	report := new(LinkReport)
	for _, node := range members {
		switch v := t.View(node); {
		case v.IsRelayable():
			report.Direct = append(report.Direct, node)
		case v.Contact == Up && v.Via != 0:
			report.Relayed = append(report.Relayed, node)
		}
	}
	return report
}

// AllLinks returns the reports of this node, which is self, and of those other members that have sent one.
func (t *Table) AllLinks(self uint64, others []uint64) map[uint64]LinkReport {
	all := map[uint64]LinkReport{self: *t.Links(others)}
	for _, node := range others {
		if h := t.View(node).Hello; h != nil && h.Links != nil {
			all[node] = *h.Links
		}
	}
	return all
}

// Changed returns a channel that is closed at the next hello or change of a contact. Call it before View, so that no change is missed.
func (t *Table) Changed() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.changes == nil {
		t.changes = make(chan struct{})
	}
	return t.changes
}

// Update changes the view of a member. change runs under the lock of the table.
func (t *Table) Update(node uint64, change func(*View)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	v := t.views[node]
	change(&v)
	if t.views == nil {
		t.views = map[uint64]View{}
	}
	t.views[node] = v
	t.notifyLocked()
}

// Touch notes that a member which is up has answered. It wakes nobody.
func (t *Table) Touch(node uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if v, ok := t.views[node]; ok && v.Contact == Up {
		v.Heard = time.Now()
		t.views[node] = v
	}
}

// Forget drops the view of a former member.
func (t *Table) Forget(node uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.views, node)
}

// Notify wakes those who wait for a change.
func (t *Table) Notify() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.notifyLocked()
}

func (t *Table) notifyLocked() {
	if t.changes != nil {
		close(t.changes)
		t.changes = nil
	}
}

// Exchanges reports whether Raft messages flow between this node and the member.
func (v View) Exchanges() bool { return v.Contact == Up && v.Refusal == nil }

// Serves reports whether the member exchanges Raft messages, and its disk lets it act on them.
func (v View) Serves() bool {
	return v.Exchanges() && (v.Hello == nil || v.Hello.Disk.State != diskhealth.Hung)
}

// IsHeld reports whether Raft messages wait until one of the two nodes may vote.
func (v View) IsHeld() bool { return v.Refusal != nil && v.Refusal.Kind == Held }

// IsRelayable reports whether the member can be the next hop of a relayed connection: it answers on the direct path, and at most its
// right to vote is still open.
func (v View) IsRelayable() bool {
	return v.Contact == Up && v.Via == 0 && v.Hello != nil && v.Hello.Links != nil && (v.Refusal == nil || v.IsHeld())
}

// AcceptedHello returns the hello of a member that is up and exchanges Raft messages with this node, or nil.
func (v View) AcceptedHello() *Hello {
	if v.Contact != Up || v.Refusal != nil {
		return nil
	}
	return v.Hello
}
