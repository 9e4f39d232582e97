package bourse

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
)

// The transient part of a durable queue holds its transient messages. It is a machine of its own on a memoryLog, with
// the settings of the queue. It is opened for the first transient message, and closed when the queue is deleted, the
// broker is closed, or another node becomes the leader of the queue. Nothing that the queue's own log determines
// depends on it.
//
// A queue has no transient part if one of its features needs all messages in one place, see admits, or if all nodes of a
// cluster take calls. Transient messages are then stored as durable ones.

// subscriptions returns the subscriptions of a queue, without those that Get uses.
func (s *shard) subscriptions(id queueID) (all []*consumer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sub := range s.subs {
		if sub.queue.ID == id && sub.prefetch > 0 {
			all = append(all, sub)
		}
	}
	return all
}

// noTransientMessages returns an error if one of the queues in ds holds transient messages.
func (b *node) noTransientMessages(ds []machine.Declaration) error {
	for _, d := range ds {
		d, isQueue := d.(machine.Settings)
		def, ok := b.topology.Load().Queue(d.Name)
		if !isQueue || !ok {
			continue
		}
		if n := b.placement.transientPart(def.ID).messages(def.ID); n > 0 {
			return errorf("queue %q holds %d messages: %w", d.Name, n, ErrNotEmpty)
		}
	}
	return nil
}

// merge combines two consumers into one subscription: that of the queue, and one in its transient part. Each of them
// has up to the prefetch unacked. Next returns at most that many of both together, by level and then by arrival.
//
// Transient messages that wait behind unacked durable ones are returned to the transient part, where other consumers
// can get them. The reverse would need the log, so it is not done: while a consumer processes transient messages,
// durable ones up to its prefetch may wait for it.
//
// A pool does none of this: it takes from both buffers itself, and gives each consumer its own credit.
//
// Invariants, where Subscription.mu is free:
//
//  1. shown has the unsettled deliveries of both consumers that are not in a buffer. It may contain some that have
//     just ended.
//  2. base counts those of the queue itself.
//  3. The tags that Next has returned are all different, and ascend.
type merge struct {
	part     *consumer // the consumer in the transient part; fixed
	prefetch int
	attached atomic.Bool // the transient part knows its consumer

	order invariant.Mutex // held while part is opened or shut; taken before Subscription.mu

	shown  map[shownLoan]uint64 // the Delivery.Tag of each; guarded by Subscription.mu of the outer subscription, as are the fields below
	base   int
	tag    uint64 // the latest Delivery.Tag
	shut   bool   // part gets no messages for now
	paused bool   // part gets no messages any more
}

// shownLoan identifies a delivery by its tag in the ledger.
type shownLoan struct {
	transient bool // it is in the transient part
	tag       uint64
}

// mergeWith makes s also consume from the transient part of its queue. It does nothing if s is closed or already does
// so.
func (s *consumer) mergeWith(transient *shard) {
	s.merging.Lock()
	defer s.merging.Unlock()
	if s.merged.Load() != nil || transient.serves(context.Background()) != nil {
		return
	}
	part := &consumer{
		b: s.b, shard: transient, queue: s.queue, id: transient.newConsumer(), prefetch: s.prefetch, priority: s.priority,
		outer: s, signal: s.signal, done: make(chan struct{}), alarm: machine.Never, verdicts: newVerdicts(),
	}
	if s.credit != nil {
		part.credit = s.credit.p.newCredit(part)
	}
	j := &merge{part: part, prefetch: int(s.prefetch), shown: make(map[shownLoan]uint64)}
	transient.register(part) // before Drain can ask for its unacked deliveries
	if !s.connect(j) {
		transient.unregister(part)
		return
	}
	// An error means that the transient part is being closed, and the part with it.
	_, _ = transient.call(context.Background(), lazily, func(dst []byte, at instant) []byte {
		return machine.Attach{Queue: s.queue.ID, Consumer: part.id, Prefetch: s.firstPrefetch(), Priority: s.priority}.AppendTo(dst, at)
	})
	j.attached.Store(true)
	s.wake()
	s.mu.Lock()
	closed := s.ended != nil
	s.mu.Unlock()
	if closed {
		_ = part.Close() // Close of s may have come before part was attached
		return
	}
	if s.halted.Load() {
		s.pauseMerged()
	}
}

// connect counts the unacked deliveries of s, and makes j its merge from then on.
func (s *consumer) connect(j *merge) bool {
	s.shard.mu.Lock()
	defer s.shard.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended != nil {
		return false
	}
	if q := s.shard.m.Queues[s.queue.ID]; q != nil {
		last, held := q.Tags(s.id)
		j.tag = last
		for _, tag := range held {
			j.shown[shownLoan{tag: tag}] = tag
		}
	}
	for _, l := range slices.Concat(s.buffer[s.first:], s.incoming) {
		delete(j.shown, shownLoan{tag: l.tag})
	}
	if s.leaving != 0 {
		maps.DeleteFunc(j.shown, func(l shownLoan, _ uint64) bool { return l.tag >= s.leaving })
	}
	j.base = len(j.shown)
	s.merged.Store(j)
	return true
}

