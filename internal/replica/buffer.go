package replica

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// deliveryOf makes a delivery of an effect, with its times on the broker's clock. ahead is by how much the machine's clock is
// ahead of that.
func (s *Consumer) deliveryOf(e *machine.Effect, ahead machine.Instant) backend.Delivery {
	return backend.Delivery{
		Ticket: s.ticket(e.Tag, e.Slot), Ref: e.Ref, Deadline: e.At - ahead, Arrived: e.Arrived - ahead, Size: e.Size,
		Deliveries: e.Deliveries, Failures: e.Failures, Part: e.Part, Level: e.Level,
	}
}

// findLocked returns the index of a delivery in the buffer.
func (s *Consumer) findLocked(tag uint64) (i int, found bool) {
	i, found = slices.BinarySearchFunc(s.buffer[s.first:], tag, func(d backend.Delivery, tag uint64) int { return cmp.Compare(d.Tag, tag) })
	return s.first + i, found
}

// push moves what the shard has sent to the buffer of Next. The shard calls it under its lock, once for several
// commands, and wakes the subscription afterwards.
func (s *Consumer) push() {
	if len(s.incoming) == 0 {
		return
	}
	s.mu.Lock()
	switch {
	case s.ended != nil || s.leaving != 0:
	case s.first == len(s.buffer):
		s.buffer, s.incoming, s.first = s.incoming, s.buffer, 0
	default:
		if s.first > 0 && len(s.buffer)+len(s.incoming) > cap(s.buffer) {
			s.buffer = s.buffer[:copy(s.buffer, s.buffer[s.first:])]
			s.first = 0
		}
		s.buffer = append(s.buffer, s.incoming...)
	}
	s.mu.Unlock()
	s.incoming = s.incoming[:0]
}

func (s *Consumer) wake() { s.listener.Wake() }

// Next implements backend.Receiver.
func (s *Consumer) Next() (backend.Delivery, bool, error) {
	var one [1]backend.Delivery
	got, err := s.NextBatch(one[:0], 1)
	return one[0], len(got) > 0, err
}

// NextBatch implements backend.Receiver.
func (s *Consumer) NextBatch(dst []backend.Delivery, limit int) ([]backend.Delivery, error) {
	j := s.merged.Load()
	if s.credit != 0 {
		return s.popCredited(j, dst, limit), nil
	}
	s.rebalance()
	got, err := s.pop(dst, limit)
	s.rebalance()
	if err == nil && len(got) == len(dst) {
		s.regain()
		if j != nil {
			j.overlay.regain()
		}
	} else if s.cut.Load() || j != nil && j.overlay.cut.Load() {
		s.wake() // for the next waiting goroutine: if it finds nothing it asks for the full prefetch
	}
	return got, err
}

// popCredited is pop for a consumer whose prefetch is steered from outside, so that no limit applies to both buffers together.
func (s *Consumer) popCredited(j *merge, dst []backend.Delivery, limit int) []backend.Delivery {
	s.mu.Lock()
	defer s.mu.Unlock()
	if j == nil || !j.attached.Load() {
		return s.popLocked(dst, limit)
	}
	j.overlay.mu.Lock()
	defer j.overlay.mu.Unlock()
	for from := j.nextLocked(s); from != nil && limit > 0; from, limit = j.nextLocked(s), limit-1 {
		dst = from.popLocked(dst, 1)
	}
	return dst
}

// pop takes up to limit deliveries from the buffer, and appends them to dst.
func (s *Consumer) pop(dst []backend.Delivery, limit int) ([]backend.Delivery, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.ended != nil:
		s.wake() // for the next waiting goroutine
		return dst, s.ended
	case s.stopped != nil:
		s.wake()
		return dst, engine.ErrClosed
	}
	if j := s.merged.Load(); j != nil {
		return s.popMerged(j, dst, limit), nil
	}
	if dst = s.popLocked(dst, limit); len(s.buffer) > 0 {
		s.wake() // there is more, for another goroutine
	}
	return dst, nil
}

