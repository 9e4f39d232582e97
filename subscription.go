package bourse

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/storage"
)

// SubscribeOptions are the options of a consumer.
type SubscribeOptions struct {
	// Prefetch limits the unacked deliveries of the subscription, including those that Next has not returned yet.
	// Default 256, at most MaxPrefetch. With a higher value a fast consumer waits less for its next message, and other
	// consumers get fewer.
	Prefetch int
	// Priority is the priority of this consumer: while a subscription with a higher one has room in its prefetch, those
	// with lower ones get nothing. From -MaxConsumerPriority to MaxConsumerPriority; default 0.
	Priority int
	// AutoAck acks each delivery when Next returns it. If the consumer then fails or crashes the message is lost. This
	// is not strictly at-most-once: the ack is in the log with the next commit, and after a crash before that the
	// message is redelivered, with one more failure.
	AutoAck bool
}

// defaultPrefetch is enough for a fast consumer, and leaves part of a backlog to the others.
const defaultPrefetch = 256

// Subscription is a consumer of one queue. Its methods may be called concurrently.
//
// Messages are sent to the subscription before Next asks for them, up to the prefetch. If Next has not taken them when
// two thirds of Queue.AckDeadline have passed, they all return to their places in the queue, without a failure. They go
// to another consumer that has room, or to this one again, which then gets fewer at a time until it has taken them all.
// So only a delivery that Next has returned can miss its deadline. Delivery.Deliveries counts messages that went back,
// and Delivery.Failures does not.
type Subscription struct {
	b     *Broker // fixed after Subscribe, as all above once
	shard *shard  // of its queue
	queue machine.QueueDef
	id    machine.ConsumerID
	auto  bool
	// prefetch and priority are those of the consumer; 0 and 0 behind Get.
	prefetch, priority int32

	acks     acks     // acks that are on their way into the log
	verdicts verdicts // all verdicts that are, those on transient messages too

	outer  *Subscription // set if this is the part of outer for the transient messages of the queue; else nil
	lane   *lane         // set if this belongs to a Work, before its first delivery is taken; else nil
	credit *credit       // set if that Work has a pool, which then changes the prefetch of the consumer; else nil
	once   sync.Once     // of Close
	err    error         // of that Close; written by once

	handed  atomic.Uint64         // highest tag that Next has returned
	region  atomic.Uint64         // where in the log the last message was that was read
	epoch   atomic.Uint64         // see Active; set once, before the first delivery
	merging invariant.Mutex       // held by mergeWith
	merged  atomic.Pointer[merge] // nil: the queue has no transient part
	halted  atomic.Bool           // by pause
	aside   atomic.Bool           // by lane.standAside, for a while
	drained atomic.Bool           // by Drain
	marked  atomic.Bool           // set with ackedTo, stale and ended; until then no delivery is known to be over
	cut     atomic.Bool           // its prefetch was reduced, see regain

	unknownUntil atomic.Int64 // an instant: messages of unknown kinds come back until then, see unknownPause

	mu      invariant.Mutex // guards below; taken under shard.mu, never around a proposal
	buffer  []lent          // deliveries that Next has not taken, by tag: buffer[first:]
	first   int
	ackedTo uint64                // highest tag that AckUpTo has settled
	stale   map[uint64]withdrawal // tags that were taken back after they had left buffer; nil until there is one
	leaving uint64                // deliveries from this tag on are being returned, and are not buffered; 0: none are
	ended   error                 // why nothing comes any more; after Close ErrClosed
	why     error                 // the first value of ended
	done    chan struct{}         // closed when ended is set
	stopped chan struct{}         // closed when the queue sends nothing more; nil: stop was not called
	lose    func(error)           // see onEnd; nil: not set
	abort   abortFunc             // see onAbort; nil: not set
	signal  chan struct{}         // capacity 1: something has changed; sent by wake, received by Next

	_        [64]byte // keeps the fields of Next on another cache line
	incoming []lent   // guarded by shard.mu: sent in this Apply and not in buffer yet; while not empty, s is in shard.touched
	alarm    instant  // guarded by shard.mu: its time in shard.alarms; never: it is not there
	lastTag  uint64   // guarded by shard.mu: of the last delivery that was sent
}

