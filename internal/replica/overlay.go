package replica

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
)

// The overlay of a durable queue holds its transient messages. It is a machine of its own on a memoryLog, with
// the settings of the queue. It is opened for the first transient message, and closed when the queue is deleted, the
// broker is closed, or another node becomes the leader of the queue. Nothing that the queue's own log determines
// depends on it.
//
// A queue has no overlay if one of its features needs all messages in one place, see admits, or if all nodes of a
// cluster take calls. Transient messages are then stored as durable ones.

// merge combines two consumers into one subscription: that of the queue, and one in its overlay. Each of them
// has up to the prefetch unacked. Next returns at most that many of both together, by level and then by arrival.
//
// Transient messages that wait behind unacked durable ones are returned to the overlay, where other consumers
// can get them. The reverse would need the log, so it is not done: while a consumer processes transient messages,
// durable ones up to its prefetch may wait for it.
//
// A pool does none of this: it takes from both buffers itself, and gives each consumer its own credit.
//
// Invariants, where consumer.mu is free:
//
//  1. shown has the unsettled deliveries of both consumers that are not in a buffer. It may contain some that have
//     just ended.
//  2. base counts those of the queue itself.
//  3. The tags that Next has returned are all different, and ascend.
type merge struct {
	overlay  *Consumer // the consumer in the overlay; fixed
	prefetch int
	attached atomic.Bool // the overlay knows its consumer

	order invariant.Mutex // held while overlay is opened or shut; taken before consumer.mu

	shown  map[shownLoan]uint64 // the Delivery.Tag of each; guarded by consumer.mu of the outer subscription, as are the fields below
	base   int
	tag    uint64 // the latest Delivery.Tag
	shut   bool   // overlay gets no messages for now
	paused bool   // overlay gets no messages any more
}

// shownLoan identifies a delivery by its tag in the ledger.
type shownLoan struct {
	overlay bool // it is in the overlay
	tag     uint64
}

// MergeWith makes s also consume from the overlay of its queue. It does nothing if s is closed or already does
// so.
func (s *Consumer) MergeWith(transient *Replica) {
	s.merging.Lock()
	defer s.merging.Unlock()
	if s.merged.Load() != nil || transient.Serves(context.Background()) != nil {
		return
	}
	opts := backend.AttachOptions{Prefetch: s.prefetch, Priority: s.priority, Credit: s.credit}
	overlay := transient.makeConsumer(s.queue, opts, s.listener)
	overlay.outer = s
	j := &merge{overlay: overlay, prefetch: int(s.prefetch), shown: make(map[shownLoan]uint64)}
	transient.register(overlay) // before Drain can ask for its unacked deliveries
	if !s.connect(j) {
		transient.unregister(overlay)
		return
	}
	// An error means that the overlay is being closed, and its consumer with it.
	_, _ = transient.Call(context.Background(), Lazily, overlay.attachCommand().AppendTo)
	s.listener.Notify(backend.OverlayAttached, overlay.ticket(0, 0))
	j.attached.Store(true)
	s.wake()
	if s.Err() != nil {
		_ = overlay.Close() // Close of s may have come before overlay was attached
		return
	}
	if s.halted.Load() {
		s.pauseMerged()
	}
}

// connect counts the unacked deliveries of s, and makes j its merge from then on.
func (s *Consumer) connect(j *merge) bool {
	s.Replica.mu.Lock()
	defer s.Replica.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended != nil {
		return false
	}
	if q := s.Replica.m.Queues[s.queue.ID]; q != nil {
		last, held := q.Tags(s.id)
		j.tag = last
		for _, tag := range held {
			j.shown[shownLoan{tag: tag}] = tag
		}
	}
	for _, l := range slices.Concat(s.buffer[s.first:], s.incoming) {
		delete(j.shown, shownLoan{tag: l.Tag})
	}
	if s.leaving != 0 {
		maps.DeleteFunc(j.shown, func(l shownLoan, _ uint64) bool { return l.tag >= s.leaving })
	}
	j.base = len(j.shown)
	s.merged.Store(j)
	return true
}

// popMerged takes up to limit deliveries from both buffers, and appends them to dst. The caller holds s.mu.
func (s *Consumer) popMerged(j *merge, dst []backend.Delivery, limit int) []backend.Delivery {
	j.overlay.mu.Lock()
	defer j.overlay.mu.Unlock()
	for range limit {
		from := j.nextLocked(s)
		if from == nil || len(j.shown) >= j.prefetch {
			return dst
		}
		dst = from.popLocked(dst, 1)
		j.tag++
		j.shown[shownLoan{from != s, dst[len(dst)-1].Tag}] = j.tag
		if from == s {
			j.base++
		}
	}
	s.wake() // there may be more, for another goroutine
	return dst
}

// nextLocked returns the consumer whose buffer has the next delivery, or nil if both are empty. The caller holds the locks of both.
func (j *merge) nextLocked(s *Consumer) *Consumer {
	o := j.overlay
	switch own, beside := s.first < len(s.buffer), o.first < len(o.buffer); {
	case beside && (!own || o.buffer[o.first].Before(&s.buffer[s.first])):
		return o
	case own:
		return s
	}
	return nil
}

// of returns the consumer that has a delivery: s, or the one that serves it in the overlay. The consumer of a Get is never merged, and
// may itself be in an overlay.
func (s *Consumer) of(overlay bool) *Consumer {
	if j := s.merged.Load(); overlay && j != nil {
		return j.overlay
	}
	return s
}

