package bourse

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
)

// Handler processes one delivery. Its result settles the delivery: nil acks it, an error nacks it, Reject(err) rejects
// it, and RetryAfter(err, pause) nacks it with that pause. These count as an error, too: a panic, a panic in a method
// of the returned error, and runtime.Goexit, which testing.T.FailNow calls. A handler may also settle the delivery
// itself; its result is then ignored.
//
// ctx ends in these cases:
//
//   - With context.DeadlineExceeded at the deadline of the delivery, which Delivery.Extend and WorkOptions.AutoExtend
//     move, or after Message.Timeout or WorkOptions.Timeout.
//   - With context.Canceled when a Work stops and its Grace is over.
//   - With context.Canceled as soon as the subscription is lost, and the delivery with it, for example because the
//     broker was closed or the queue deleted. context.Cause has the reason. An error of the handler is then not
//     counted as a failure of the message.
//   - With context.Canceled and the cause ErrAborted when Broker.Abort removes the message.
//
// ctx.Deadline returns the end as it is at the time of the call; with AutoExtend, that of Timeout. Call Extend before
// you derive a context with a later end: context.WithTimeout sets no timer of its own for a time after ctx.Deadline, so
// such a context ends only when ctx does.
type Handler func(ctx context.Context, d *Delivery) error

// WorkOptions are the options of a Work.
//
// Without a Prefetch a queue delivers only to a free handler. So Rate, TTL, Pause, priorities and all other rules of the
// queue apply to a message until its handler starts, and if the process dies only the running jobs count a failure. A
// message that arrives when no handler is free after all is requeued at once: that counts in Delivery.Deliveries, and is
// no failure. Until the log has that requeue the message is unacked, so a Purge in that moment spares it, and a crash counts
// a failure for it.
//
// With a Prefetch higher than Concurrency a handler need not wait for its next message, which takes some 50 µs. That
// matters if handlers are about as fast. The price: prefetched messages are unacked, so those rules no longer apply to
// them, and if the process dies each has failed once. They are requeued without a failure when the Work stops, or when
// they have waited for two thirds of Queue.AckDeadline. So a slow job costs the messages behind it no retry.
type WorkOptions struct {
	Concurrency int // handlers that run at the same time; default 1, at most MaxPrefetch
	Prefetch    int // unacked messages of each queue or shard, from Concurrency to MaxPrefetch; default: see above
	Priority    int // as SubscribeOptions.Priority
	// Timeout is how long a handler may run before its ctx ends. Default: until the deadline of the delivery. A
	// Message.Timeout overrides it. The handler has at least a third of Queue.AckDeadline after either timeout to clean
	// up and return: if the deadline is too early for that, Work moves it to one AckDeadline after the timeout.
	Timeout time.Duration
	// Grace is how long handlers may go on when the Work stops. Then their ctx ends, and they have one more second.
	// Default 10 s.
	Grace time.Duration
	// AutoExtend extends the deadlines of all messages that the Work holds, while they wait for a handler and while the
	// handler runs. Each time that a third of Queue.AckDeadline has passed they get a full AckDeadline again.
	//
	// So the deadline only limits how long the messages of a lost process are blocked, and may be short. How long a
	// handler may run is set by Timeout, which is then 24 hours by default and at most MaxAckDeadline. After that the
	// ctx of the handler ends and its delivery is no longer extended, so a handler that ignores its ctx loses the
	// message within one deadline.
	AutoExtend bool
	// Middleware wraps the handler. Chain makes it from functions such as Logging, Timeout and Metrics.
	Middleware *MiddlewareChain
}

const defaultGrace = 10 * time.Second

