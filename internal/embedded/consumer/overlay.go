package consumer

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
)

// A durable queue may keep its transient messages in an overlay, which is a replica of its own (see overlay.go in package replica). A
// consumer of such a queue then has a second consumer in the overlay.

// merge presents two consumers as one: the consumer of the durable queue, and the one in its overlay. Each may have as many unacked
// deliveries as the prefetch allows. Take hands out at most that many of both together, ordered by level and then by arrival.
//
// Transient messages that wait behind unacked durable ones are requeued in the overlay, where other consumers can get them. The reverse
// would need the log, so it is not done: while a consumer processes transient messages, up to a prefetch of durable ones may wait for it.
//
// None of this applies to a pool of handlers, which gives each of the two consumers its own prefetch.
//
// Invariants, while Consumer.mu is free:
//
//  1. taken has the unsettled deliveries of both consumers that have left their buffers. It may contain some that have just ended.
//  2. durable counts the entries of taken that are from the durable queue.
//  3. The public tags of the deliveries that Take has returned are strictly ascending.
type merge struct {
	overlay  *Consumer   // the consumer in the overlay; fixed
	attached atomic.Bool // the overlay has answered the attach command

	order invariant.Mutex // held while deliveries from the overlay are stopped or resumed

	taken     map[deliveryKey]uint64 // the tag that the user sees, for each; mu of the outer consumer guards this block
	durable   int
	tag       uint64 // the latest public tag
	suspended bool   // the consumer in the overlay gets no messages for now, see balance
	paused    bool   // the consumer in the overlay gets no messages any more
}

// deliveryKey identifies a delivery by its tag in the machine.
type deliveryKey struct {
	overlay bool
	tag     uint64
}

// MergeWith makes c also consume from the overlay of its queue. It does nothing if c is closed or already does so.
func (c *Consumer) MergeWith(transient *Set) {
	c.merging.Lock()
	defer c.merging.Unlock()
	if c.merged.Load() != nil || transient.replica.AwaitServing(context.Background()) != nil {
		return
	}
	opts := backend.AttachOptions{Prefetch: c.prefetch.Load(), Priority: c.priority, Credit: c.credit, AMQP: c.id.OfAMQP()}
	overlay := transient.newConsumer(c.queue, opts, c.listener)
	overlay.outer = c
	overlay.lease.lastTag = c.lease.lastTag
	m := &merge{overlay: overlay, taken: make(map[deliveryKey]uint64)}
	transient.add(overlay) // before Drain can ask for its unacked deliveries
	if !c.connect(m) {
		transient.remove(overlay)
		return
	}
	// An error means that the overlay is being closed, and its consumer with it.
	_, _ = transient.log.Call(context.Background(), commandlog.Lazily, overlay.attachCommand())
	c.listener.Notify(backend.OverlayAttached, overlay.ticket(0, 0))
	m.attached.Store(true)
	c.wake()
	if c.Err() != nil {
		_ = overlay.Close() // Close of c may have come before overlay was attached
		return
	}
	if c.paused.Load() {
		c.pauseMerged()
	}
}

// connect records in m the deliveries that c has already handed out, and makes m the merge of c. It returns false if c has ended.
func (c *Consumer) connect(m *merge) bool {
	c.state.Lock()
	defer c.state.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended != nil {
		return false
	}
	if q := c.state.QueueLocked(c.queue.ID); q != nil {
		last, held := q.Tags(c.id)
		m.tag = last
		for _, tag := range held {
			m.taken[deliveryKey{tag: tag}] = tag
		}
	}
	for _, d := range slices.Concat(c.buffer[c.first:], c.inSet.staged) {
		delete(m.taken, deliveryKey{tag: d.Tag})
	}
	if c.recallFrom != 0 {
		maps.DeleteFunc(m.taken, func(d deliveryKey, _ uint64) bool { return d.tag >= c.recallFrom })
	}
	m.durable = len(m.taken)
	c.merged.Store(m)
	return true
}

// popMerged takes up to limit deliveries from both buffers, and appends them to dst. The caller holds c.mu.
func (c *Consumer) popMerged(m *merge, dst []backend.Delivery, limit int) []backend.Delivery {
	m.overlay.mu.Lock()
	defer m.overlay.mu.Unlock()
	m.overlay.askForSuspectLocked()
	if limit == 0 {
		return dst
	}
	for range limit {
		from := m.nextLocked(c)
		if from == nil || len(m.taken) >= int(c.prefetch.Load()) {
			return dst
		}
		dst = from.popLocked(dst, 1)
		m.tag++
		m.taken[deliveryKey{from != c, dst[len(dst)-1].Tag}] = m.tag
		if from == c {
			m.durable++
		}
	}
	c.wake() // there may be more, for another goroutine
	return dst
}

// nextLocked returns the consumer whose buffer has the next delivery, or nil if neither has one. The caller holds the locks of both.
func (m *merge) nextLocked(c *Consumer) *Consumer {
	o := m.overlay
	switch own, transient := c.canTakeLocked(), o.canTakeLocked(); {
	case transient && (!own || o.buffer[o.first].Before(&c.buffer[c.first])):
		return o
	case own:
		return c
	}
	return nil
}

// side returns the consumer for the durable queue, which is c, or the consumer in its overlay. The consumer of Get is never merged, so it
// is returned for both, even if it is itself in an overlay.
func (c *Consumer) side(overlay bool) *Consumer {
	if m := c.merged.Load(); overlay && m != nil {
		return m.overlay
	}
	return c
}