// lent is a delivery on its way to the consumer. It has 64 bytes: a larger value is not copied in registers, which
// costs about 50 ns for each message.
type lent struct {
	tag        uint64
	ref        Ref
	deadline   instant
	recall     instant // when it returns to the queue unless Next has taken it; never: it was taken, and put back
	arrived    instant
	slot       machine.SlotID
	size       uint32
	deliveries uint32
	failures   uint32
	part       uint8
	level      uint8
	transient  bool // it is in the transient part of the queue
}

func (l lent) compareTag(tag uint64) int { return cmp.Compare(l.tag, tag) }

// lentBy makes a lent of an effect, with its times on the broker's clock. ahead is by how much the machine's clock is
// ahead of that.
func lentBy(e *machine.Effect, ahead instant) lent {
	return lent{
		tag: e.Tag, ref: e.Ref, deadline: e.At - ahead, arrived: e.Arrived - ahead, slot: e.Slot, size: e.Size,
		deliveries: e.Deliveries, failures: e.Failures, part: e.Part, level: e.Level,
	}
}

// Subscribe attaches a consumer to queue, until the Subscription is closed. Ready messages are delivered at once, up to
// the prefetch. Errors: ErrNotFound, ErrLocked, ErrTooMany (a queue can have 1,000 consumers), an *InvalidError,
// ErrClosed, ErrStorage, ErrNotLeader or ctx.Err(). Of a queue with Shards it takes one shard, see ShardName.
func (b *Broker) Subscribe(ctx context.Context, queue string, opts SubscribeOptions) (*Subscription, error) {
	return b.subscribe(ctx, queue, opts, make(chan struct{}, 1), nil)
}

// subscribe is Subscribe with this Subscription.signal, which the subscriptions of one Work share. p may be nil.
func (b *Broker) subscribe(ctx context.Context, queue string, opts SubscribeOptions, signal chan struct{}, p *pool) (*Subscription, error) {
	if opts.Prefetch < 0 || opts.Prefetch > MaxPrefetch {
		return nil, errorf("subscribe to %.255q: %w", queue,
			&InvalidError{Field: "SubscribeOptions.Prefetch", Reason: fmt.Sprintf("%d, must be 0 to %d", opts.Prefetch, MaxPrefetch)})
	}
	if opts.Priority < -MaxConsumerPriority || opts.Priority > MaxConsumerPriority {
		return nil, errorf("subscribe to %.255q: %w", queue, engine.Invalid("SubscribeOptions.Priority",
			"%d, must be %d to %d", opts.Priority, -MaxConsumerPriority, MaxConsumerPriority))
	}
	if opts.Prefetch == 0 {
		opts.Prefetch = defaultPrefetch
	}
	ctx = b.shield(ctx) // a panic in ctx would leave a consumer behind that nothing knows of
	def, shard, err := b.find(ctx, queue, 0)
	var s *Subscription
	for again := err == nil; again; again = errors.Is(err, ErrNotFound) && b.replaced(ctx, &def, &shard) {
		s, err = b.attach(ctx, def, shard, int32(opts.Prefetch), int32(opts.Priority), signal, p)
	}
	if err != nil {
		return nil, errorf("subscribe to %.255q: %w", queue, err)
	}
	s.auto = opts.AutoAck
	if transient := b.placement.transientPart(s.queue.ID); transient != nil {
		s.mergeWith(transient)
	}
	return s, nil
}

// attachment is the durability of attaching and detaching a consumer. With a single active consumer these commands are
// durable. They are then admitted on a full disk too, as they are otherwise, because a consumer is what frees space.
func attachment(d *machine.QueueDef) durability {
	if d.SingleActiveConsumer {
		return freeing
	}
	return lazily
}

