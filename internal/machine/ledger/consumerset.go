package ledger

import (
	"slices"

	"github.com/boursemq/bourse/internal/model"
)

// ConsumerSet holds the consumers of a queue, and chooses the next one to serve among those with room: one that is not busy first, then the
// highest priority, then the fewest unacked messages, and then the one that was served longest ago. With an AMQP consumer among them,
// the unacked messages do not count, so that all are served in turn. failing.go has the exceptions.
//
// Invariants, tested by Check:
//  1. outstanding <= limit, except after the limit was lowered and for consumers without a prefetch.
//  2. A consumer is in eligible if and only if outstanding < limit, it is neither on standby nor resting, and none of its messages is
//     being requeued.
//  3. eligible is a heap: no element comes before its parent.
//  4. byID, if it exists, has exactly the consumers of all.
//  5. Only a subscribed consumer that is not being detached has a window.
//  6. Only a failing consumer rests, and firstRestEnd is the earliest end of all rests.
//  7. counts, topPriority and requeueing are what a scan of all would give.
type ConsumerSet struct {
	all        consumerList
	byID       map[model.ConsumerID]*Consumer // an index of all; nil until there were more than maxLinearSearch
	byKey      map[model.ClientKey]*Consumer  // those with a lease that are not being detached
	eligible   []*Consumer
	deliveries uint64 // counts the turns in which consumers were served
	counts     consumerCounts
	requeueing consumerList // consumers whose messages are being requeued
	amqp       int          // consumers that serve AMQP clients
	inTurn     bool         // eligible is ordered without regard to unacked messages

	single singleActive

	topPriority int32 // no consumer has a higher priority; it spares most queues the search for a challenger

	firstExpiry  model.Instant // when the lease of an unclaimed consumer next ends; 0: there is none
	firstRestEnd model.Instant // when the rest of a failing consumer next ends; 0: none rests
}

// All returns the consumers in the order of attachment. The caller must not change the slice.
func (r *ConsumerSet) All() []*Consumer { return r.all }

// Deliveries returns the number of turns so far, by which a queue shares deliveries among its levels.
func (r *ConsumerSet) Deliveries() uint64 { return r.deliveries }

// Requeueing returns the number of consumers whose messages are being requeued.
func (r *ConsumerSet) Requeueing() int { return len(r.requeueing) }

// AllRequeueing returns those consumers in the order of attachment. The caller must not change the slice.
func (r *ConsumerSet) AllRequeueing() []*Consumer { return r.requeueing }

// FirstExpiry returns when the lease of an unclaimed consumer next ends, or 0.
func (r *ConsumerSet) FirstExpiry() model.Instant { return r.firstExpiry }

// FirstRestEnd returns when the rest of a failing consumer next ends, or 0.
func (r *ConsumerSet) FirstRestEnd() model.Instant { return r.firstRestEnd }

// SkipTurns advances Deliveries by n.
func (r *ConsumerSet) SkipTurns(n uint64) { r.deliveries += n }

// Attachment describes a new consumer.
type Attachment struct {
	ID         model.ConsumerID
	Prefetch   int32 // 0: it gets messages only by Take
	Priority   int32
	Standby    bool // the queue has SingleActiveConsumer
	ServedLast bool // its turn comes after those of the others
}

// Attach adds a consumer. The caller must call Order.
func (r *ConsumerSet) Attach(a Attachment) {
	c := &Consumer{id: a.ID, prefetch: a.Prefetch, priority: a.Priority, pull: a.Prefetch == 0, standby: a.Standby}
	if a.ServedLast {
		c.lastServed = r.deliveries
	}
	r.attach(c)
}

// ChangePrefetch gives c a prefetch and no window, unless c is cancelled, is unclaimed or is being detached.
func (r *ConsumerSet) ChangePrefetch(c *Consumer, prefetch int32) {
	if !c.Detaching() && !c.cancelled && !c.Unclaimed() {
		c.setPrefetch(prefetch)
		r.Fix(c)
	}
}

// SetLookahead sets both limits of c. Beyond its prefetch and up to its window, c takes messages that have to wait for a handler.
func (r *ConsumerSet) SetLookahead(c *Consumer, prefetch, window int32) {
	c.prefetch = prefetch
	c.window = window
	r.Fix(c)
}

// Cancel leaves c only its unacked messages. standby says that the queue has SingleActiveConsumer.
func (r *ConsumerSet) Cancel(c *Consumer, standby bool) {
	r.count(c, -1)
	c.cancelled = true
	r.count(c, 1)
	c.setPrefetch(0)
	c.standby = standby
	r.Fix(c)
	r.deactivate(c)
}

