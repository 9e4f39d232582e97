package embedded

import (
	"context"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// In a single process, concurrent calls of Publish are batched automatically. With a thousand callers, most time goes to cache misses on
// each caller's stack and on the channel that it waits for. So a caller only validates and routes its message, and puts it into a slot of a
// batch. The log's writer appends the whole batch just before it writes, and one broadcast wakes all its callers. Each message is still a
// separate command.
//
// A batch handles only one outcome: the message is stored. With any other outcome the message is detached from the batch and becomes an
// ordinary publication. Its caller then continues as if it had published alone.

const (
	minPendingForBatch  = 32       // with fewer unconfirmed publishes, callers publish alone
	maxBatchedBodyBytes = 16 << 10 // a body of this size or more is not batched: copying it costs far more than batching saves
	batchSlots          = 64       // one for each bit of a uint64
	maxStripes          = 16       // batches that can be open at the same time
	pendingPerStripe    = 128      // unconfirmed publishes for each stripe in use, so that batches still fill up
)

// autoBatcher has the open batches. Under high load each CPU uses its own stripe, because the lock and the slots of a single stripe would
// bounce between the CPU caches.
type autoBatcher struct {
	log        *localengine.Log // nil if batching is off; fixed by start, like minPending and perStripe
	minPending int64            // minPendingForBatch; tests set it lower
	perStripe  int64            // pendingPerStripe; tests set it lower
	slots      sync.Pool        // of *[batchSlots]batchSlot, cleared
	cpuNumbers sync.Pool        // of *uint32, which select a stripe; a sync.Pool gives each CPU its own number back
	lastNumber atomic.Uint32    // the last of these numbers
	active     atomic.Uint32    // the number of stripes in use, see adapt; 0 means at most the first
	stripes    [maxStripes]stripe
}

// stripe has at most one open batch.
type stripe struct {
	_    [64]byte   // keeps the stripes on different cache lines
	mu   sync.Mutex // guards open, and its fields n and watched and its free slots; leaf lock
	open *autoBatch // has a free slot and is not flushed yet; nil if there is none
}

// unlockOnly is a stripe as the Locker of autoBatch.woken. Lock does nothing, because a woken caller does not need the lock again.
type unlockOnly stripe

func (s *unlockOnly) Lock()   {}
func (s *unlockOnly) Unlock() { s.mu.Unlock() }

// batchSlot is one message of a batch.
type batchSlot struct {
	message   model.Message
	body      *model.Compressed // compressed by the caller, and released by flush; nil if message.Body is stored
	ctx       context.Context   // the caller's; a batch never calls it
	id        model.MessageID   // this and the following fields are as in publication
	targets   []model.QueueID
	few       [2]model.QueueID
	abandoned bool
}

// autoBatch has up to batchSlots messages that go into one write of the log. It is the logapi.Proposal of each of them.
//
// A slot counts against the in-flight limit until the batch ends or the slot is detached. That includes a slot whose caller has given up.
// Otherwise batches would pile up without bound while the disk hangs.
type autoBatch struct {
	broker  *Broker
	stripe  *stripe
	began   model.Instant   // when the first slot was taken; reading the clock for each would cost 8% of the throughput
	n       int             // slots that are taken
	watched <-chan struct{} // Done of a context that one caller watches for all who share it; may be nil
	ended   chan struct{}   // closed by end
	woken   sync.Cond       // broadcast by end, and when the watched context ends

	// The log's writer owns these during flush, and the commit goroutine afterwards.
	at       model.Instant // when it was flushed, which is the time of its commands
	toEncode uint64        // a bit for each slot that AppendTo has yet to encode
	appended uint64        // a bit for each slot that is in the log and has no answer yet
	stored   uint64        // a bit for each slot that is stored

	mu       invariant.Mutex // guards the fields below, and the taken slots; taken before the locks of the log
	slots    *[batchSlots]batchSlot
	flushed  bool
	detached *[batchSlots]*syncPublish // the slots that have become publications; nil if none has
	refused  uint64                    // a bit for each detached slot that the log refused; its caller submits it
	finished atomic.Bool               // the batch has ended: slots is nil, and no field changes any more
}

// start enables batching for the local engine with the system clock. A custom clock is user code, and must not run on the log's writer.
func (ab *autoBatcher) start(b *Broker) {
	if b.Mode.Alone() && b.Clock.IsSystem() {
		ab.log = b.Replicas.First.Log.Local()
		ab.minPending = minPendingForBatch
		ab.perStripe = pendingPerStripe
	}
}

// canBatch reports whether m should try to join a batch.
func (ab *autoBatcher) canBatch(b *Broker, m *model.Message) bool {
	return ab.log != nil && len(m.Body) < maxBatchedBodyBytes && !m.Transient && m.Delay == 0 && m.DeliverAt.IsZero() && m.Retry == nil &&
		m.MoreKeys == nil &&
		(ab.active.Load() > 0 || b.Gate.InFlight().Count() >= ab.minPending) // active is cheaper to read: it seldom changes
}

// localStripe returns the stripe for the caller's CPU.
func (ab *autoBatcher) localStripe() *stripe {
	active := ab.active.Load()
	if active <= 1 {
		return &ab.stripes[0]
	}
	number, ok := ab.cpuNumbers.Get().(*uint32)
	if !ok {
		number = new(uint32)
		*number = ab.lastNumber.Add(1)
	}
	ab.cpuNumbers.Put(number)
	return &ab.stripes[*number%active]
}

// slotRef is what a caller knows about its slot.
type slotRef struct {
	batch *autoBatch // nil if the caller has no slot
	slot  int
	id    model.MessageID // as in publication
	done  <-chan struct{} // of its context
	wait  waitMode
}

// waitMode says how a caller waits for its batch.
type waitMode uint8

const (
	waitOnCond   waitMode = iota // waits for autoBatch.woken
	waitOnSelect                 // waits for the end of the batch or of its context
	waitAndWatch                 // like waitOnSelect, and wakes the others when their shared context ends
)

// joinBatch puts m into a batch. If the result has waitOnCond, the stripe's lock is still held, and the caller must wait for
// autoBatch.woken at once.
//
// A result without a batch means that the caller must publish m alone. That applies to every message that is invalid, is unroutable, goes
// to a transient queue, is a copy of a step, or must wait at a limit.
func (b *Broker) joinBatch(ctx context.Context, m *model.Message) (t slotRef) {
	if b.checkMessage(m) != nil || identity.IsStep(m) || ctx.Err() != nil {
		return t
	}
	if m.ID == "" {
		t.id = backend.NewMessageID()
	}
	var targets []model.QueueID
	if known := b.routeCache.slot(m.RoutingKey).Load(); m.Exchange == "" && known.is(b.Routes.Load(), m.RoutingKey) {
		if known.durable {
			targets = []model.QueueID{known.queue} // on the stack, unlike the result of route
		}
	} else {
		targets = b.durableTargets(m, t.id)
	}
	if len(targets) == 0 || b.checkUnique(m, targets) != nil {
		b.batcher.adapt(b) // newAutoBatch also adapts, but may not be called for a long time
		return t
	}
	t.done = ctx.Done()
	if b.Gate.TooManyBlocked() || !b.Gate.TryAcquire(int64(len(m.Body)), false) {
		return t
	}

	body := b.Compress(m.Body)
	st := b.batcher.localStripe()
	st.mu.Lock()
	if st.open == nil {
		st.open = b.newAutoBatch(st)
	}
	batch := st.open
	t.batch = batch
	t.slot = batch.n
	s := &batch.slots[t.slot]
	s.message = *m
	s.body = body
	s.ctx = ctx
	s.id = t.id
	s.targets = append(s.few[:0], targets...)
	batch.n++
	if batch.n == batchSlots {
		st.open = nil
	}
	switch {
	case t.done != nil && batch.watched == nil:
		batch.watched = t.done
		t.wait = waitAndWatch
	case t.slot == 0 || t.done != nil && t.done != batch.watched:
		t.wait = waitOnSelect
	default:
		return t
	}
	st.mu.Unlock()
	if t.slot == 0 && !b.batcher.log.BeforeWrite(batch.flush) {
		batch.flush(refuseAll)
	}
	return t
}

// durableTargets routes m. It returns nil unless all its queues are in the log on disk.
func (b *Broker) durableTargets(m *model.Message, generatedID model.MessageID) []model.QueueID {
	targets, err := b.route(m, generatedID, nil)
	if err != nil || slices.ContainsFunc(targets, func(id model.QueueID) bool { return b.Replicas.Of(id) != b.Replicas.First }) {
		return nil
	}
	return targets
}

// adapt sets the number of stripes in use according to the load.
func (ab *autoBatcher) adapt(b *Broker) {
	if active := uint32(min(b.Gate.InFlight().Count()/ab.perStripe, maxStripes)); active != ab.active.Load() {
		ab.active.Store(active)
	}
}

func (b *Broker) newAutoBatch(st *stripe) *autoBatch {
	b.batcher.adapt(b)
	slots, ok := b.batcher.slots.Get().(*[batchSlots]batchSlot)
	if !ok {
		slots = new([batchSlots]batchSlot)
	}
	batch := &autoBatch{broker: b, stripe: st, began: b.Now(), slots: slots, ended: make(chan struct{})}
	batch.woken.L = (*unlockOnly)(st)
	return batch
}

func refuseAll(logapi.Proposal, int) int { return 0 }

// allStored reports whether the batch has ended, and no slot was detached from it.
func (batch *autoBatch) allStored() bool { return batch.finished.Load() && batch.detached == nil }

// await waits for the end of the batch or of the caller's context, and returns the result of Publish.
func (t slotRef) await(ctx context.Context, m *model.Message) error {
	batch := t.batch
	select {
	case <-batch.ended:
	case <-t.done:
		if t.wait == waitAndWatch {
			batch.stripe.mu.Lock()
			batch.watched = nil // otherwise a caller with the same context could go to sleep after the broadcast
			batch.stripe.mu.Unlock()
			batch.woken.Broadcast()
		}
	}
	if batch.allStored() {
		return nil
	}
	return batch.outcome(ctx, m, t.slot)
}

// outcome returns the result of Publish for slot i, after the batch or ctx has ended.
func (batch *autoBatch) outcome(ctx context.Context, m *model.Message, i int) error {
	var w *syncPublish
	batch.mu.Lock()
	finished, flushed, refused := batch.finished.Load(), batch.flushed, batch.refused&(1<<i) != 0
	if batch.detached != nil {
		w = batch.detached[i]
	}
	if w == nil && !finished {
		batch.slots[i].abandoned = true // body and headers belong to the caller again
	}
	batch.mu.Unlock()
	switch {
	case w != nil:
		if refused {
			if err := batch.broker.Guard.Shield(ctx).Err(); err != nil {
				w.pub.finish(err)
			} else {
				w.pub.submit()
			}
		}
		return w.result(ctx, m)
	case finished:
		return nil
	case flushed:
		return unknownOutcome(ctx, m)
	}
	batch.broker.Meters.Failed.Add(1)
	return backend.PublishError(m, ctx.Err())
}

// flush closes the batch and proposes its messages. It runs on the log's writer, so no answer arrives before it returns. If the log does
// not take a message at once, that message and the following ones are detached. Their callers can wait for the log, or get its error.
func (batch *autoBatch) flush(propose localengine.ProposeMany) {
	batch.stripe.mu.Lock()
	if batch.stripe.open == batch {
		batch.stripe.open = nil
	}
	batch.stripe.mu.Unlock()

	batch.mu.Lock()
	batch.at = batch.broker.Now()
	batch.flushed = true
	var wanted uint64
	for i := range batch.n {
		if !batch.slots[i].abandoned {
			wanted |= 1 << i
		}
	}
	batch.toEncode = wanted
	batch.refused = wanted
	for range propose(batch, bits.OnesCount64(wanted)) {
		batch.refused &= batch.refused - 1
	}
	for i := range batch.n {
		payload.Release(batch.slots[i].body)
	}
	batch.appended = wanted &^ batch.refused
	for left := batch.refused; left != 0; left &= left - 1 {
		batch.detachLocked(bits.TrailingZeros64(left))
	}
	batch.mu.Unlock()
	if batch.appended == 0 {
		batch.end()
	}
}

func (batch *autoBatch) AppendTo(dst []byte) []byte {
	s := &batch.slots[bits.TrailingZeros64(batch.toEncode)]
	batch.toEncode &= batch.toEncode - 1
	dst = model.AppendHeader(dst, model.CmdEnqueue, batch.at)
	dst = model.AppendTargets(dst, s.targets)
	return model.AppendCompressed(dst, &s.message, s.body, s.id, nil)
}

func (batch *autoBatch) Durable() bool { return true }

// Early implements localengine.Early.
func (batch *autoBatch) Early() bool { return true }

// Patience implements storage.Impatient. The writer must not wait for room in the log, because only the writer frees it.
func (batch *autoBatch) Patience() context.Context { return chans.Ended }

// Done is called once for each appended slot, in the order of the slots.
func (batch *autoBatch) Done(a logapi.Answer, err error) {
	i := bits.TrailingZeros64(batch.appended)
	batch.appended &^= 1 << i
	if err == nil && a.Code == machine.AnswerOK {
		batch.stored |= 1 << i
	} else {
		batch.mu.Lock()
		w := batch.detachLocked(i)
		batch.mu.Unlock()
		w.pub.Done(a, err)
	}
	if batch.appended == 0 {
		batch.end()
	}
}

// detachLocked converts slot i to a publication, which takes over its share of the in-flight limit.
func (batch *autoBatch) detachLocked(i int) *syncPublish {
	s, w := &batch.slots[i], batch.broker.newSyncPublish(&batch.slots[i].message)
	p := &w.pub
	p.ctx = s.ctx
	p.id = s.id
	p.at = batch.at
	p.began = batch.began
	p.targets = append(p.few[:0], s.targets...)
	p.abandoned.Store(s.abandoned)
	if batch.detached == nil {
		batch.detached = new([batchSlots]*syncPublish)
	}
	batch.detached[i] = w
	return w
}

// end does for the slots that were not detached what publication.finish does, and wakes the callers.
func (batch *autoBatch) end() {
	b, slots := batch.broker, batch.slots
	stored := uint64(bits.OnesCount64(batch.stored))
	number := b.published.Add(stored) - stored
	var released admit.Load
	for i := range batch.n {
		if batch.detached == nil || batch.detached[i] == nil {
			released += admit.LoadOf(int64(len(slots[i].message.Body)))
		}
		if batch.stored&(1<<i) != 0 {
			number++
			b.timeConfirm(number, batch.began)
		}
	}
	b.Gate.ReleaseAll(released)

	batch.mu.Lock()
	batch.slots = nil
	batch.finished.Store(true)
	batch.mu.Unlock()
	batch.woken.Broadcast()
	close(batch.ended)
	clear(slots[:batch.n])
	b.batcher.slots.Put(slots)
}

// Wakes implements localengine.Waker.
func (batch *autoBatch) Wakes() bool { return true }
