package transport

import (
	"sync"

	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// refusalTicks is the number of silenceTick after which a refusal that was not repeated stops being a problem. A refused node keeps trying,
// so the cause has ended by then.
const refusalTicks = 20

// refusalProblems tracks the problems that were raised because of refusals, so that they can expire.
type refusalProblems struct {
	mu        sync.Mutex           // guards ticksLeft; taken before the lock of the problem list
	ticksLeft map[problems.Key]int // until each problem expires
}

// problemKey returns the key of the problem that a refusal between this node and other raises. other is 0 if that process is no member.
func (t *Transport) problemKey(why *peers.Refusal, other uint64) problems.Key {
	if _, member := t.env.Cluster.Members()[why.Node]; !member {
		return problems.Key{Kind: why.Kind, Node: other}
	}
	return problems.Key{Kind: why.Kind, Node: why.Node}
}

// ReportRefusal raises a problem for a refusal, which may be nil. The problem lasts for as long as the refusal is repeated.
func (t *Transport) ReportRefusal(why *peers.Refusal, other uint64) {
	if why == nil || why.Raised || why.Kind == peers.Held {
		return
	}
	c, key := &t.refusals, t.problemKey(why, other)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ticksLeft == nil {
		c.ticksLeft = map[problems.Key]int{}
	}
	c.ticksLeft[key] = refusalTicks
	t.env.Problems.Raise(key.Kind, key.Node, why.Text)
}

// clearRefusal clears the problem of a refusal without waiting for it to expire.
func (t *Transport) clearRefusal(why *peers.Refusal, other uint64) {
	c, key := &t.refusals, t.problemKey(why, other)
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ours := c.ticksLeft[key]; ours {
		delete(c.ticksLeft, key)
		t.env.Problems.Clear(key.Kind, key.Node)
	}
}

// expireRefusals clears the problems of refusals that are no longer repeated. It runs until Close.
func (t *Transport) expireRefusals() { t.every(silenceTick, t.ageRefusals) }

func (t *Transport) ageRefusals() {
	c := &t.refusals
	c.mu.Lock()
	defer c.mu.Unlock()
	for key := range c.ticksLeft {
		c.ticksLeft[key]--
		if c.ticksLeft[key] == 0 {
			delete(c.ticksLeft, key)
			t.env.Problems.Clear(key.Kind, key.Node)
		}
	}
}