func (s *Consumer) popLocked(dst []backend.Delivery, limit int) []backend.Delivery {
	n := min(limit, len(s.buffer)-s.first)
	dst = append(dst, s.buffer[s.first:s.first+n]...)
	if s.first += n; s.first == len(s.buffer) {
		s.buffer, s.first = s.buffer[:0], 0
	}
	return dst
}

// buffered returns how many deliveries wait in the buffer of this consumer.
func (s *Consumer) buffered() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.buffer) - s.first
}

// PutBack implements backend.Receiver.
func (s *Consumer) PutBack(ds []backend.Delivery) {
	s.putBack(ds)
	if s.halted.Load() { // otherwise pause finds them
		s.GiveBack()
		if j := s.merged.Load(); j != nil {
			j.overlay.GiveBack()
		}
	}
}

// putBack returns deliveries to the buffer that were popped and not given to the caller. They need not come before all
// others there, because another goroutine may have done the same.
func (s *Consumer) putBack(rest []backend.Delivery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if j := s.merged.Load(); j != nil {
		rest = s.putBackMerged(j, rest)
	}
	rest = slices.DeleteFunc(rest, func(l backend.Delivery) bool { return s.overLocked(l.Tag) })
	if s.ended != nil || len(rest) == 0 {
		return
	}
	for i := range rest {
		rest[i].Recall = machine.Never
	}
	s.buffer, s.first = slices.Concat(rest, s.buffer[s.first:]), 0
	slices.SortFunc(s.buffer, func(a, b backend.Delivery) int { return cmp.Compare(a.Tag, b.Tag) })
	s.wake()
}

// overLocked reports whether a delivery that was popped is over: taken back, or acked by AckUpTo.
func (s *Consumer) overLocked(tag uint64) bool {
	_, stale := s.stale[tag]
	return stale || tag <= s.ackedTo
}

// GiveBack implements backend.Regulator.
func (s *Consumer) GiveBack() {
	s.mu.Lock()
	rest := slices.Clone(s.buffer[s.first:])
	s.buffer, s.first = s.buffer[:0], 0
	s.mu.Unlock()
	for i := range rest {
		c := machine.Settle{Queue: s.queue.ID, Consumer: s.id, Tag: rest[i].Tag, Slot: rest[i].Slot, Verdict: machine.VerdictRelease}
		if s.credit != 0 {
			c.Pause = machine.NotStarted
		}
		if i%1024 == 1023 { // so that others get into the log
			_, _ = s.Replica.Call(s.env.Mode.Lifetime(s.id), Lazily, c.AppendTo)
		} else {
			_ = s.Replica.Post(c.AppendTo)
		}
	}
}

// Peek implements backend.Receiver.
func (s *Consumer) Peek() (first backend.Delivery, ok bool) {
	if first, ok = s.head(); !ok {
		if j := s.merged.Load(); j != nil {
			return j.overlay.head()
		}
	}
	return first, ok
}

func (s *Consumer) head() (first backend.Delivery, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.first == len(s.buffer) {
		return first, false
	}
	return s.buffer[s.first], true
}

// ExtendWaiting implements backend.Settler.
func (s *Consumer) ExtendWaiting(by time.Duration, limit machine.Instant) {
	if j := s.merged.Load(); j != nil {
		j.overlay.ExtendWaiting(by, limit)
	}
	s.mu.Lock()
	var due []backend.Delivery
	for _, l := range s.buffer[s.first:] {
		if l.Deadline <= limit {
			due = append(due, l)
		}
	}
	s.mu.Unlock()
	for i := range due {
		until, err := (&extending{sub: s, ticket: due[i].Ticket, by: by}).propose()
		if err != nil {
			return
		}
		s.mu.Lock()
		if at, found := s.findLocked(due[i].Tag); found {
			d := &s.buffer[at]
			if d.Deadline = until; d.Recall != machine.Never {
				d.Recall = recallAt(until, machine.Instant(by))
			}
		}
		s.mu.Unlock()
	}
}
