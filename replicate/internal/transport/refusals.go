package transport

import (
	"sync"

	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// complaintTicks is after how many silenceTick a refusal that was not repeated stops being a problem. A node that is refused keeps
// trying, so its cause has ended by then.
const complaintTicks = 20

// complaints are the problems that stem from refusals. Its methods may be called concurrently.
type complaints struct {
	mu   sync.Mutex           // guards below; before the lock of problems
	left map[problems.Key]int // ticks
}

// keyOf returns the problem for a refusal between this node and another one, which is 0 if it is no member.
func (t *Transport) keyOf(why *peers.Refusal, other uint64) problems.Key {
	if _, member := t.env.Cluster.Members()[why.Node]; !member {
		return problems.Key{Kind: why.Kind, Node: other}
	}
	return problems.Key{Kind: why.Kind, Node: why.Node}
}

// ReportRefusal reports a refusal, if there is one, as a problem for as long as it is repeated.
func (t *Transport) ReportRefusal(why *peers.Refusal, other uint64) {
	if why == nil || why.Raised || why.Kind == peers.Held {
		return
	}
	c, key := &t.complaints, t.keyOf(why, other)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.left == nil {
		c.left = map[problems.Key]int{}
	}
	c.left[key] = complaintTicks
	t.env.Problems.Raise(key.Kind, key.Node, why.Text)
}

// withdrawRefusal ends a complaint at once.
func (t *Transport) withdrawRefusal(why *peers.Refusal, other uint64) {
	c, key := &t.complaints, t.keyOf(why, other)
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ours := c.left[key]; ours {
		delete(c.left, key)
		t.env.Problems.Clear(key.Kind, key.Node)
	}
}

// expireComplaints runs until Close.
func (t *Transport) expireComplaints() { t.every(silenceTick, t.ageComplaints) }

func (t *Transport) ageComplaints() {
	c := &t.complaints
	c.mu.Lock()
	defer c.mu.Unlock()
	for key := range c.left {
		c.left[key]--
		if c.left[key] == 0 {
			delete(c.left, key)
			t.env.Problems.Clear(key.Kind, key.Node)
		}
	}
}