// attach registers a subscription here and then in the log, in this order because deliveries may come before the
// answer.
func (b *Broker) attach(
	ctx context.Context, def machine.QueueDef, shard *shard, prefetch, priority int32, signal chan struct{}, p *pool,
) (*Subscription, error) {
	if err := b.members.unlessDegraded(ctx, shard.serves); errors.Is(err, ErrQueueGone) {
		return nil, ErrNotFound
	} else if err != nil {
		return nil, err
	}
	id := shard.newConsumer()
	if id == 0 {
		return nil, errCutOff
	}
	s := &Subscription{
		b: b, shard: shard, queue: def, id: id, signal: signal,
		done: make(chan struct{}), prefetch: prefetch, priority: priority, alarm: machine.Never, verdicts: newVerdicts(),
	}
	s.credit = p.newCredit(s)
	shard.register(s)
	shard.pace(b.now())
	answer, err := shard.call(ctx, attachment(&def), func(dst []byte, at instant) []byte {
		return machine.Attach{Queue: def.ID, Consumer: s.id, Prefetch: s.firstPrefetch(), Priority: priority}.AppendTo(dst, at)
	})
	if err == nil {
		switch answer.Code {
		case machine.AnswerOK:
			shard.finish(ctx, def.ID)
			if b.members.lifetime(s.id).Err() != nil { // the session ended meanwhile
				shard.unregister(s)
				return nil, errCutOff
			}
			return s, nil
		case machine.AnswerGone:
			err = ErrNotFound
		case machine.AnswerTooMany:
			err = errorf("%w consumers, limit %d", ErrTooMany, machine.MaxConsumers)
		default:
			err = ErrClosed
		}
	}
	if errors.Is(err, ErrUnknownOutcome) && !shard.gone.Load() {
		// It may be attached, now or later. Detach it whenever that is.
		go func() { _ = s.Close() }()
		return nil, err
	}
	shard.unregister(s)
	if err = shard.orGone(err); errors.Is(err, ErrQueueGone) || shard.gone.Load() {
		err = ErrNotFound
	}
	return nil, err
}

// push moves what the shard has sent to the buffer of Next. The shard calls it under its lock, once for several
// commands, and wakes the subscription afterwards.
func (s *Subscription) push() {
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

// keepOnly drops the deliveries in the buffer whose tags are not in held, since they were taken back.
func (s *Subscription) keepOnly(held map[uint64]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.buffer = slices.DeleteFunc(s.buffer[s.first:], func(l lent) bool { return !held[l.tag] })
	s.first = 0
	s.credit.doubt()
	for tag := range held {
		if tag >= s.leaving {
			return
		}
	}
	s.leaving = 0 // these deliveries are back in the queue
}

// withdraw records that a delivery was taken back.
func (s *Subscription) withdraw(tag uint64) {
	if !s.withdrawn(tag) {
		s.returned(tag)
		s.credit.doubt()
	}
}

// withdrawn removes a delivery that was taken back, and reports whether Next had not taken it.
func (s *Subscription) withdrawn(tag uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i, found := slices.BinarySearchFunc(s.buffer[s.first:], tag, lent.compareTag); found {
		s.buffer = slices.Delete(s.buffer, s.first+i, s.first+i+1)
		return true
	}
	s.marked.Store(true)
	if s.stale == nil {
		s.stale = make(map[uint64]withdrawal)
	}
	s.stale[tag] = byDeadline
	return false
}

func (s *Subscription) wake() {
	select {
	case s.signal <- struct{}{}:
	default:
	}
}

// passOn wakes another waiting goroutine if there is something to wake it for. A goroutine that leaves because its ctx
// ended may have received the signal just before:
//
//  1. A and B wait.
//  2. A message comes, and A receives the signal.
//  3. A sees that its ctx has ended, and leaves.
//  4. B sleeps although the buffer is not empty.
func (s *Subscription) passOn() {
	s.mu.Lock()
	more := s.first < len(s.buffer) || s.ended != nil || s.stopped != nil || s.merged.Load() != nil
	s.mu.Unlock()
	if more {
		s.wake()
	}
}

// pop takes up to limit deliveries from the buffer, and appends them to dst.
func (s *Subscription) pop(dst []lent, limit int) ([]lent, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.ended != nil:
		s.wake() // for the next waiting goroutine
		return dst, s.ended
	case s.stopped != nil:
		s.wake()
		return dst, ErrClosed
	}
	if j := s.merged.Load(); j != nil {
		return s.popMerged(j, dst, limit), nil
	}
	n := min(limit, len(s.buffer)-s.first)
	dst = append(dst, s.buffer[s.first:s.first+n]...)
	s.first += n
	if s.first == len(s.buffer) {
		s.buffer, s.first = s.buffer[:0], 0
	} else {
		s.wake() // there is more, for another goroutine
	}
	return dst, nil
}

// buffered returns how many deliveries wait in the buffer of this consumer.
func (s *Subscription) buffered() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.buffer) - s.first
}

