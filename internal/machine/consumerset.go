package machine

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/model"
)

// consumer is a consumer of one queue.
type consumer struct {
	id          model.ConsumerID
	prefetch    int32        // the limit of unacked messages; 0: it gets messages only by Take
	window      int32        // a higher limit for messages that may wait, see lookahead.go; 0: none
	outstanding int32        // its unacked messages
	bytes       int64        // their total size
	lastTag     uint64       // tags count from 1, and are never reused
	lastServed  uint64       // consumerSet.deliveries at its last delivery
	oldest      model.SlotID // ends of the list of its unacked deliveries
	newest      model.SlotID
	priority    int32 // the highest is served first
	pull        bool  // it was attached without a prefetch, for Get
	exclusive   bool  // no other consumer may attach until this one is cancelled
	cancelled   bool  // it only keeps its unacked messages, see consumercancel.go
	standby     bool  // another consumer is the active one, see singleActive
	index       int   // in consumer set.eligible; -1: it is not there
	requeue     requeueState
	lease       *clientLease // nil unless it outlives its server
	failures    consumerFailures
	name        string        // in the attempts of jobs; may be ""
	ackedAt     model.Instant // of its latest success; not part of the state
}

// receives reports whether c is a subscription as users see it: it is neither for Get nor cancelled.
func (c *consumer) receives() bool { return !c.pull && !c.cancelled }

// The bits of consumer.flags.
const (
	consumerPulls = 1 << iota
	consumerExclusive
	consumerCancelled
)

// flags returns the kind of c as a snapshot stores it.
func (c *consumer) flags() byte {
	return byte(consumerPulls*bit(c.pull) | consumerExclusive*bit(c.exclusive) | consumerCancelled*bit(c.cancelled))
}

// setFlags is the inverse of flags. It returns false for a combination that no consumer can have.
func (c *consumer) setFlags(b byte) bool {
	c.pull = b&consumerPulls != 0
	c.exclusive = b&consumerExclusive != 0
	c.cancelled = b&consumerCancelled != 0
	return b == c.flags() && (!c.pull || b == consumerPulls) && (!c.cancelled || c.prefetch == 0)
}

// setPrefetch gives c a prefetch and no window. The caller must call consumerSet.fix.
func (c *consumer) setPrefetch(n int32) {
	c.prefetch = n
	c.window = 0
}

// limit returns how many unacked messages c may have.
func (c *consumer) limit() int32 { return max(c.prefetch, c.window) }

// busy reports whether a further message would have to wait for a handler of c.
func (c *consumer) busy() bool { return c.outstanding >= c.prefetch }

func (c *consumer) hasRoom() bool {
	return c.outstanding < c.limit() && !c.standby && c.requeue.why == requeueNone && c.failures.restUntil == 0
}

// consumerSet holds the consumers of a queue, and chooses the next one to serve among those with room: one that is not busy first, then the
// highest priority, then the fewest unacked messages, and then the one that was served longest ago. With an AMQP consumer among them,
// the unacked messages do not count, so that all are served in turn. failingconsumer.go has the exceptions.
//
// Invariants, tested by check:
//  1. outstanding <= limit, except after the limit was lowered and for consumers without a prefetch.
//  2. A consumer is in eligible if and only if outstanding < limit, it is neither on standby nor resting, and none of its messages is
//     being requeued.
//  3. eligible is a heap: no element comes before its parent.
//  4. byID, if it exists, has exactly the consumers of all.
//  5. Only a subscribed consumer that is not being detached has a window.
//  6. Only a failing consumer rests, and firstRestEnd is the earliest end of all rests.
type consumerSet struct {
	all        []*consumer                    // in order of attachment
	byID       map[model.ConsumerID]*consumer // an index of all; nil until there were more than maxLinearSearch
	eligible   []*consumer
	deliveries uint64
	requeueing int  // consumers whose messages are being requeued
	amqp       int  // consumers that serve AMQP clients
	inTurn     bool // eligible is ordered without regard to unacked messages

	topPriority int32 // no consumer has a higher priority; it spares most queues the search for a challenger

	firstExpiry  model.Instant // when the lease of an orphan next ends; 0: there is no orphan
	firstRestEnd model.Instant // when the rest of a failing consumer next ends; 0: none rests
}

// orderConsumers must follow each change of the rules or of the number of AMQP consumers.
func (q *Queue) orderConsumers() {
	r := &q.consumers
	inTurn := r.amqp > 0 && q.rules.servesAMQPInTurn()
	if inTurn == r.inTurn {
		return
	}
	r.inTurn = inTurn
	for i := range r.eligible {
		r.up(i)
	}
}

