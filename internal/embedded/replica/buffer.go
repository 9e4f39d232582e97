package replica

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// deliveryOf converts an effect to a delivery with times on the broker's clock, which the machine's clock leads by ahead.
func (c *Consumer) deliveryOf(e *machine.Effect, ahead model.Instant) backend.Delivery {
	return backend.Delivery{
		Ticket: c.ticket(e.Tag, e.Slot), Ref: e.Ref, Deadline: e.At - ahead, Arrived: e.Arrived - ahead, Size: e.Size,
		Deliveries: e.Deliveries, Failures: e.Failures, Part: e.Part, Level: e.Level,
	}
}

// findLocked returns the index of a delivery in the buffer.
func (c *Consumer) findLocked(tag uint64) (i int, found bool) {
	i, found = slices.BinarySearchFunc(c.buffer[c.first:], tag, func(d backend.Delivery, tag uint64) int { return cmp.Compare(d.Tag, tag) })
	return c.first + i, found
}

// push moves incoming to the buffer. The replica calls it under its own lock, once for several commands, and then wakes the consumer.
func (c *Consumer) push() {
	if len(c.incoming) == 0 {
		return
	}
	c.mu.Lock()
	switch {
	case c.ended != nil || c.leaving != 0:
	case c.first == len(c.buffer):
		c.buffer, c.incoming = c.incoming, c.buffer
		c.first = 0
	default:
		if c.first > 0 && len(c.buffer)+len(c.incoming) > cap(c.buffer) {
			c.buffer = c.buffer[:copy(c.buffer, c.buffer[c.first:])]
			c.first = 0
		}
		c.buffer = append(c.buffer, c.incoming...)
	}
	c.mu.Unlock()
	c.incoming = c.incoming[:0]
}

func (c *Consumer) wake() { c.listener.Wake() }

func (c *Consumer) Take(dst []backend.Delivery, limit int) ([]backend.Delivery, error) {
	j := c.merged.Load()
	if c.credit != 0 {
		return c.popCredited(j, dst, limit), nil
	}
	c.rebalance()
	got, err := c.pop(dst, limit)
	c.rebalance()
	if err == nil && len(got) == len(dst) {
		c.regain()
		if j != nil {
			j.overlay.regain()
		}
	} else if c.cut.Load() || j != nil && j.overlay.cut.Load() {
		c.wake() // the next waiting goroutine restores the full prefetch if it finds nothing
	}
	return got, err
}

// popCredited is pop for a consumer whose prefetch a pool controls, so that no limit applies to both buffers together.
func (c *Consumer) popCredited(j *merge, dst []backend.Delivery, limit int) []backend.Delivery {
	c.mu.Lock()
	defer c.mu.Unlock()
	if j == nil || !j.attached.Load() {
		return c.popLocked(dst, limit)
	}
	j.overlay.mu.Lock()
	defer j.overlay.mu.Unlock()
	for from := j.nextLocked(c); from != nil && limit > 0; from, limit = j.nextLocked(c), limit-1 {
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
	case limit == 0:
		return dst, nil
	}
	if j := c.merged.Load(); j != nil {
		return c.popMerged(j, dst, limit), nil
	}
	dst = c.popLocked(dst, limit)
	if len(c.buffer) > 0 {
		c.wake() // there is more, for another goroutine
	}
	return dst, nil
}

func (c *Consumer) popLocked(dst []backend.Delivery, limit int) []backend.Delivery {
	n := min(limit, len(c.buffer)-c.first)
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
	if c.halted.Load() { // otherwise Pause finds them
		c.GiveBack()
		if j := c.merged.Load(); j != nil {
			j.overlay.GiveBack()
		}
	}
}

// putBack returns deliveries to the buffer that were popped and not handed to the caller. It sorts, because another goroutine may have put
// back earlier ones.
func (c *Consumer) putBack(rest []backend.Delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if j := c.merged.Load(); j != nil {
		rest = c.putBackMerged(j, rest)
	}
	rest = slices.DeleteFunc(rest, func(d backend.Delivery) bool { return c.overLocked(d.Tag) })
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

// overLocked reports whether a popped delivery has ended: it was withdrawn, or acked by AckUpTo.
func (c *Consumer) overLocked(tag uint64) bool {
	_, stale := c.stale[tag]
	return stale || tag <= c.ackedTo
}

func (c *Consumer) GiveBack() {
	c.mu.Lock()
	rest := slices.Clone(c.buffer[c.first:])
	c.buffer = c.buffer[:0]
	c.first = 0
	c.mu.Unlock()
	for i := range rest {
		cmd := model.Settle{Queue: c.queue.ID, Consumer: c.id, Tag: rest[i].Tag, Slot: rest[i].Slot, Kind: model.SettleRelease}
		if c.credit != 0 {
			cmd.Pause = model.NotStarted
		}
		if i%1024 == 1023 { // wait now and then, so that other proposals get into the log
			_, _ = c.Replica.Call(c.env.Mode.Lifetime(c.id), Lazily, cmd.AppendTo)
		} else {
			_ = c.Replica.Post(cmd.AppendTo)
		}
	}
}

func (c *Consumer) Peek() (first backend.Delivery, ok bool) {
	first, ok = c.head()
	if !ok {
		if j := c.merged.Load(); j != nil {
			return j.overlay.head()
		}
	}
	return first, ok
}

func (c *Consumer) head() (first backend.Delivery, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.first == len(c.buffer) {
		return first, false
	}
	return c.buffer[c.first], true
}

func (c *Consumer) ExtendWaiting(by time.Duration, limit model.Instant) {
	if j := c.merged.Load(); j != nil {
		j.overlay.ExtendWaiting(by, limit)
	}
	c.mu.Lock()
	var due []backend.Delivery
	for _, l := range c.buffer[c.first:] {
		if l.Deadline <= limit {
			due = append(due, l)
		}
	}
	c.mu.Unlock()
	for i := range due {
		until, err := (&extending{consumer: c, ticket: due[i].Ticket, by: by}).propose()
		if err != nil {
			return
		}
		c.mu.Lock()
		if at, found := c.findLocked(due[i].Tag); found {
			d := &c.buffer[at]
			d.Deadline = until
			if d.Recall != model.Never {
				d.Recall = recallAt(until, model.Instant(by))
			}
		}
		c.mu.Unlock()
	}
}
