package pool

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/jobs/collect"
)

// Work is one session of a call of Broker.Work or its variants: from subscribing until its consumers are closed.
type Work struct {
	*Workers
	Assignment
	ctx    context.Context // the caller's, shielded so that it runs no user code
	values context.Context // the caller's without its cancellation, for the handlers
	signal backend.Signal  // shared by all subscriptions
	pool   *pool           // nil unless Pooled
	turns  *turns          // nil if Pooled, or with a single subscription and without WaitForQueue

	followers []*follower // one per queue with WaitForQueue

	collector *collect.Collector // gathers the calls of Kind.HandleMany
	step      *collect.Step      // nil except in a WorkOne of package boursetest; see CollectIn

	slots       *slots // shared with the earlier and later sessions
	freeAtStart int    // the slots that no leftover had when this Work subscribed

	intake     context.Context // ends when no more deliveries are to be taken
	stopIntake context.CancelFunc
	handsOver  atomic.Bool // intake has ended because the bucket goes to another broker
	testClock  testClockState

	lateFailures lateFailures

	canceled  chan struct{}  // closed by cancelHandlers
	closing   chan struct{}  // closed under mu when the consumers are about to be closed
	spawned   sync.WaitGroup // the goroutines of spawn
	releasing sync.Mutex     // orders the proposals of releaseInterrupted
	warnNil   sync.Once      // logs only once that a handler returned a nil pointer as its error

	mu          invariant.Mutex // guards below
	subs        []*subscription // one per queue or shard; replaced as a whole, and only with WaitForQueue
	running     []*handlerContext
	stoppedJobs []*Unacked    // whose handlers have returned because the Work stops
	cause       error         // why the handlers were canceled; nil before
	lost        error         // why the first consumer ended by itself
	lostIn      *subscription // that consumer
	interrupted bool          // a handler was running at that moment
	handled     bool          // WorkOne has got its message
}

// returnTimeout is how long a Work waits for handlers to return after it has canceled their contexts.
const returnTimeout = time.Second

// run runs the handlers, and then stops in stages: it ends intake, waits for Grace, cancels the handlers, waits for returnTimeout, and
// closes the consumers. The leftovers of earlier sessions are left to finish.
func (w *Work) run() error {
	defer w.testClock.unregister()
	defer w.stopIntake()

	var handlers sync.WaitGroup
	var start func()
	start = func() {
		// The goroutine ends with intake or a consumer, once its handler has returned. One that calls runtime.Goexit is replaced, and
		// passes its slot on.
		handlers.Go(func() {
			returned := false
			defer func() {
				if w.once {
					w.stopIntake()
				} else if !returned {
					start()
					return
				}
				w.slots.release()
			}()
			w.loop()
			returned = true
		})
	}
	w.collector.AddHandlers(w.freeAtStart)
	for range w.freeAtStart {
		w.slots.take(nil)
		start()
	}
	if w.freeAtStart < w.Concurrency {
		w.Log.Warn("handlers of a lost session ignore their cancelled contexts, and count against Concurrency until they return",
			"queue", w.Queues[0].Name, "handlers", w.Concurrency-w.freeAtStart)
		handlers.Go(func() { w.replaceLeftovers(start) }) // ends with intake
	}
	if w.pool != nil {
		handlers.Go(w.pool.dispatch) // ends with intake
	}
	for _, f := range w.followers {
		w.spawn(f.run) // ends with intake
	}
	done := make(chan struct{})
	go func() { // ends with the handlers
		handlers.Wait()
		close(done)
	}()
	select {
	case <-w.intake.Done():
	case <-w.Draining:
	case <-w.canceled:
	}
	if w.askedToStop() {
		w.slots.beginGrace(w.Clock.Own())
	}
	w.stopIntake()
	for _, sub := range w.subscriptions() {
		sub.stop()
	}
	w.collector.Stop()
	stopGrace := w.Clock.AfterFunc(w.Grace, func() { w.cancelHandlers(errtext.Errorf("the grace period of %v is over", w.Grace)) })
	defer stopGrace()
	w.testClock.graceSet.Store(true)
	select {
	case <-done:
	case <-w.canceled:
	}
	last := make(chan struct{})
	stopLast := w.Clock.AfterFunc(returnTimeout, func() { close(last) })
	defer stopLast()
	w.testClock.returnTimeoutSet.Store(true)
	stuck := false
	select {
	case <-done:
	case <-last:
		stuck = true
	}
	closed := w.Disk.UnlessBlocked(w.unsubscribe)
	w.mu.Lock()
	cause, lost, lostIn, interrupted := w.cause, w.lost, w.lostIn, w.interrupted
	w.mu.Unlock()
	if lost == nil {
		lost = w.Open()
	}
	switch {
	case stuck:
		w.slots.cause = cause
		return errors.Join(w.stillRunning(), closed)
	case lost == nil || !interrupted && w.ctx.Err() != nil:
		return closed
	case lostIn != nil:
		return errtext.Errorf("work on %.255q: %w", lostIn.name, lost)
	}
	return w.Describe(lost)
}