func (o WorkOptions) withDefaults() (WorkOptions, error) {
	switch {
	case o.Concurrency < 0 || o.Concurrency > MaxPrefetch:
		return o, engine.Invalid("WorkOptions.Concurrency", "%d, must be 0 to %d", o.Concurrency, MaxPrefetch)
	case o.Prefetch < 0 || o.Prefetch > MaxPrefetch:
		return o, engine.Invalid("WorkOptions.Prefetch", "%d, must be 0 to %d", o.Prefetch, MaxPrefetch)
	case o.Priority < -MaxConsumerPriority || o.Priority > MaxConsumerPriority:
		return o, engine.Invalid("WorkOptions.Priority", "%d, must be %d to %d", o.Priority, -MaxConsumerPriority, MaxConsumerPriority)
	case o.Timeout < 0:
		return o, engine.Invalid("WorkOptions.Timeout", "%v is negative", o.Timeout)
	case o.Grace < 0:
		return o, engine.Invalid("WorkOptions.Grace", "%v is negative", o.Grace)
	case o.AutoExtend && o.Timeout > MaxAckDeadline:
		return o, engine.Invalid("WorkOptions.Timeout", "%v, must be at most %v with AutoExtend", o.Timeout, MaxAckDeadline)
	}
	if o.Concurrency == 0 {
		o.Concurrency = 1
	}
	if o.Timeout == 0 && o.AutoExtend {
		o.Timeout = defaultRuntime
	}
	if o.Prefetch == 0 {
		o.Prefetch = o.Concurrency
	}
	if o.Prefetch < o.Concurrency {
		return o, engine.Invalid("WorkOptions.Prefetch", "%d, must be at least Concurrency, %d", o.Prefetch, o.Concurrency)
	}
	if o.Grace == 0 {
		o.Grace = defaultGrace
	}
	return o, nil
}

type rejection struct{ error }

func (r rejection) Unwrap() error { return r.error }

// Reject wraps a handler's error so that the message is dead at once, with the error as the reason in its history.
func Reject(err error) error {
	if err == nil {
		err = errors.New("rejected")
	}
	return rejection{err}
}

type retryAfter struct {
	error
	pause time.Duration
}

func (r retryAfter) Unwrap() error { return r.error }

// RetryAfter wraps a handler's error so that the message fails and is ready again after pause, whatever Queue.Retry
// says. A pause outside of 0 to MaxDelay is changed to the nearest limit.
func RetryAfter(err error, pause time.Duration) error {
	if err == nil {
		err = errors.New("retry")
	}
	return retryAfter{err, min(max(pause, 0), MaxDelay)}
}

// Work runs h on the deliveries of queue until ctx ends or the broker shuts down. It then stops in these steps:
//
//  1. It takes no more deliveries, and releases those that no handler has begun.
//  2. It waits for running handlers, up to opts.Grace, and then ends their ctx.
//  3. It waits one more second for them, and releases what is still unsettled.
//
// Released messages have not failed. If the subscription ends by itself, with the broker, the queue or the log, the ctx
// of running handlers ends at once, and Work waits for them for at most one second.
//
// A handler may also stop as soon as the ctx of Work ends, and return the error of that ctx. From then on
// context.Canceled, that error, or one that wraps either of them is no failure. Reject and RetryAfter count all the
// same.
//
// Work returns nil when every handler has returned, and also if ctx had ended before the call. Errors: ErrNotFound;
// ErrTooMany; an *InvalidError; ErrClosed if the broker was closed before the call or during it; ErrQueueGone;
// ErrStorage; ErrNotLeader; or an error that handlers still run, because they ignored the end of their ctx. The results
// of those handlers have no effect.
//
// In a cluster a Work begins again by itself if this node was out of touch with the others, which ends its deliveries.
//
// StartWork returns the errors that come before the first delivery early. WorkQueues serves several queues.
func (b *Broker) Work(ctx context.Context, queue string, h Handler, opts WorkOptions) error {
	w, err := b.startWork(ctx, []weighted{{queue, 1}}, h, opts)
	return b.work(ctx, w, err)
}