// popAll takes all deliveries from the buffer of this consumer alone, and appends them to dst.
func (s *Subscription) popAll(dst []lent) []lent {
	s.mu.Lock()
	defer s.mu.Unlock()
	dst = append(dst, s.buffer[s.first:]...)
	s.buffer, s.first = s.buffer[:0], 0
	return dst
}

// putBack returns deliveries to the buffer that were popped and not given to the caller. They need not come before all
// others there, because another goroutine may have done the same.
func (s *Subscription) putBack(rest []lent) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if j := s.merged.Load(); j != nil {
		rest = s.putBackMerged(j, rest)
	}
	rest = slices.DeleteFunc(rest, func(l lent) bool { return s.overLocked(l.tag) })
	if s.ended != nil || len(rest) == 0 {
		return
	}
	for i := range rest {
		rest[i].recall = machine.Never
	}
	s.buffer, s.first = slices.Concat(rest, s.buffer[s.first:]), 0
	slices.SortFunc(s.buffer, func(a, b lent) int { return a.compareTag(b.tag) })
	s.wake()
}

// handOver records that deliveries up to tag were returned to the caller.
func (s *Subscription) handOver(tag uint64) {
	for {
		before := s.handed.Load()
		if tag <= before || s.handed.CompareAndSwap(before, tag) {
			return
		}
	}
}

// overLocked reports whether a delivery that was popped is over: taken back, or acked by AckUpTo.
func (s *Subscription) overLocked(tag uint64) bool {
	_, stale := s.stale[tag]
	return stale || tag <= s.ackedTo
}

// wait takes between 1 and limit deliveries and appends them to dst. It blocks until there is one, or until ctx or the
// subscription ends.
func (s *Subscription) wait(ctx context.Context, dst []lent, limit int) ([]lent, error) {
	for {
		if err := ctx.Err(); err != nil {
			s.passOn()
			return dst, err
		}
		j := s.merged.Load()
		if j != nil {
			s.balance(j)
		}
		got, err := s.pop(dst, limit)
		if j != nil {
			s.balance(j)
		}
		if err != nil || len(got) > len(dst) {
			if s.cut.Load() || j != nil && j.part.cut.Load() {
				s.wake() // for the next waiting goroutine: if it finds nothing it asks for the full prefetch
			}
			return got, err
		}
		s.regain()
		if j != nil {
			j.part.regain()
		}
		select {
		case <-s.signal:
		case <-ctx.Done():
		}
	}
}

// Next returns the next delivery, and blocks until there is one.
//
// Errors: ctx.Err(); ErrClosed after Close or Drain; ErrQueueGone if the queue was deleted; ErrStorage if the message
// cannot be read. An unreadable message is reported once, and the next call continues with the following ones.
// ErrStorage describes what happens to the message.
func (s *Subscription) Next(ctx context.Context) (*Delivery, error) {
	for {
		var one [1]lent
		got, err := s.wait(ctx, one[:0], 1)
		if err != nil {
			return nil, s.describe("next", err)
		}
		in := borrowSpace()
		d, err := s.deliver(in, &got[0])
		in.giveBack()
		if err != nil {
			return nil, s.describe("next", err)
		}
		if d != nil {
			s.handOver(d.Tag)
			return d, nil
		}
	}
}

// NextBatch returns between 1 and limit deliveries, as many as are there, and blocks until there is one. It returns at
// most 4,096 at a time. Errors are those of Next. Deliveries may come together with an error; the messages after the
// failed one come with the next call.
func (s *Subscription) NextBatch(ctx context.Context, limit int) ([]*Delivery, error) {
	if limit < 1 {
		return nil, s.describe("next", &InvalidError{Field: "limit", Reason: fmt.Sprintf("%d, must be at least 1", limit)})
	}
	for {
		got, err := s.wait(ctx, make([]lent, 0, min(limit, 64)), min(limit, 4096))
		if err != nil {
			return nil, s.describe("next", err)
		}
		batch := make([]*Delivery, 0, len(got))
		in := borrowSpace()
		for i := range got {
			d, failed := s.deliver(in, &got[i])
			if failed != nil {
				err = s.describe("next", failed)
				s.putBack(got[i+1:])
				if s.halted.Load() { // otherwise pause finds them
					s.giveBack()
					if j := s.merged.Load(); j != nil {
						j.part.giveBack()
					}
				}
				break
			}
			if d != nil {
				batch = append(batch, d)
			}
		}
		in.giveBack()
		if n := len(batch); n > 0 {
			s.handOver(batch[n-1].Tag)
		}
		if len(batch) > 0 || err != nil {
			return batch, err
		}
	}
}