// origin returns the consumer of a delivery that was popped, and its Delivery.Tag.
func (s *Consumer) origin(j *merge, l *backend.Delivery) (*Consumer, uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	from := s.of(l.Overlay)
	if tag, ok := j.shown[shownLoan{l.Overlay, l.Tag}]; ok {
		return from, tag
	}
	j.tag++ // it was taken back meanwhile
	return from, j.tag
}

// putBackMerged returns transient deliveries to the buffer of the overlay, and removes all of rest from shown.
// It returns the deliveries of the queue itself. The caller holds s.mu.
func (s *Consumer) putBackMerged(j *merge, rest []backend.Delivery) (own []backend.Delivery) {
	var beside []backend.Delivery
	for _, l := range rest {
		j.drop(shownLoan{l.Overlay, l.Tag})
		if l.Overlay {
			beside = append(beside, l)
		} else {
			own = append(own, l)
		}
	}
	j.overlay.putBack(beside)
	return own
}

// returned records that a delivery is over: it was settled or taken back.
func (s *Consumer) returned(tag uint64) {
	o, transient := s.owner()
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
func (s *Consumer) returnedUpTo(tag uint64) {
	o, transient := s.owner()
	j := o.merged.Load()
	if j == nil {
		return
	}
	o.mu.Lock()
	for l := range j.shown {
		if l.overlay == transient && l.tag <= tag {
			j.drop(l)
		}
	}
	o.mu.Unlock()
	o.wake()
}

// owner returns the subscription that the user has: s itself or, if transient is true, the one that s is a part of.
func (s *Consumer) owner() (o *Consumer, transient bool) {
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
	if !l.overlay {
		j.base--
	}
}

// upToMerged splits an AckUpTo between the two consumers. The caller holds s.mu.
func (s *Consumer) upToMerged(j *merge, tag uint64) (own uint64, beside *acking) {
	beside = &acking{sub: j.overlay}
	for l, t := range j.shown {
		switch {
		case t > tag:
		case l.overlay:
			beside.tag = max(beside.tag, l.tag)
		default:
			own = max(own, l.tag)
		}
	}
	if beside.tag == 0 {
		return own, nil
	}
	j.overlay.mu.Lock()
	j.overlay.ackedTo = max(j.overlay.ackedTo, beside.tag)
	j.overlay.marked.Store(true)
	j.overlay.mu.Unlock()
	return own, beside
}

// balance stops the consumer in the overlay while durable messages fill the prefetch, so that its messages go to
// other consumers, and starts it again later. It is called before and after deliveries are taken, without the lock of a
// shard.
func (s *Consumer) balance(j *merge) {
	if s.credit != 0 {
		return // the pool sets both prefetches
	}
	j.order.Lock()
	defer j.order.Unlock()
	s.mu.Lock()
	if s.ended != nil { // overlay is detached, or will be, and an attach would bring it back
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
	// An error, here and below, means that the overlay is being closed.
	_ = j.overlay.Replica.Post(machine.Attach{Queue: s.queue.ID, Consumer: j.overlay.id, Prefetch: prefetch}.AppendTo)
	if shut {
		j.overlay.GiveBack()
	}
}

// rebalance is balance if s has an overlay.
func (s *Consumer) rebalance() {
	if j := s.merged.Load(); j != nil {
		s.balance(j)
	}
}

// pauseMerged stops the consumer in the overlay for good.
func (s *Consumer) pauseMerged() {
	j := s.merged.Load()
	if j == nil {
		return
	}
	s.mu.Lock()
	j.paused = true
	s.mu.Unlock()
	s.balance(j)
	j.overlay.shut()
}

// FollowBase copies the settings of a queue, and whether it is paused, to its overlay s.
func (s *Replica) FollowBase(id machine.QueueID) {
	s.syncing.Lock()
	defer s.syncing.Unlock()
	var def machine.QueueDef
	paused := false
	if !s.Base.inQueue(id, func(q *machine.Queue) { def, paused = OverlaySettings(q.Def), q.Paused() }) {
		return // the queue was deleted, and its transient part will be closed
	}
	s.mu.Lock()
	own := s.m.Queues[id]
	sameDef, samePause, revision := own.Def.Settings.Equal(def.Settings), own.Paused() == paused, own.Revision+1
	s.mu.Unlock()
	// An error means that the transient part has been closed.
	if !sameDef {
		_ = s.Post(func(dst []byte, at machine.Instant) []byte { return machine.AppendQueueUpdate(dst, at, def, revision) })
	}
	if !samePause {
		_ = s.Post(func(dst []byte, at machine.Instant) []byte { return machine.AppendPause(dst, at, id, paused) })
	}
}

// OverlaySettings returns the settings for the transient part. Features that need all messages of the queue are off.
func OverlaySettings(d machine.QueueDef) machine.QueueDef {
	d.MaxMessages, d.MaxBytes, d.Overflow, d.Expires = 0, 0, 0, 0
	d.Dedup, d.Inbox, d.Status = machine.Dedup{}, machine.InboxMemory{}, machine.StatusMemory{}
	d.Fairness, d.Rate = machine.Fairness{}, machine.Rate{}
	return machine.QueueDef{ID: d.ID, Settings: d.Settings.WithDefaults()}
}