// work runs w. Where all nodes of a cluster take calls it begins again after this node has lost its session.
func (b *Broker) work(ctx context.Context, w *work, err error) error {
	for w != nil {
		if err = w.run(); !errors.Is(err, errCutOff) && !(b.members.shared.Load() && errors.Is(err, ErrNotLeader)) {
			return err
		}
		for before := w; ; { // again if the session is lost while it subscribes
			w, err = b.beginWork(ctx, before.assignment)
			if err != nil && b.isDrained() {
				return b.open() // nil in a Shutdown, which a node without the others ends like this
			}
			degraded := errors.Is(err, ErrDiskFull) // the node comes back when it has space
			if !errors.Is(err, errCutOff) && !errors.Is(err, ErrUnknownOutcome) && !degraded || before.ctx.Err() != nil {
				break
			}
			if degraded {
				backoff, end := b.members.patience(instant(memberPause))
				<-backoff.Done()
				end()
			}
		}
	}
	return err
}

// untilDrained returns a context that also ends when the broker begins to shut down. In a cluster a call may wait for
// the other nodes, and Shutdown waits for the Work that makes it. end must be called.
func (b *Broker) untilDrained(ctx context.Context) (_ context.Context, end context.CancelFunc) {
	if b.members.node == nil {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() { // ends with ctx
		select {
		case <-b.draining:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// Worker is a Work in the background, started by StartWork.
type Worker struct {
	done chan struct{}
	err  error // written before done is closed
}

// StartWork runs Work in the background. It returns as soon as the queue delivers to it, or with the error that
// prevents that, such as ErrNotFound or ErrTooMany. The Work stops when ctx ends or the broker shuts down. The Worker
// tells when it has stopped, and its error.
func (b *Broker) StartWork(ctx context.Context, queue string, h Handler, opts WorkOptions) (*Worker, error) {
	return b.startWorker(ctx, []weighted{{queue, 1}}, h, opts)
}

func (b *Broker) startWorker(ctx context.Context, queues []weighted, h Handler, opts WorkOptions) (*Worker, error) {
	w, err := b.startWork(ctx, queues, h, opts)
	if err != nil {
		return nil, err
	}
	worker := &Worker{done: make(chan struct{})}
	go func() { // ends as a Work does; Shutdown waits for it, and so do callers of Wait
		defer close(worker.done)
		worker.err = b.work(ctx, w, nil)
	}()
	return worker, nil
}

// Done returns a channel that is closed when the Work has stopped.
func (w *Worker) Done() <-chan struct{} { return w.done }

// Err returns the result of the Work once Done is closed, and nil before.
func (w *Worker) Err() error {
	select {
	case <-w.done:
		return w.err
	default:
		return nil
	}
}

// Wait waits for Done and returns Err. If ctx ends first it returns an error that matches ctx.Err(), and the Work goes
// on.
func (w *Worker) Wait(ctx context.Context) error {
	if _, known := await(ctx, w.done); !known {
		return errorf("wait for a worker: %w", ctx.Err())
	}
	return w.err
}

// assignment is what a Work was asked to do.
type assignment struct {
	queues []weighted // by name
	h      Handler
	opts   WorkOptions // with defaults
	once   bool        // WorkOne
	pooled bool        // the default prefetch, and not WorkOne
}

// assign checks the arguments of a Work.
func (b *Broker) assign(queues []weighted, h Handler, opts WorkOptions) (a assignment, err error) {
	a = assignment{queues: queues, h: h, pooled: opts.Prefetch == 0}
	if a.opts, err = opts.withDefaults(); err == nil {
		err = checkWeights(queues)
	}
	if err == nil && h == nil {
		err = engine.Invalid("Handler", "is nil")
	}
	if err == nil {
		a.h, err = b.wrap(opts.Middleware, queues[0].name, h)
	}
	if err != nil {
		return a, a.describe(err)
	}
	return a, nil
}

func (a *assignment) describe(err error) error {
	return errorf("work on %s: %w", quoted(a.queues), err)
}

// startWork checks the arguments and subscribes. It returns nil without an error if ctx has ended.
func (b *Broker) startWork(ctx context.Context, queues []weighted, h Handler, opts WorkOptions) (*work, error) {
	a, err := b.assign(queues, h, opts)
	if err != nil {
		return nil, err
	}
	return b.beginWork(ctx, a)
}

// beginWork subscribes. It returns nil without an error if ctx has ended.
func (b *Broker) beginWork(ctx context.Context, a assignment) (*work, error) {
	safe := b.shield(ctx)
	if safe.Err() != nil {
		return nil, nil
	}
	if !b.workStarts() {
		return nil, a.describe(ErrClosed)
	}
	w := &work{b: b, assignment: a, ctx: safe, from: context.WithoutCancel(ctx), told: make(chan struct{}), over: make(chan struct{})}
	w.intake, w.stopIntake = context.WithCancel(safe)
	subscribing, end := b.untilDrained(safe)
	err := w.subscribe(subscribing)
	end()
	if err != nil && b.isDrained() {
		err = a.describe(ErrClosed)
	}
	if err != nil {
		w.stopIntake()
		b.workEnds()
		if ended := safe.Err(); ended != nil && errors.Is(err, ended) {
			return nil, nil
		}
		return nil, err
	}
	b.clock.watch(w)
	return w, nil
}

// work is one call of Work.
type work struct {
	b *Broker
	assignment
	ctx   context.Context // of the caller, shielded
	from  context.Context // handlers get its values
	lanes []*lane         // one for each subscription
	pool  *pool           // nil unless pooled
	turns *turns          // nil if pooled, or if there is one lane

	intake     context.Context // ends when no more deliveries are to be taken
	stopIntake context.CancelFunc
	stopping   atomic.Bool // the timer of the grace is set

	told   chan struct{}  // closed when the handlers are told to stop
	over   chan struct{}  // closed under mu when the subscriptions are about to be closed
	beside sync.WaitGroup // the goroutines of spawn
	hollow sync.Once      // to log only once that a handler returned a nil pointer as its error

	mu      invariant.Mutex // guards below; taken under Subscription.mu, before timeLimit.mu
	running []*timeLimit
	why     error // why the handlers were told to stop; nil before
	lost    error // with which a subscription ended by itself
	lostIn  *lane // that of lost
	cut     bool  // a handler was running at that moment
	handled bool  // WorkOne has got its message
}

// returnTime is how long a Work waits for handlers to return after it has ended their ctx.
const returnTime = time.Second

func (w *work) run() error {
	defer w.b.workEnds()
	defer w.b.clock.unwatch(w)
	intake, stopIntake := w.intake, w.stopIntake
	defer stopIntake()

	for _, l := range w.lanes {
		l.sub.onAbort(w.abort)
	}
	var handlers sync.WaitGroup
	var start func()
	start = func() {
		// Each goroutine ends when intake or the subscription does and its handler has returned. run waits for them,
		// but no longer than the grace and returnTime. If a handler ends its goroutine a new one takes its place.
		handlers.Go(func() {
			returned := false
			defer func() {
				if w.once {
					stopIntake()
				} else if !returned {
					start()
				}
			}()
			w.loop(intake)
			returned = true
		})
	}
	for range w.opts.Concurrency {
		start()
	}
	if w.pool != nil {
		handlers.Go(func() { w.pool.dispatch(intake) }) // ends with intake
	}
	done := make(chan struct{})
	go func() { // ends with the handlers
		handlers.Wait()
		close(done)
	}()
	for _, l := range w.lanes {
		l.sub.onEnd(l.lose)
	}
	select {
	case <-intake.Done():
	case <-w.b.draining:
	case <-w.told:
	}
	stopIntake()
	for _, l := range w.lanes {
		l.sub.stop()
	}
	stopGrace := w.b.clock.AfterFunc(w.opts.Grace, func() { w.stop(errorf("the grace of %v is over", w.opts.Grace)) })
	defer stopGrace()
	w.stopping.Store(true)
	select {
	case <-done:
	case <-w.told:
	}
	last := make(chan struct{})
	stopLast := w.b.clock.AfterFunc(returnTime, func() { close(last) })
	defer stopLast()
	deaf := false
	select {
	case <-done:
	case <-last:
		deaf = true
	}
	closed := w.unsubscribe()
	w.mu.Lock()
	why, lost, lostIn, cut := w.why, w.lost, w.lostIn, w.cut
	w.mu.Unlock()
	if lost == nil {
		lost = w.b.open()
	}
	switch {
	case deaf:
		return errors.Join(w.describe(errorf("handlers still run: %w", why)), closed)
	case lost == nil || !cut && w.ctx.Err() != nil:
		return closed
	case lostIn != nil:
		return errorf("work on %.255q: %w", lostIn.name, lost)
	}
	return w.describe(lost)
}

// caughtUp reports whether the Work has reacted to all that has happened, so that a TestClock may move on.
func (w *work) caughtUp() bool {
	if w.pool != nil && w.pool.step() {
		return false
	}
	return w.stopping.Load() || w.intake.Err() == nil && !w.b.isDrained()
}

// lose is called when the subscription has ended by itself. Its deliveries are lost, or will be now.
func (l *lane) lose(err error) {
	w := l.w
	w.mu.Lock()
	if w.lost == nil {
		w.lost, w.lostIn, w.cut = err, l, len(w.running) > 0
	}
	w.mu.Unlock()
	w.stop(err)
}

// stop ends the ctx of every handler.
func (w *work) stop(why error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.why != nil {
		return
	}
	w.why = why
	close(w.told)
	for _, limit := range w.running {
		limit.end(why)
	}
}

// begin records that a handler runs, and returns false if the handlers were told to stop. end is its counterpart, and
// returns true if they were.
func (w *work) begin(limit *timeLimit) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.why == nil {
		limit.place = len(w.running)
		w.running = append(w.running, limit)
	}
	return w.why == nil
}

func (w *work) end(limit *timeLimit) (told bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	last := len(w.running) - 1
	w.running[limit.place] = w.running[last]
	w.running[limit.place].place = limit.place
	w.running[last] = nil
	w.running = w.running[:last]
	return w.why != nil
}

// loop processes deliveries one after the other, until intake or a subscription ends.
func (w *work) loop(intake context.Context) {
	var l *lane
	for {
		var d *Delivery
		var err error
		switch {
		case w.pool != nil:
			l, d, err = w.pool.next(intake)
		case w.turns != nil:
			l, d, err = w.turns.next(intake, l)
		case w.once:
			l = w.lanes[0]
			d, err = l.only()
		default:
			l = w.lanes[0]
			d, err = l.sub.Next(intake)
		}
		switch {
		case err == nil && d == nil:
			return // WorkOne has found nothing, or the pool is closed
		case err == nil:
			w.handle(l, d)
		case intake.Err() != nil:
			return
		case errors.Is(err, errUnreadable):
			// The broker has settled this delivery, and the others go on.
			w.b.log.Error("a message cannot be read", "queue", l.name, "err", err)
		case l.sub.Err() == nil:
			return // the subscription has been stopped, and intake is about to end
		default:
			l.lose(err)
			return
		}
	}
}

// job is how the log identifies a delivery. It is a copy, because the handler may change the delivery.
type job struct {
	queue, id string
	attempt   int // failures before this attempt, plus one
}

// result is what the outcome of a handler means for its delivery. It has plain values only, so that using it calls no
// code of the user.
type result struct {
	verdict machine.Verdict // VerdictAck, VerdictNack, VerdictReject or VerdictRelease
	pause   time.Duration   // of VerdictNack; negative: that of Queue.Retry
	note    string          // the text of the error
	stopped bool            // the handler stopped because its Work did
}

func (w *work) handle(l *lane, d *Delivery) {
	timeout := cmp.Or(d.Timeout, w.opts.Timeout)
	limit := newTimeLimit(w.from, w.b.clock, timeout, w.opts.AutoExtend)
	if limit.loan = &d.loan; !w.begin(limit) {
		d.loan.settleRemoved()
		return // it returns to the queue with the subscription
	}
	if d.loan.takenBack().removed() { // before begin, so w.abort may not have found it
		w.end(limit)
		w.free(d)
		d.loan.settleRemoved()
		return
	}
	d.loan.limit = limit
	limit.move(d.ends()) // the deadline counts from when the message was sent, and it may have waited for this handler
	if w.turns != nil {
		l.renew(d)
	}
	if timeout > 0 && !w.opts.AutoExtend {
		l.extender.outlast(d, limit)
	}
	extended := l.extender.begin(limit, d)
	j := job{d.Queue, d.ID, d.Failures + 1}
	r := result{verdict: machine.VerdictNack, pause: -1, note: "the handler called runtime.Goexit"}
	defer func() {
		l.extender.end(extended)
		limit.end(nil)
		told := w.end(limit)
		w.free(d)
		w.settle(l, d, &j, &r, told)
	}()
	w.timedCall(l.times, limit, d, &j, &r)
}

// free tells the pool that the handler of d can take another job.
func (w *work) free(d *Delivery) {
	if w.pool != nil {
		w.pool.finished(d.loan.sub.credit, &d.loan)
	}
}

// isTold reports whether the handlers were told to stop.
func (w *work) isTold() bool {
	select {
	case <-w.told:
		return true
	default:
		return false
	}
}

// stopped reports whether err, which r was classified by, says that the handler stopped because its Work did.
func (w *work) stopped(r *result, err error) bool {
	if r.verdict != machine.VerdictNack || r.pause >= 0 {
		return false
	}
	select {
	case <-w.ctx.Done():
		return errors.Is(err, context.Canceled) || errors.Is(err, w.ctx.Err()) || errors.Is(err, context.Cause(w.ctx))
	case <-w.b.draining:
		return errors.Is(err, context.Canceled)
	default:
		return false
	}
}

// classify changes r, which is a nack, to what the error of a handler asks for.
func (r *result) classify(err error) {
	var reject rejection
	var retry retryAfter
	switch {
	case errors.As(err, &reject):
		r.verdict, r.pause = machine.VerdictReject, 0
	case errors.As(err, &retry):
		r.pause = retry.pause
	case errors.Is(err, ErrUnknownKind): // Mux has released it already, unless that failed
		r.verdict, r.pause = machine.VerdictRelease, mostUnknownPause
	}
}

// paused waits until the queue sends this Work nothing more. It returns false if the handlers are told to stop before
// that.
func (w *work) paused(l *lane) bool {
	paused := l.sub.stop()
	select {
	case <-paused:
		return true
	default:
	}
	select {
	case <-paused:
		return true
	case <-w.told:
		return false
	}
}

// settle settles a delivery with the result of its handler. If the handler stopped because its Work did, its error is
// no failure of the message. The message is then released as soon as the queue would not send it to this Work again, or
// returns with the subscription.
func (w *work) settle(l *lane, d *Delivery, j *job, r *result, told bool) {
	if r.verdict != machine.VerdictAck && (told || r.stopped) {
		w.b.log.Debug("a handler stopped", "queue", j.queue, "id", j.id, "attempt", j.attempt, "err", r.note)
		if told || !w.paused(l) {
			d.loan.settleRemoved()
			return
		}
		*r = result{verdict: machine.VerdictRelease}
	}
	err := d.loan.settle(r.verdict, r.pause, r.note, nil)
	switch {
	case err == nil && (r.verdict == machine.VerdictNack || r.verdict == machine.VerdictReject):
		w.b.log.Debug("a handler failed", "queue", j.queue, "id", j.id, "attempt", j.attempt, "err", r.note)
	case err != nil && !errors.Is(err, ErrUnknownDelivery):
		// ErrUnknownDelivery means that the handler has settled the delivery itself. ErrStaleDelivery and ErrClosed
		// mean that the delivery is over: the message is elsewhere by now, and this result does not count.
		if r.verdict == machine.VerdictAck && errors.Is(err, ErrStaleDelivery) && !d.loan.takenBack().removed() {
			w.b.log.Warn("a handler was done after the deadline of its message, which others have got", "queue", j.queue, "id", j.id,
				"attempt", j.attempt, "cure", "WorkOptions.AutoExtend, or a longer Queue.AckDeadline")
			return
		}
		w.b.log.Debug("a result came too late", "queue", j.queue, "id", j.id, "attempt", j.attempt, "err", err)
	}
}
