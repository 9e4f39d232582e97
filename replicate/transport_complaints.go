package replicate

import "sync"

// complaintTicks is after how many silenceTick a refusal that was not repeated stops being a problem. A node that is refused keeps
// trying, so its cause has ended by then.
const complaintTicks = 20

// complaints are the problems that stem from refusals. Its methods may be called concurrently.
type complaints struct {
	mu   sync.Mutex         // guards below; before the lock of problems
	left map[problemKey]int // ticks
}

// keyOf returns the problem for a refusal between this node and another one, which is 0 if it is no member.
func (t *transport) keyOf(why *refusal, other uint64) problemKey {
	if _, member := t.env.Cluster.members()[why.Node]; !member {
		return problemKey{kind: why.Kind, node: other}
	}
	return problemKey{kind: why.Kind, node: why.Node}
}

// complain reports a refusal, if there is one, as a problem for as long as it is repeated.
func (t *transport) complain(why *refusal, other uint64) {
	if why == nil || why.raised || why.Kind == refusalHeld {
		return
	}
	c, key := &t.complaints, t.keyOf(why, other)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.left == nil {
		c.left = map[problemKey]int{}
	}
	c.left[key] = complaintTicks
	t.env.Problems.raise(key.kind, key.node, why.Text)
}

// withdraw ends a complaint at once.
func (t *transport) withdraw(why *refusal, other uint64) {
	c, key := &t.complaints, t.keyOf(why, other)
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ours := c.left[key]; ours {
		delete(c.left, key)
		t.env.Problems.clear(key.kind, key.node)
	}
}

// expireComplaints runs until Close.
func (t *transport) expireComplaints() { t.every(silenceTick, t.ageComplaints) }

func (t *transport) ageComplaints() {
	c := &t.complaints
	c.mu.Lock()
	defer c.mu.Unlock()
	for key := range c.left {
		c.left[key]--
		if c.left[key] == 0 {
			delete(c.left, key)
			t.env.Problems.clear(key.kind, key.node)
		}
	}
}