// origin returns the consumer of a popped delivery, and its public tag.
func (c *Consumer) origin(m *merge, d *backend.Delivery) (*Consumer, uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	from := c.side(d.Overlay)
	if tag, ok := m.taken[deliveryKey{d.Overlay, d.Tag}]; ok {
		return from, tag
	}
	m.tag++ // it was withdrawn meanwhile
	return from, m.tag
}

// putBackMerged removes all of rest from m.taken, and returns the transient deliveries to the buffer of the overlay. Its result is the
// other deliveries. The caller holds c.mu.
func (c *Consumer) putBackMerged(m *merge, rest []backend.Delivery) (own []backend.Delivery) {
	var transient []backend.Delivery
	for _, d := range rest {
		m.drop(deliveryKey{d.Overlay, d.Tag})
		if d.Overlay {
			transient = append(transient, d)
		} else {
			own = append(own, d)
		}
	}
	m.overlay.putBack(transient)
	return own
}

// deliveryEnded records that a delivery is over: it was settled or withdrawn.
func (c *Consumer) deliveryEnded(tag uint64) {
	c.leaveGate(tag, tag)
	o, transient := c.owner()
	m := o.merged.Load()
	if m == nil {
		return
	}
	o.mu.Lock()
	m.drop(deliveryKey{transient, tag})
	o.mu.Unlock()
	o.wake()
}

// deliveriesEndedUpTo is deliveryEnded for all deliveries with a tag up to this one.
func (c *Consumer) deliveriesEndedUpTo(tag uint64) {
	c.leaveGate(0, tag)
	o, transient := c.owner()
	m := o.merged.Load()
	if m == nil {
		return
	}
	o.mu.Lock()
	for d := range m.taken {
		if d.overlay == transient && d.tag <= tag {
			m.drop(d)
		}
	}
	o.mu.Unlock()
	o.wake()
}

// owner returns the consumer that the user has: c itself or, if transient is true, the one that c serves in the overlay.
func (c *Consumer) owner() (o *Consumer, transient bool) {
	if c.outer != nil {
		return c.outer, true
	}
	return c, false
}

func (m *merge) drop(d deliveryKey) {
	if _, ok := m.taken[d]; !ok {
		return
	}
	delete(m.taken, d)
	if !d.overlay {
		m.durable--
	}
}

// upToMerged splits an AckUpTo between the two consumers. The caller holds c.mu.
func (c *Consumer) upToMerged(m *merge, tag uint64) (own uint64, transient *ackUpToProposal) {
	transient = &ackUpToProposal{consumer: m.overlay}
	for d, t := range m.taken {
		switch {
		case t > tag:
		case d.overlay:
			transient.tag = max(transient.tag, d.tag)
		default:
			own = max(own, d.tag)
		}
	}
	if transient.tag == 0 {
		return own, nil
	}
	m.overlay.mu.Lock()
	m.overlay.ackedTo = max(m.overlay.ackedTo, transient.tag)
	m.overlay.mustCheck.Store(true)
	m.overlay.mu.Unlock()
	return own, transient
}

// balance suspends the consumer in the overlay while durable messages fill the prefetch, so that transient messages go to other consumers.
// It resumes that consumer when there is room again. It is called before and after deliveries are taken, without a replica lock.
func (c *Consumer) balance(m *merge) {
	if c.credit != 0 {
		return // the pool sets both prefetches
	}
	m.order.Lock()
	defer m.order.Unlock()
	c.mu.Lock()
	if c.ended != nil { // the overlay's consumer is or will be detached, and an attach command would bring it back
		c.mu.Unlock()
		return
	}
	suspend := m.paused || m.durable >= int(c.prefetch.Load()) || c.suspended.Load()
	same := suspend == m.suspended
	m.suspended = suspend
	c.mu.Unlock()
	if same {
		return
	}
	prefetch := c.prefetch.Load()
	if suspend {
		prefetch = 0
	}
	// An error, here and below, means that the overlay is being closed.
	_ = m.overlay.log.Post(machine.Attach{Queue: c.queue.ID, Consumer: m.overlay.id, Prefetch: prefetch}.AppendTo)
	if suspend {
		m.overlay.RequeueBuffered()
	}
}

// resizeOverlay gives the consumer in the overlay, if there is one, the prefetch of c.
func (c *Consumer) resizeOverlay() {
	c.merging.Lock()
	defer c.merging.Unlock()
	m := c.merged.Load()
	if m == nil {
		return
	}
	m.order.Lock()
	n := c.prefetch.Load()
	m.overlay.setPrefetch(n)
	c.mu.Lock()
	open := !m.suspended && !m.paused && c.ended == nil
	c.mu.Unlock()
	if open { // an error means that the overlay is being closed
		_ = m.overlay.log.Post(machine.Attach{Queue: c.queue.ID, Consumer: m.overlay.id, Prefetch: n}.AppendTo)
	}
	m.order.Unlock()
	c.wake() // the next Take calls balance, and may return more now
}

// rebalance is balance if c has an overlay.
func (c *Consumer) rebalance() {
	if m := c.merged.Load(); m != nil {
		c.balance(m)
	}
}

// pauseMerged stops the consumer in the overlay for good.
func (c *Consumer) pauseMerged() {
	m := c.merged.Load()
	if m == nil {
		return
	}
	c.mu.Lock()
	m.paused = true
	c.mu.Unlock()
	c.balance(m)
	m.overlay.pauseSelf()
}