// popMerged takes up to limit deliveries from both buffers, and appends them to dst. The caller holds s.mu.
func (s *consumer) popMerged(j *merge, dst []lent, limit int) []lent {
	part := j.part
	part.mu.Lock()
	defer part.mu.Unlock()
	for range limit {
		if len(j.shown) >= j.prefetch {
			return dst
		}
		from := s
		switch own, beside := s.first < len(s.buffer), part.first < len(part.buffer); {
		case !own && !beside:
			return dst
		case !own || beside && part.buffer[part.first].before(&s.buffer[s.first]):
			from = part
		}
		l := from.buffer[from.first]
		from.first++
		if from.first == len(from.buffer) {
			from.buffer, from.first = from.buffer[:0], 0
		}
		l.transient = from == part
		j.tag++
		j.shown[shownLoan{l.transient, l.tag}] = j.tag
		if !l.transient {
			j.base++
		}
		dst = append(dst, l)
	}
	s.wake() // there may be more, for another goroutine
	return dst
}

// before reports whether l comes before m, which is a delivery of the queue itself.
func (l *lent) before(m *lent) bool {
	return l.level > m.level || l.level == m.level && l.arrived < m.arrived
}

// origin returns the consumer of a delivery that was popped, and its Delivery.Tag.
func (s *consumer) origin(j *merge, l *lent) (*consumer, uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	from := s
	if l.transient {
		from = j.part
	}
	if tag, ok := j.shown[shownLoan{l.transient, l.tag}]; ok {
		return from, tag
	}
	j.tag++ // it was taken back meanwhile
	return from, j.tag
}

// putBackMerged returns transient deliveries to the buffer of the transient part, and removes all of rest from shown.
// It returns the deliveries of the queue itself. The caller holds s.mu.
func (s *consumer) putBackMerged(j *merge, rest []lent) (own []lent) {
	var beside []lent
	for _, l := range rest {
		j.drop(shownLoan{l.transient, l.tag})
		if l.transient {
			beside = append(beside, l)
		} else {
			own = append(own, l)
		}
	}
	j.part.putBack(beside)
	return own
}

// returned records that a delivery is over: it was settled or taken back.
func (s *consumer) returned(tag uint64) {
	o, transient := s.whole()
	j := o.merged.Load()
	if j == nil {
		return
	}
	o.mu.Lock()
	j.drop(shownLoan{transient, tag})
	o.mu.Unlock()
	o.wake()
}

// returnedUpTo is returned for all deliveries with a tag up to this one.
func (s *consumer) returnedUpTo(tag uint64) {
	o, transient := s.whole()
	j := o.merged.Load()
	if j == nil {
		return
	}
	o.mu.Lock()
	for l := range j.shown {
		if l.transient == transient && l.tag <= tag {
			j.drop(l)
		}
	}
	o.mu.Unlock()
	o.wake()
}

// whole returns the subscription that the user has: s itself or, if transient is true, the one that s is a part of.
func (s *consumer) whole() (o *consumer, transient bool) {
	if s.outer != nil {
		return s.outer, true
	}
	return s, false
}

func (j *merge) drop(l shownLoan) {
	if _, ok := j.shown[l]; !ok {
		return
	}
	delete(j.shown, l)
	if !l.transient {
		j.base--
	}
}

// upToMerged splits an AckUpTo between the two consumers. The caller holds s.mu.
func (s *consumer) upToMerged(j *merge, tag uint64) (own uint64, beside *acking) {
	beside = &acking{sub: j.part}
	for l, t := range j.shown {
		switch {
		case t > tag:
		case l.transient:
			beside.tag = max(beside.tag, l.tag)
		default:
			own = max(own, l.tag)
		}
	}
	if beside.tag == 0 {
		return own, nil
	}
	j.part.mu.Lock()
	j.part.ackedTo = max(j.part.ackedTo, beside.tag)
	j.part.marked.Store(true)
	j.part.mu.Unlock()
	return own, beside
}

// balance stops the consumer in the transient part while durable messages fill the prefetch, so that its messages go to
// other consumers, and starts it again later. It is called before and after deliveries are taken, without the lock of a
// shard.
func (s *consumer) balance(j *merge) {
	if s.credit != nil {
		return // the pool sets both prefetches
	}
	j.order.Lock()
	defer j.order.Unlock()
	s.mu.Lock()
	if s.ended != nil { // part is detached, or will be, and an attach would bring it back
		s.mu.Unlock()
		return
	}
	shut := j.paused || j.base >= j.prefetch || s.aside.Load()
	same := shut == j.shut
	j.shut = shut
	s.mu.Unlock()
	if same {
		return
	}
	prefetch := s.prefetch
	if shut {
		prefetch = 0
	}
	// An error, here and below, means that the transient part is being closed.
	_ = j.part.shard.post(func(dst []byte, at instant) []byte {
		return machine.Attach{Queue: s.queue.ID, Consumer: j.part.id, Prefetch: prefetch}.AppendTo(dst, at)
	})
	if shut {
		j.part.giveBack()
	}
}

// giveBack releases what Next has not taken.
func (s *consumer) giveBack() {
	s.mu.Lock()
	rest := slices.Clone(s.buffer[s.first:])
	s.buffer, s.first = s.buffer[:0], 0
	s.mu.Unlock()
	for i := range rest {
		c := machine.Settle{Queue: s.queue.ID, Consumer: s.id, Tag: rest[i].tag, Slot: rest[i].slot, Verdict: machine.VerdictRelease}
		if s.credit != nil {
			c.Pause = machine.NotStarted
		}
		if i%1024 == 1023 { // so that others get into the log
			_, _ = s.shard.call(s.b.members.lifetime(s.id), lazily, c.AppendTo)
		} else {
			_ = s.shard.post(c.AppendTo)
		}
	}
}

// pauseMerged stops the consumer in the transient part for good.
func (s *consumer) pauseMerged() {
	j := s.merged.Load()
	if j == nil {
		return
	}
	s.mu.Lock()
	j.paused = true
	s.mu.Unlock()
	s.balance(j)
	j.part.shut()
}