// cancelHandlers cancels the context of every running handler, and lets no other handler start.
func (w *Work) cancelHandlers(cause error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cause != nil {
		return
	}
	w.cause = cause
	close(w.canceled)
	for _, h := range w.running {
		h.end(cause)
	}
}

// begin registers a running handler, unless the handlers were canceled. end unregisters it.
func (w *Work) begin(h *handlerContext) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cause == nil {
		h.index = len(w.running)
		w.running = append(w.running, h)
	}
	return w.cause == nil
}

func (w *Work) end(h *handlerContext, r *result) (canceled bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.isExcused(w.cause != nil) {
		w.stoppedJobs = append(w.stoppedJobs, h.unacked)
	}
	last := len(w.running) - 1
	w.running[h.index] = w.running[last]
	w.running[h.index].index = h.index
	w.running[last] = nil
	w.running = w.running[:last]
	return w.cause != nil
}

// loop handles one delivery after another, until intake or a consumer ends.
func (w *Work) loop() {
	var sub *subscription
	ended := w.ctx.Done()
	on := w.slots.watchdog.enter()
	defer w.slots.watchdog.leave(on)
	j := &on.job // filled in place, because it is too large to be passed in registers
	for {
		*j = Job{} // an idle handler must not keep its last message in memory
		if chans.IsClosed(ended) {
			w.stopIntake() // cancellation reaches a derived context later, and no job may start in between
		}
		var err error
		switch {
		case w.pool != nil:
			sub, err = w.pool.next(j)
		case w.turns != nil:
			sub, err = w.turns.next(w.intake, sub, j)
		case w.once:
			sub = w.subs[0]
			err = sub.takeOnlyJob(j)
		default:
			sub = w.subs[0]
			err = sub.next(w.intake, j)
		}
		switch {
		case err == nil && j.Unacked == nil:
			return // WorkOne has found nothing, or the pool is closed
		case err == nil:
			w.handle(on, sub)
		case w.intake.Err() != nil:
			return
		case errors.Is(err, backend.ErrUnreadable):
			// The backend has settled this delivery, and the consumer continues.
			w.Log.Error("a message cannot be read", "queue", sub.name, "err", err)
		case w.survives(sub, cmp.Or(sub.Consumer.Err(), err)):
			w.leave(sub.share) // at once, or this handler would get the same error until the follower has done it
		case sub.Consumer.Err() == nil:
			return // the consumer was stopped, and intake is about to end
		default:
			sub.Ended(err)
			return
		}
	}
}

// awaitStopped stops sub and waits until its queue knows. It returns false if the handlers are canceled first.
func (w *Work) awaitStopped(sub *subscription) bool {
	stopped := sub.stop()
	select {
	case <-stopped:
		return true
	case <-w.canceled:
		return chans.IsClosed(stopped)
	}
}

// subscriptions returns the present subscriptions. The result is never modified.
func (w *Work) subscriptions() []*subscription {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.subs
}