// All iterates over the deliveries. It ends without an error when the subscription is closed. Otherwise it ends with
// the error of Next, together with a nil delivery.
func (s *Subscription) All(ctx context.Context) iter.Seq2[*Delivery, error] {
	return func(yield func(*Delivery, error) bool) {
		for {
			d, err := s.Next(ctx)
			if errors.Is(err, ErrClosed) {
				return
			}
			if !yield(d, err) || err != nil {
				return
			}
		}
	}
}

// errUnreadable is an ErrStorage that concerns one message; the log continues to work.
var errUnreadable = errorf("%w: unreadable", ErrStorage)

// deliver reads the message of l into in. It returns nil without an error if the delivery has ended meanwhile.
func (s *Subscription) deliver(in *space, l *lent) (*Delivery, error) {
	if s.id.OfNode() && !s.b.members.holds(s.id, l.deadline) {
		return nil, nil
	}
	from, public := s, l.tag
	if j := s.merged.Load(); j != nil {
		from, public = s.origin(j, l)
	}
	d := in.delivery(l.size)
	d.Queue, d.Tag, d.Deliveries, d.Failures = s.queue.WholeName(), public, int(l.deliveries), int(l.failures)
	d.EnqueuedAt = s.b.clock.timeOf(l.arrived)
	d.loan.sub, d.loan.tag, d.loan.slot = from, l.tag, l.slot
	d.loan.deadline.Store(int64(l.deadline))
	in.close = from.beside(l.ref)
	if err := from.shard.read(in, l.ref, l.part, l.size, d); err != nil {
		from.mu.Lock()
		over, ended := from.overLocked(l.tag), from.ended
		from.mu.Unlock()
		switch {
		case ended != nil:
			return nil, ended
		case over:
			from.endHold(l.tag)
			return nil, nil
		}
		seq := from.seq(l)
		d.loan.unreadable(err)
		return nil, errorf("message %d: %w: %w", seq, errUnreadable, err)
	}
	if !d.DeliverAt.IsZero() && s.b.lookAtClock() != 0 { // if it followed from a Delay it is by the broker's time
		if now := s.b.clock.shown(); d.DeliverAt.After(now) {
			d.DeliverAt = now.Round(0)
		}
	}
	d.loan.id = d.ID
	if s.auto {
		switch err := d.loan.settle(machine.VerdictAck, 0, "", nil); {
		case errors.Is(err, ErrStaleDelivery):
			return nil, nil // it was taken back while it was read
		case errors.Is(err, ErrUnknownDelivery):
			return nil, ErrClosed
		case err != nil:
			return nil, err
		}
		d.loan.state.Store(loanAuto)
	}
	return d, nil
}

// seq is the number of the message in the queue; 0 if the delivery is over.
func (s *Subscription) seq(l *lent) uint64 {
	s.shard.mu.Lock()
	defer s.shard.mu.Unlock()
	if q := s.shard.m.Queues[s.queue.ID]; q != nil {
		return q.Lent(s.id, l.tag, l.slot)
	}
	return 0
}

// beside reports whether the message at ref is close to the one that was read before.
func (s *Subscription) beside(ref Ref) bool {
	const near = 1 << 18 // the size of the blocks of memory that the log gives away
	here := uint64(ref) / near
	before := s.region.Load()
	if before != here {
		s.region.Store(here)
	}
	return here-before <= 1
}

// unreadable settles a delivery whose message cannot be read. Otherwise it would count against the prefetch until its
// deadline, and a few of them would hold up the queue.
//
// If the record is damaged the message is rejected. The forwarder cannot read it either, so it stays in its queue,
// dying. Any other error may be temporary, and a queue that discards dead messages would drop one that no consumer has
// seen. So the message is then released, and redelivered when its deadline would have passed, without a failure. If the
// log is closed or has failed it accepts nothing, and the delivery ends with the session.
//
// An engine of several nodes reads the copy of this node, and does not tell whether another copy is intact. There the
// message stays unacked until its deadline.
func (l *settlement) unreadable(cause error) {
	b := l.sub.b
	switch l.sub.shard.log.(type) {
	case *localShard, *memoryLog:
	default:
		return
	}
	def, ok := b.topology.Load().QueueByID(l.sub.queue.ID)
	if !ok {
		return
	}
	left := time.Duration(instant(l.deadline.Load()) - b.now())
	v, pause := machine.VerdictRelease, min(max(left, 0), def.AckDeadline) // the clock may have been set back
	if errors.Is(cause, storage.ErrNoDescriptor) {
		pause = min(pause, time.Second) // it passes soon, and meanwhile it hits one message after another
	}
	var damage *storage.CorruptError
	if !def.DeadLetter.Discard && errors.As(cause, &damage) {
		v, pause = machine.VerdictReject, 0
	}
	// An error means that the log takes nothing any more.
	_ = l.propose(v, pause, "it cannot be read: "+cause.Error(), nil)
}