// MakeExclusive keeps other consumers from attaching, if c is a subscription.
func (r *ConsumerSet) MakeExclusive(c *Consumer) {
	r.count(c, -1)
	c.exclusive = c.exclusive || c.Receives()
	r.count(c, 1)
}

// Served records that c has just got a delivery, which counts as that many turns.
func (r *ConsumerSet) Served(c *Consumer, turns uint64, now model.Instant) {
	r.deliveries += turns
	c.lastServed = r.deliveries
	r.Fix(c)
	if c.failures.rests > 0 {
		r.rest(c, now)
	}
}

// Room returns how many more messages the consumers would take.
func (r *ConsumerSet) Room() (n uint64) {
	for _, c := range r.eligible {
		n += uint64(c.limit() - c.outstanding)
	}
	return n
}

// Stats yields the subscribed consumers in the order in which they attached.
func (r *ConsumerSet) Stats(yield func(model.ConsumerStats) bool) {
	for _, c := range r.all {
		if c.Receives() && !yield(model.ConsumerStats{ID: c.id, Prefetch: int(c.prefetch), Unacked: int(c.outstanding),
			Priority: int(c.priority), Standby: c.standby}) {
			return
		}
	}
}

// Subscribed returns the number of subscribed consumers. Consumers for Get and cancelled consumers do not count.
func (r *ConsumerSet) Subscribed() int { return int(r.counts.subscribed) }

// HasSubscribed reports whether there are subscribed consumers.
func (r *ConsumerSet) HasSubscribed() bool { return r.counts.subscribed > 0 }

// ConflictsWithExclusive reports whether a new consumer must be refused because it or an attached consumer is exclusive.
func (r *ConsumerSet) ConflictsWithExclusive(exclusive bool) bool {
	return r.counts.exclusive > 0 || exclusive && r.counts.staying > 0
}

// HasWindows reports whether a consumer has a window.
func (r *ConsumerSet) HasWindows() bool {
	return slices.ContainsFunc(r.all, func(c *Consumer) bool { return c.window > 0 })
}

// Stop stops all deliveries by setting every prefetch to 0.
func (r *ConsumerSet) Stop() {
	for _, c := range r.all {
		c.setPrefetch(0)
		r.Fix(c)
	}
}

// Order must follow each change of amqpInTurn or of the number of AMQP consumers. amqpInTurn says that with such a consumer all are served
// in turn.
func (r *ConsumerSet) Order(amqpInTurn bool) {
	inTurn := r.amqp > 0 && amqpInTurn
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

// Find returns the consumer with an id, or nil.
func (r *ConsumerSet) Find(id model.ConsumerID) *Consumer {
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

func (r *ConsumerSet) attach(c *Consumer) {
	r.add(c)
	r.Fix(c)
}

// add adds c, which has no unacked messages, but does not make it eligible.
func (r *ConsumerSet) add(c *Consumer) {
	c.index = -1
	c.oldest = model.NoSlot
	c.newest = model.NoSlot
	if n := len(r.all); n > 0 {
		c.position = r.all[n-1].position + 1
	}
	r.raiseTopPriority(c)
	r.count(c, 1)
	r.all = append(r.all, c)
	r.amqp += int(bit(c.id.OfAMQP()))
	switch {
	case r.byID != nil:
		r.byID[c.id] = c
	case len(r.all) > maxLinearSearch:
		r.byID = make(map[model.ConsumerID]*Consumer)
		for _, c := range r.all {
			r.byID[c.id] = c
		}
	}
}

func (r *ConsumerSet) detach(c *Consumer) {
	c.setPrefetch(0)
	r.forgetFailures(c)
	r.Fix(c)
	r.amqp -= int(bit(c.id.OfAMQP()))
	delete(r.byID, c.id)
	r.all.remove(c)
	r.count(c, -1)
	if r.counts.atTop == 0 {
		r.findTopPriority()
	}
}

// Next returns the consumer to serve, or nil if none has room.
func (r *ConsumerSet) Next() *Consumer {
	if len(r.eligible) == 0 {
		return nil
	}
	return r.eligible[0]
}

func (r *ConsumerSet) before(i, j int) bool {
	a, b := r.eligible[i], r.eligible[j]
	if a.Busy() != b.Busy() {
		return b.Busy()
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

// Fix restores the invariants after outstanding, prefetch, window, turn or standby of c has changed.
func (r *ConsumerSet) Fix(c *Consumer) {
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

func (r *ConsumerSet) swap(i, j int) {
	r.eligible[i], r.eligible[j] = r.eligible[j], r.eligible[i]
	r.eligible[i].index = i
	r.eligible[j].index = j
}

func (r *ConsumerSet) up(i int) {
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
func (r *ConsumerSet) down(i int) bool {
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

func bit(set bool) uint64 {
	if set {
		return 1
	}
	return 0
}