// subscribe attaches all subscriptions, or none. With WaitForQueue it leaves the missing queues to their followers.
func (w *Work) subscribe(ctx context.Context) error {
	all, subs := make([][]string, len(w.Queues)), 0
	for i := 0; i < len(w.Queues) && !w.WaitForQueue; i++ {
		var err error
		// Report a missing queue before any other one has delivered messages.
		all[i], err = w.Source.Resolve(ctx, w.Queues[i].Name)
		if err != nil {
			return errtext.Errorf("work on %.255q: %w", w.Queues[i].Name, err)
		}
		subs += len(all[i])
	}
	w.freeAtStart = w.Concurrency - w.slots.inUse()
	if w.Pooled {
		w.pool = newPool(w, subs)
	}
	var order shares
	for i, q := range w.Queues {
		var s *share
		var err error
		if w.WaitForQueue {
			f := &follower{w: w, queue: q}
			w.followers = append(w.followers, f)
			s, err = f.attachIfDeclared(ctx)
			f.share.Store(s)
		} else {
			s, err = w.attach(ctx, q, all[i])
		}
		if err == nil {
			order = append(order, s)
			w.subs = append(w.subs, s.subs...)
		} else if !errors.Is(err, errMissing) {
			_ = w.unsubscribe() // the first error says more
			return err
		}
	}
	for _, f := range w.followers {
		if f.share.Load() == nil {
			w.awaited.Add(f.queue.Name) // here, so that Health knows when StartWork returns; follower.run removes it
		}
	}
	order.begin()
	if w.pool != nil {
		w.pool.open(order)
	} else if subs != 1 {
		w.turns = newTurns(w, order)
	}
	return nil
}

// attach attaches a subscription to each of names, which are q or its shards, or else none. If a queue with more shards has replaced q
// since Resolve, the error is ErrQueueGone.
func (w *Work) attach(ctx context.Context, q Weighted, names []string) (*share, error) {
	s := &share{stride: unitStride / int64(q.Weight)}
	if w.WaitForQueue {
		s.gone = make(chan struct{})
	}
	for _, name := range names {
		sub, err := w.newSubscription(ctx, q.Name, name, s)
		if err == nil {
			s.subs = append(s.subs, sub)
		}
		if isSharded(err) || err == nil && name != q.Name && sub.Info.Queue.Shards > len(names) {
			err = errtext.Errorf("work on %.255q: %w", q.Name, engine.ErrQueueGone)
		}
		if err != nil {
			_ = closeAll(s.subs) // the first error says more
			return nil, err
		}
	}
	return s, nil
}

// isSharded reports whether Attach has refused a name because the queue has shards.
func isSharded(err error) bool {
	invalid, ok := errors.AsType[*engine.InvalidError](err)
	return ok && invalid.Field == "Queue.Shards"
}

// unsubscribe closes the consumers. It first waits for the goroutines of spawn, because a change of prefetch is an attach command, which
// after the detach would bring the consumer back.
func (w *Work) unsubscribe() error {
	w.mu.Lock()
	close(w.closing)
	w.mu.Unlock()
	w.turns.close()
	w.pool.close()
	w.spawned.Wait()
	w.releaseInterrupted()
	return closeAll(w.subscriptions())
}

func closeAll(subs []*subscription) error {
	errs := make([]error, len(subs))
	var closing sync.WaitGroup
	for i, sub := range subs { // concurrently, since each waits for a commit
		closing.Go(func() {
			<-sub.stop()
			errs[i] = sub.Consumer.Close()
			sub.extender.close()
			sub.returnTimer.close()
		})
	}
	closing.Wait()
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if len(errs) == 1 {
		return errs[0]
	}
	return errors.Join(errs...)
}

// spawn runs f on a goroutine, unless the Work is closing. f may wait only for the log or for closing, since unsubscribe waits for f.
func (w *Work) spawn(f func()) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if chans.IsClosed(w.closing) {
		return false
	}
	w.spawned.Go(f)
	return true
}

// sleep waits for d, and returns false if the Work begins to close first.
func (w *Work) sleep(d time.Duration) bool {
	passed := make(chan struct{})
	defer w.Clock.AfterFunc(d, func() { close(passed) })()
	select {
	case <-passed:
		return true
	case <-w.closing:
		return false
	}
}
