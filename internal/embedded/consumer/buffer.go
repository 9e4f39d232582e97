package consumer

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// A queue assigns deliveries while a batch of commands is applied, under the replica lock. That must not wait for the program, which takes
// deliveries at its own pace and on its own goroutines. So each consumer has a buffer between the two, under Consumer.mu. For example:
//
//  1. A batch delivers the tags 7, 8 and 9. They are collected in inSet.staged, which needs only the replica lock.
//  2. Set.FlushLocked moves all three to the buffer, and wakes the listener.
//  3. Take returns 7 and 8. The caller fails to read 7, and returns 8 with PutBack.
//  4. The buffer now has 8 and 9. It is always sorted by tag, so that a binary search finds a delivery.
//
// For the queue, a delivery in the buffer is already unacked. So a consumer that pauses must requeue it, see RequeueBuffered.

// deliveryOf converts an effect to a delivery whose times are on the broker's clock. ahead is the machine's Clock.Ahead.
func (c *Consumer) deliveryOf(e *machine.Effect, ahead model.Instant) backend.Delivery {
	staleAt := e.StaleAt
	if staleAt != 0 {
		staleAt -= ahead
	}
	return backend.Delivery{
		Ticket: c.ticket(e.Tag, e.Slot), Ref: e.Ref, Deadline: e.At - ahead, Arrived: e.Arrived - ahead, Size: e.Size,
		Deliveries: e.Deliveries, Failures: e.Failures, Part: e.Part, Level: e.Level, CanWait: e.CanWait,
		Crashes: e.Crashes, NearLimit: e.NearLimit, StaleAt: staleAt,
	}
}

// findLocked returns the index of a delivery in the buffer.
func (c *Consumer) findLocked(tag uint64) (i int, found bool) {
	i, found = slices.BinarySearchFunc(c.buffer[c.first:], tag, func(d backend.Delivery, tag uint64) int { return cmp.Compare(d.Tag, tag) })
	return c.first + i, found
}

// bufferStaged moves the staged deliveries to the buffer, or drops them if c has ended or they are being recalled. The caller holds the
// replica lock.
func (c *Consumer) bufferStaged() {
	if len(c.inSet.staged) == 0 {
		return
	}
	c.mu.Lock()
	switch {
	case c.ended != nil || c.recallFrom != 0:
	case c.first == len(c.buffer):
		c.buffer, c.inSet.staged = c.inSet.staged, c.buffer
		c.first = 0
	default:
		if c.first > 0 && len(c.buffer)+len(c.inSet.staged) > cap(c.buffer) {
			c.buffer = c.buffer[:copy(c.buffer, c.buffer[c.first:])]
			c.first = 0
		}
		c.buffer = append(c.buffer, c.inSet.staged...)
	}
	c.mu.Unlock()
	c.inSet.staged = c.inSet.staged[:0]
}

func (c *Consumer) wake() { c.listener.Wake() }

// Take moves up to limit deliveries from the buffer to dst, without blocking. A Work of package pool, a bourse.Subscription or a server
// calls it when the listener was woken. The ack or nack comes back through settle.go.
func (c *Consumer) Take(dst []backend.Delivery, limit int) ([]backend.Delivery, error) {
	m := c.merged.Load()
	if c.credit != 0 {
		return c.popCredited(m, dst, limit), nil
	}
	c.rebalance()
	got, err := c.pop(dst, limit)
	c.rebalance()
	if err == nil && len(got) == len(dst) {
		c.restorePrefetch()
		if m != nil {
			m.overlay.restorePrefetch()
		}
	} else if c.throttled.Load() || m != nil && m.overlay.throttled.Load() {
		c.wake() // the next waiting goroutine restores the full prefetch if it finds nothing
	}
	return got, err
}

// popCredited is pop for a consumer whose prefetch a pool controls. The pool gives the queue and its overlay a prefetch each, so no limit
// applies to both buffers together.
func (c *Consumer) popCredited(m *merge, dst []backend.Delivery, limit int) []backend.Delivery {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.askForSuspectLocked() // the pool has granted credit for it, so a handler is free
	if m == nil || !m.attached.Load() {
		return c.popLocked(dst, limit)
	}
	m.overlay.mu.Lock()
	defer m.overlay.mu.Unlock()
	defer m.overlay.askForSuspectLocked()
	for from := m.nextLocked(c); from != nil && limit > 0; from, limit = m.nextLocked(c), limit-1 {
		dst = from.popLocked(dst, 1)
	}
	return dst
}