// AckUpTo acks all unsettled deliveries of this subscription with a tag up to and including tag. 0 means all that were
// returned so far. If no delivery with that tag was returned yet the error is ErrUnknownDelivery, and nothing is
// settled. More than 2,048 deliveries are acked in steps, and the call waits for all but the last.
func (s *Subscription) AckUpTo(tag uint64) error {
	s.verdicts.enter()
	defer s.verdicts.leave()
	s.mu.Lock()
	err, beside, long := s.ended, (*acking)(nil), false
	switch {
	case err != nil:
	case s.auto:
		err = ErrAutoAck
	case tag > s.handed.Load():
		err = ErrUnknownDelivery
	default:
		if tag == 0 {
			tag = s.handed.Load()
		}
		if j := s.merged.Load(); j != nil {
			tag, beside = s.upToMerged(j, tag)
		}
		long = tag > s.ackedTo+machine.AckStep
		s.ackedTo = max(s.ackedTo, tag)
		s.marked.Store(true)
	}
	s.mu.Unlock()
	if errors.Is(err, ErrClosed) {
		err = ErrUnknownDelivery
	}
	if err == nil && tag > 0 {
		err = (&acking{sub: s, tag: tag}).propose(long)
	}
	if err == nil && beside != nil {
		err = beside.propose(s.prefetch > machine.AckStep)
	}
	if err != nil {
		return s.describe(fmt.Sprintf("ack up to %d", tag), err)
	}
	return nil
}

// Active reports whether the queue delivers to this subscription now. Without Queue.SingleActiveConsumer that is always
// so until the subscription ends, and epoch is 0. With it, active is true from when this subscription is the active
// consumer, and epoch is the Delivery.Epoch of its deliveries.
//
// For the first subscription of a queue this is known when Subscribe returns, and for the next one when the Close of
// its predecessor returns.
func (s *Subscription) Active() (epoch uint64, active bool) {
	s.mu.Lock()
	ended := s.ended
	s.mu.Unlock()
	if ended != nil {
		return 0, false
	}
	epoch = s.epoch.Load()
	return epoch, epoch != 0 || !s.queue.SingleActiveConsumer
}

// acking is the proposal of an AckUpTo.
type acking struct {
	sub *Subscription
	tag uint64
}

// propose passes a to the log. If it may be long, steps come before it. One that fails leaves the rest to a.
func (a *acking) propose(long bool) error {
	s := a.sub
	for long && s.Err() == nil {
		s.shard.mu.Lock()
		step := machine.AckUpTo{Queue: s.queue.ID, Consumer: s.id, Tag: s.shard.m.StepUpTo(s.queue.ID, s.id, a.tag)}
		s.shard.mu.Unlock()
		if long = step.Tag < a.tag; long {
			_, err := s.shard.call(s.b.members.lifetime(s.id), passing, step.AppendTo)
			long = err == nil
		}
	}
	return s.shard.log.Propose(a)
}

// AppendTo implements Proposal.
func (a *acking) AppendTo(dst []byte) []byte {
	return machine.AckUpTo{Queue: a.sub.queue.ID, Consumer: a.sub.id, Tag: a.tag}.AppendTo(dst, a.sub.b.now())
}

// Durable implements Proposal.
func (a *acking) Durable() bool { return false }

// Frees implements storage.Freer.
func (a *acking) Frees() bool { return true }

// Done implements Proposal.
func (a *acking) Done(Answer, error) { a.sub.returnedUpTo(a.tag) }

func (s *Subscription) describe(op string, err error) error {
	return errorf("subscription to %.255q: %s: %w", s.queue.Name, op, err)
}