// maxLinearSearch is the number of consumers up to which find scans the list and needs no map.
const maxLinearSearch = 16

func (r *consumerSet) find(id model.ConsumerID) *consumer {
	if r.byID != nil {
		return r.byID[id]
	}
	for _, c := range r.all {
		if c.id == id {
			return c
		}
	}
	return nil
}

func (r *consumerSet) attach(c *consumer) {
	r.add(c)
	r.fix(c)
}

// add adds c, which has no unacked messages, but does not make it eligible.
func (r *consumerSet) add(c *consumer) {
	c.index = -1
	c.oldest = model.NoSlot
	c.newest = model.NoSlot
	if len(r.all) == 0 || c.priority > r.topPriority {
		r.topPriority = c.priority
	}
	r.all = append(r.all, c)
	r.amqp += int(bit(c.id.OfAMQP()))
	switch {
	case r.byID != nil:
		r.byID[c.id] = c
	case len(r.all) > maxLinearSearch:
		r.byID = make(map[model.ConsumerID]*consumer)
		for _, c := range r.all {
			r.byID[c.id] = c
		}
	}
}

func (r *consumerSet) detach(c *consumer) {
	c.setPrefetch(0)
	r.forgetFailures(c)
	r.fix(c)
	r.amqp -= int(bit(c.id.OfAMQP()))
	delete(r.byID, c.id)
	if i := slices.Index(r.all, c); i >= 0 {
		r.all = slices.Delete(r.all, i, i+1)
	}
	if c.priority == r.topPriority && len(r.all) > 0 && r.all[0].priority != c.priority {
		r.topPriority = slices.MaxFunc(r.all, func(a, b *consumer) int { return cmp.Compare(a.priority, b.priority) }).priority
	}
}

// next returns the consumer to serve, or nil if none has room.
func (r *consumerSet) next() *consumer {
	if len(r.eligible) == 0 {
		return nil
	}
	return r.eligible[0]
}

func (r *consumerSet) before(i, j int) bool {
	a, b := r.eligible[i], r.eligible[j]
	if a.busy() != b.busy() {
		return b.busy()
	}
	if a.priority != b.priority {
		return a.priority > b.priority
	}
	if a.outstanding != b.outstanding && !r.inTurn {
		return a.outstanding < b.outstanding
	}
	if a.lastServed != b.lastServed {
		return a.lastServed < b.lastServed
	}
	return a.id < b.id
}

// fix restores the invariants after outstanding, prefetch, window, turn or standby of c has changed.
func (r *consumerSet) fix(c *consumer) {
	room := c.hasRoom()
	switch {
	case room && c.index < 0:
		c.index = len(r.eligible)
		r.eligible = append(r.eligible, c)
		r.up(c.index)
	case room:
		if !r.down(c.index) {
			r.up(c.index)
		}
	case c.index >= 0:
		i, last := c.index, len(r.eligible)-1
		r.swap(i, last)
		r.eligible[last] = nil
		r.eligible = r.eligible[:last]
		c.index = -1
		if i < last && !r.down(i) {
			r.up(i)
		}
	}
}

func (r *consumerSet) swap(i, j int) {
	r.eligible[i], r.eligible[j] = r.eligible[j], r.eligible[i]
	r.eligible[i].index = i
	r.eligible[j].index = j
}

func (r *consumerSet) up(i int) {
	for i > 0 {
		parent := (i - 1) / 2
		if !r.before(i, parent) {
			return
		}
		r.swap(i, parent)
		i = parent
	}
}

// down moves the element at i towards the leaves and reports whether it moved.
func (r *consumerSet) down(i int) bool {
	start := i
	for child := 2*i + 1; child < len(r.eligible); child = 2*i + 1 {
		if child+1 < len(r.eligible) && r.before(child+1, child) {
			child++
		}
		if !r.before(child, i) {
			break
		}
		r.swap(i, child)
		i = child
	}
	return i > start
}

// Consumers yields the subscribed consumers in the order in which they attached.
func (q *Queue) Consumers(yield func(model.ConsumerStats) bool) {
	for _, c := range q.consumers.all {
		if c.receives() && !yield(model.ConsumerStats{ID: c.id, Prefetch: int(c.prefetch), Unacked: int(c.outstanding),
			Priority: int(c.priority), Standby: c.standby}) {
			return
		}
	}
}

// Subscribers is like Consumers, but includes the cancelled ones, which may still have unacked messages.
func (q *Queue) Subscribers(yield func(model.ConsumerID) bool) {
	for _, c := range q.consumers.all {
		if !c.pull && !yield(c.id) {
			return
		}
	}
}