// pop takes up to limit deliveries from the buffer, and appends them to dst.
func (c *Consumer) pop(dst []backend.Delivery, limit int) ([]backend.Delivery, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.ended != nil:
		c.wake() // for the next waiting goroutine
		return dst, c.ended
	case c.stopped != nil:
		c.wake()
		return dst, engine.ErrClosed
	case c.outage.lapsed.Load():
		return dst, nil
	}
	if c.suspectIsNextLocked() { // this check is inlined, and the call is not
		c.askForSuspectLocked()
	}
	if m := c.merged.Load(); m != nil {
		return c.popMerged(m, dst, limit), nil
	}
	before := len(dst)
	dst = c.popLocked(dst, limit)
	if len(dst) > before && (c.canTakeLocked() || c.suspectIsNextLocked()) {
		c.wake() // there is more, for another goroutine
	}
	return dst, nil
}

func (c *Consumer) popLocked(dst []backend.Delivery, limit int) []backend.Delivery {
	n := c.takeableLocked(limit)
	dst = append(dst, c.buffer[c.first:c.first+n]...)
	c.first += n
	if c.first == len(c.buffer) {
		c.buffer = c.buffer[:0]
		c.first = 0
	}
	return dst
}

func (c *Consumer) buffered() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.buffer) - c.first
}

func (c *Consumer) PutBack(ds []backend.Delivery) {
	c.putBack(ds)
	if c.paused.Load() { // otherwise a later Pause finds them in the buffer
		c.RequeueBuffered()
		if m := c.merged.Load(); m != nil {
			m.overlay.RequeueBuffered()
		}
	}
}

// putBack returns deliveries to the buffer that were taken but not used. Several goroutines may do so in any order, so it sorts the buffer
// again. It drops the deliveries that have ended meanwhile.
func (c *Consumer) putBack(rest []backend.Delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m := c.merged.Load(); m != nil {
		rest = c.putBackMerged(m, rest)
	}
	rest = slices.DeleteFunc(rest, func(d backend.Delivery) bool { return c.endedLocked(d.Tag) })
	if c.ended != nil || len(rest) == 0 {
		return
	}
	for i := range rest {
		rest[i].Recall = model.Never
	}
	c.buffer = slices.Concat(rest, c.buffer[c.first:])
	c.first = 0
	slices.SortFunc(c.buffer, func(a, b backend.Delivery) int { return cmp.Compare(a.Tag, b.Tag) })
	c.wake()
}

// endedLocked reports whether a popped delivery has ended: it was withdrawn, or acked by AckUpTo.
func (c *Consumer) endedLocked(tag uint64) bool {
	_, stale := c.withdrawn[tag]
	return stale || tag <= c.ackedTo
}

func (c *Consumer) ExemptUnsent(on bool) { c.exempt.Store(on) }

func (c *Consumer) RequeueBuffered() {
	owner, _ := c.owner()
	unsent := owner.exempt.Load()
	c.mu.Lock()
	rest := slices.Clone(c.buffer[c.first:])
	c.buffer = c.buffer[:0]
	c.first = 0
	c.mu.Unlock()
	for i := range rest {
		cmd := model.Settle{Queue: c.queue.ID, Consumer: c.id, Tag: rest[i].Tag, Slot: rest[i].Slot, Kind: model.SettleRelease}
		if c.credit != 0 || unsent {
			cmd.Pause = model.NotStarted
		}
		if unsent {
			cmd.Note = model.Unsent
		}
		if i%1024 != 1023 {
			_ = c.log.Post(cmd.AppendTo)
			continue
		}
		life := c.session()
		_, _ = c.log.Call(life, commandlog.Lazily, cmd.AppendTo) // a large buffer would otherwise crowd out other proposals
		c.postIfLapsed(life.Err() != nil, cmd.AppendTo)
	}
}

func (c *Consumer) Peek() (first backend.Delivery, ok bool) {
	first, ok = c.head()
	if !ok {
		if m := c.merged.Load(); m != nil {
			return m.overlay.head()
		}
	}
	return first, ok
}

func (c *Consumer) head() (first backend.Delivery, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.canTakeLocked() {
		return first, false
	}
	return c.buffer[c.first], true
}
