package ledger

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/model"
)

// A queue may have thousands of consumers. If each attach or detach scanned them, their total cost would be quadratic. This file has what
// a ConsumerSet derives from its consumers to avoid that. None of it is part of the state.

// consumerList holds consumers in the order of attachment.
type consumerList []*Consumer

func (l consumerList) search(c *Consumer) (int, bool) {
	return slices.BinarySearchFunc(l, c.position, func(other *Consumer, position uint64) int { return cmp.Compare(other.position, position) })
}

// insert does nothing if c is in l.
func (l *consumerList) insert(c *Consumer) {
	if i, found := l.search(c); !found {
		*l = slices.Insert(*l, i, c)
	}
}

// remove closes the gap from the nearer end, so the oldest and the newest consumer leave in constant time. It does nothing if c is not in
// l.
func (l *consumerList) remove(c *Consumer) {
	all := *l
	switch i, found := all.search(c); {
	case !found:
	case i < len(all)/2:
		copy(all[1:], all[:i])
		all[0] = nil
		*l = all[1:]
	default:
		*l = slices.Delete(all, i, i+1)
	}
}

// consumerCounts has the numbers of the consumers of each kind.
type consumerCounts struct {
	subscribed int32 // see Consumer.Receives
	staying    int32 // those of subscribed that are not being detached
	exclusive  int32 // those of staying that are exclusive
	atTop      int32 // those with the priority ConsumerSet.topPriority
}

// count adds n to the counts that include c. A change of c is enclosed in a call with -1 and a call with 1.
func (r *ConsumerSet) count(c *Consumer, n int32) {
	stays := c.Receives() && !c.Detaching()
	r.counts.subscribed += n * int32(bit(c.Receives()))
	r.counts.staying += n * int32(bit(stays))
	r.counts.exclusive += n * int32(bit(stays && c.exclusive))
	r.counts.atTop += n * int32(bit(c.priority == r.topPriority))
}

// findTopPriority is called when the last consumer with the highest priority has left.
func (r *ConsumerSet) findTopPriority() {
	for _, c := range r.all {
		r.raiseTopPriority(c)
		r.counts.atTop += int32(bit(c.priority == r.topPriority))
	}
}

func (r *ConsumerSet) raiseTopPriority(c *Consumer) {
	if r.counts.atTop == 0 || c.priority > r.topPriority {
		r.topPriority = c.priority
		r.counts.atTop = 0
	}
}

// WithKey returns the consumer that can be claimed with a key, or nil.
func (r *ConsumerSet) WithKey(key model.ClientKey) *Consumer { return r.byKey[key] }

func (r *ConsumerSet) setLease(c *Consumer, l *clientLease) {
	c.lease = l
	if c.Detaching() {
		return
	}
	if r.byKey == nil {
		r.byKey = make(map[model.ClientKey]*Consumer)
	}
	r.byKey[l.Key] = c
}

// releaseKey lets another consumer have the key of c, which is being detached.
func (r *ConsumerSet) releaseKey(c *Consumer) {
	if c.lease != nil && r.byKey[c.lease.Key] == c {
		delete(r.byKey, c.lease.Key)
	}
}
