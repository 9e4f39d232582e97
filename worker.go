package bourse

// This file has Work and its options. The pool that runs the handlers and settles their deliveries is internal/jobs/pool.

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/jobs/pool"
	"github.com/boursemq/bourse/internal/model"
)

// Handler processes one delivery, and its result settles the delivery: nil acks, an error nacks, Reject(err) dead-letters, and
// RetryAfter(err, delay) nacks with that backoff. A panic, even in a method of the returned error, counts as an error, as does
// runtime.Goexit (which testing.T.FailNow calls). If the handler settles the delivery itself, its result is ignored.
//
// ctx ends in these cases:
//
//   - With context.DeadlineExceeded after Message.Timeout or WorkOptions.Timeout, or at the ack deadline, which Delivery.Extend and
//     WorkOptions.AutoExtend move.
//   - With context.Canceled when the Work is stopping and its Grace has passed.
//   - With context.Canceled when the subscription is lost, for example because the broker was closed or the queue deleted. context.Cause
//     has the reason, and the handler's error then does not count as a failure.
//   - With context.Canceled and the cause ErrAborted after Broker.Abort.
//
// If the handler returns nil after its delivery has ended, and the job comes back to the same call of Work, it is acked without running
// again. A job that is dead or aborted by then stays so.
//
// A handler that still runs about ten seconds after ctx has ended is logged with its stack, and listed in Stats.JobProblems. Its Work does
// not start the job again until it returns. A redelivery waits up to a second for that, and is then requeued without a failure, for up to
// 30 s. The handler counts against the Concurrency of its Work meanwhile, but not against that of a later call. See also
// Health.HungHandlers.
//
// ctx.Deadline returns the current deadline, or with AutoExtend the end of Timeout. Call Extend before you derive a context with a later
// deadline: context.WithTimeout sets no timer beyond its parent's deadline, so that context would end only with ctx. If Options.Clock is
// in the past, ctx.Deadline is moved to the present, so that network calls work. Delivery.Deadline is always by that clock.
type Handler func(ctx context.Context, d *Delivery) error

// Reject wraps a handler's error so that the message is dead-lettered without further retries. The error becomes its Death.Note.
func Reject(err error) error {
	if err == nil {
		err = errors.New("rejected")
	}
	return pool.Rejection{Cause: err}
}

// RetryAfter wraps a handler's error so that the delivery fails with the backoff pause, clamped to [0, MaxDelay], instead of Queue.Retry.
func RetryAfter(err error, pause time.Duration) error {
	if err == nil {
		err = errors.New("retry")
	}
	return pool.RetryAfter{Cause: err, Pause: min(max(pause, 0), MaxDelay)}
}

// Work runs a pool of handlers on a queue until ctx ends or the broker shuts down. It then stops gracefully:
//
//  1. It takes no more deliveries, and requeues those that no handler has started.
//  2. It waits up to opts.Grace for running handlers, and then cancels their contexts.
//  3. It waits one more second, and requeues whatever is still unsettled.
//
// These requeues are not failures. A handler may also stop as soon as the ctx of Work ends: from then on, an error that matches
// context.Canceled or the error of that ctx is not a failure either, and after Grace no error is. Reject and RetryAfter hold in both
// cases, so a job that must not run again returns Reject when it is interrupted. NoRetry alone does not prevent that run. A Queue.History
// records a run that was cut short as an "interrupted" Attempt.
//
// A run whose timeout or ack deadline has passed before it is cut short has failed all the same, so a hung job uses up its retries.
//
// If the subscription ends with its broker, queue or log, Work cancels the running handlers immediately and waits at most one second for
// them. A cluster node that was cut off, or a client whose session has ended, loses its deliveries, and Work resubscribes automatically.
// Handlers that still run then count against opts.Concurrency until they return, and get opts.Grace when the Work stops.
//
// Options.Logger gets the first failure of each kind of job, then summaries, and then the recovery.
//
// Work returns nil once all handlers have returned, or if ctx had already ended. Errors: ErrNotFound, ErrTooMany, an *InvalidError,
// ErrClosed if the broker is closed before or during the call, ErrQueueGone, ErrStorage or ErrNotLeader. It also returns an error if
// handlers ignore their cancelled contexts and are still running; their results are discarded. Like Subscribe, it fails with ErrDiskFull
// if it starts on a cluster node whose disk is too full to keep up. A Work that already runs waits for space.
//
// Use StartWork to get startup errors early, and WorkQueues for several queues.
func (b *Broker) Work(ctx context.Context, queue string, h Handler, opts WorkOptions) error {
	return b.work(ctx, []pool.Weighted{{Name: queue, Weight: 1}}, h, opts)
}

// StartWork runs Work in the background, until ctx ends or the broker shuts down. It returns once it has subscribed, or with the error that
// prevented that, such as ErrNotFound or ErrTooMany. The Worker reports the final result. With opts.WaitForQueue it also
// returns if the queue is missing.
func (b *Broker) StartWork(ctx context.Context, queue string, h Handler, opts WorkOptions) (*Worker, error) {
	return b.startWorker(ctx, []pool.Weighted{{Name: queue, Weight: 1}}, h, opts)
}

// WorkQueues is Work for several queues that share one pool of opts.Concurrency handlers. Each queue has a weight of 1 to MaxQueueWeight.
//
//	err := b.WorkQueues(ctx, map[string]int{"urgent": 6, "normal": 3, "bulk": 1}, h, bourse.WorkOptions{Concurrency: 8})
//
// Queues with a backlog are served by weighted round-robin, evenly interleaved. An empty queue's share goes to the others, and is not made
// up later. Weights count messages, not handler time. For almost strict priority, use weights such as 1,000,000, 1,000 and 1.
//
// If a queue has reached its Rate when a handler becomes free, the handler goes to another queue. Give it a Burst of at least
// opts.Concurrency, or handlers that finish at the same moment skew the weights.
//
// An explicit opts.Prefetch applies per queue, so messages wait for a handler even if it equals Concurrency; see WorkOptions for the
// consequences. If their queue has not been served for one to two seconds and another consumer has room, they are requeued without a
// failure. A handler gets at least 90% of Queue.AckDeadline, however long its message waited.
//
// WorkQueues stops like Work. If one subscription ends by itself, all of them end, and the error names that queue. With
// opts.WaitForQueue a deleted queue ends only its own handlers.
func (b *Broker) WorkQueues(ctx context.Context, weights map[string]int, h Handler, opts WorkOptions) error {
	return b.work(ctx, byName(weights), h, opts)
}

// MaxQueueWeight is the highest weight of a queue in WorkQueues.
const MaxQueueWeight = 1_000_000

// StartWorkQueues runs WorkQueues in the background, like StartWork. It returns once it has subscribed to all queues.
func (b *Broker) StartWorkQueues(ctx context.Context, weights map[string]int, h Handler, opts WorkOptions) (*Worker, error) {
	return b.startWorker(ctx, byName(weights), h, opts)
}

// WorkOne runs h on the next message of a queue, and returns when the delivery is settled. It does not wait for a message, and ignores
// opts.Concurrency and any prefetch. It is meant for tests and tools, because each call subscribes and unsubscribes, which also deletes an
// AutoDelete queue that has no other consumer.
//
// WorkOne does not return the error of h. Errors: ErrEmpty if the queue delivers nothing now, ctx.Err() if ctx ends before there is a
// message, with ErrNoQuorum if that is why, and those of Work.
func (b *Broker) WorkOne(ctx context.Context, queue string, h Handler, opts WorkOptions) error {
	a, err := b.assign([]pool.Weighted{{Name: queue, Weight: 1}}, h, opts)
	if err != nil {
		return err
	}
	return backend.Explain(b.backend, queue, b.workers.RunOnce(ctx, a))
}

// WorkOptions configure the worker pool of Work.
//
// By default there is no prefetch: a queue delivers only to a free handler. Rate, TTL, Pause, priorities and all other rules then apply
// until the handler starts, and a crash counts a failure only for running jobs. An excess delivery, which finds no free handler after all,
// is requeued immediately and counts in Delivery.Deliveries, but not as a failure. Until that requeue is logged the message is unacked, so
// Purge skips it and a crash counts a failure for it. An excess delivery does not count against Rate.
//
// From a queue whose TTL is NoWait, an idle pool takes one job for each idle handler. If NoWait is the Message.TTL instead, the pool may
// take only one job of a batch from each queue, and the others expire.
//
// A Prefetch above Concurrency saves a round trip through the log for each message, which matters only for short jobs. Prefetched messages
// are unacked, so the queue's rules no longer apply to them, and a crash counts a failure for each. They are requeued without a failure
// when the Work stops or after two thirds of Queue.AckDeadline, so a slow job does not use up their retries.
//
// AutoPrefetch is for short jobs in a cluster or through package remote, where a handler otherwise waits for a round trip between two jobs.
// A prefetched job that finds no handler within four commits is requeued without a failure, so a long job keeps no other from an idle
// worker.
//
// The automatic prefetch starts at 0, about doubles with each commit, and starts again after such a requeue. For these rules a commit takes
// at most 250ms, and four commits at least 10ms. The weights of WorkQueues hold, and a handler gets at least 90% of Queue.AckDeadline.
// Further rules:
//
//   - Nothing is prefetched while jobs take more than two commits on average, or while a TestClock stands still.
//   - A consumer with a free handler gets the next job, even if a busy one has a higher Priority.
//   - A job on its last attempt waits for a free handler, and the jobs behind it wait too. So a crash dead-letters no prefetched job,
//     unless an Update has just lowered MaxRetries.
//   - Durable and transient jobs of one queue can overtake each other by up to the prefetch.
type WorkOptions struct {
	Concurrency int // number of concurrent handlers; default 1, at most MaxPrefetch
	Prefetch    int // unacked messages per queue or shard, from Concurrency to MaxPrefetch; default: no prefetch
	// AutoPrefetch prefetches as many jobs as the handlers finish in about one commit, and none while jobs are long. Prefetched jobs are
	// unacked, as with Prefetch, but a job on its last attempt is never prefetched. Prefetch must be 0.
	AutoPrefetch bool
	Priority     int // see SubscribeOptions.Priority
	// Timeout is how long a handler may run before its context ends; by default, until the ack deadline. Message.Timeout overrides it.
	// In each case the handler then has at least a third of Queue.AckDeadline to return. If the delivery would end too early for that, Work
	// keeps it until one AckDeadline after the end of the context. A deadline that the handler sets with Delivery.Extend is exact.
	Timeout time.Duration
	// Grace is how long running handlers may continue when the Work stops, before their contexts are cancelled. The default is 10 s.
	Grace time.Duration
	// AutoExtend is a heartbeat for long jobs: after each third of Queue.AckDeadline it renews the full deadline of all prefetched and
	// running messages. AckDeadline can then be short, since it only determines how soon the messages of a lost process are requeued.
	//
	// Timeout then defaults to 24 hours, and is at most MaxAckDeadline. Renewals stop at the timeout, so a handler that ignores its context
	// loses the message within one AckDeadline.
	//
	// For a client that has dialled its broker over TCP, the deadline is at least 1.5 times remote.ServerOptions.Lease, so that its jobs
	// outlast the search for another server. The lease then determines how soon the messages of a lost process are requeued.
	AutoExtend bool
	// WaitForQueue makes Work wait for a queue that is not declared yet, instead of failing with ErrNotFound. If the queue is deleted, Work
	// cancels the handlers of that queue and waits for the next queue of that name, whatever its settings. WorkQueues serves its other
	// queues meanwhile. A mistyped name is then no error: Health.WaitingFor and the log name the queue. WorkOne ignores the option.
	WaitForQueue bool
	// Middleware wraps the handler. Build it with Chain, from functions such as Logging, Timeout and Metrics.
	Middleware *MiddlewareChain
}

const (
	defaultGrace   = 10 * time.Second
	defaultRuntime = 24 * time.Hour // WorkOptions.Timeout with AutoExtend
)

func (o WorkOptions) withDefaults() (WorkOptions, error) {
	switch {
	case o.Concurrency < 0 || o.Concurrency > MaxPrefetch:
		return o, engine.Invalid("WorkOptions.Concurrency", "%d, must be 0 to %d", o.Concurrency, MaxPrefetch)
	case o.Prefetch < 0 || o.Prefetch > MaxPrefetch:
		return o, engine.Invalid("WorkOptions.Prefetch", "%d, must be 0 to %d", o.Prefetch, MaxPrefetch)
	case o.AutoPrefetch && o.Prefetch != 0:
		return o, engine.Invalid("WorkOptions.Prefetch", "%d, must be 0 with AutoPrefetch: set only one of the two", o.Prefetch)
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

// Worker is a handle to a Work that runs in the background; see StartWork.
type Worker struct {
	done chan struct{}
	err  error // written before done is closed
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

// Wait blocks until the Work has stopped and returns Err. If ctx ends first, the error matches ctx.Err() and the Work continues.
func (w *Worker) Wait(ctx context.Context) error {
	if _, known := chans.Await(ctx, w.done); !known {
		return errorf("wait for a worker: %w", ctx.Err())
	}
	return w.err
}

func (b *Broker) work(ctx context.Context, queues []pool.Weighted, h Handler, opts WorkOptions) error {
	w, err := b.startWork(ctx, queues, h, opts)
	if err != nil {
		return err
	}
	return b.keepRunning(ctx, w)
}

// keepRunning runs a Work that has started. After a signal, a program usually calls Shutdown only when Work has returned. A cluster would
// count on the node until then, so it is told when ctx ends.
func (b *Broker) keepRunning(ctx context.Context, w *pool.Work) error {
	if b.expectStop != nil {
		drained := make(chan struct{})
		defer close(drained)
		stop := context.AfterFunc(b.guard.Shield(ctx), func() { b.expectStop(drained) })
		defer stop()
	}
	return b.workers.KeepRunning(ctx, w)
}

func (b *Broker) startWorker(ctx context.Context, queues []pool.Weighted, h Handler, opts WorkOptions) (*Worker, error) {
	w, err := b.startWork(ctx, queues, h, opts)
	if err != nil {
		return nil, err
	}
	worker := &Worker{done: make(chan struct{})}
	go func() { // ends as a Work does; Shutdown waits for it, and so do callers of Wait
		defer close(worker.done)
		worker.err = b.keepRunning(ctx, w)
	}()
	return worker, nil
}

// startWork validates the arguments and subscribes. It returns nil without an error if ctx has ended.
func (b *Broker) startWork(ctx context.Context, queues []pool.Weighted, h Handler, opts WorkOptions) (*pool.Work, error) {
	a, err := b.assign(queues, h, opts)
	if err != nil {
		return nil, err
	}
	return b.workers.Start(ctx, a)
}

// assign validates the arguments of a Work and converts them for the pool.
func (b *Broker) assign(queues []pool.Weighted, h Handler, opts WorkOptions) (a pool.Assignment, err error) {
	a = pool.Assignment{Queues: queues, Pooled: opts.Prefetch == 0}
	opts, err = opts.withDefaults()
	if err == nil {
		err = checkWeights(queues)
	}
	for i := 0; err == nil && opts.WaitForQueue && i < len(queues); i++ {
		err = backend.CheckAwaitedName(queues[i].Name)
	}
	if err == nil && h == nil {
		err = engine.Invalid("Handler", "is nil")
	}
	if err == nil {
		h, err = b.wrap(opts.Middleware, queues[0].Name, h)
	}
	if err != nil {
		return a, a.Describe(err)
	}
	a.Handler = func(ctx context.Context, delivery any) error {
		d, _ := delivery.(*Delivery) // readJob makes nothing else
		return h(ctx, d)
	}
	a.Concurrency = opts.Concurrency
	a.Prefetch = opts.Prefetch
	a.Priority = opts.Priority
	a.Timeout = opts.Timeout
	a.Grace = opts.Grace
	a.AutoExtend = opts.AutoExtend
	a.AutoPrefetch = opts.AutoPrefetch
	a.WaitForQueue = opts.WaitForQueue
	return a, nil
}

func byName(weights map[string]int) (all []pool.Weighted) {
	for _, name := range slices.Sorted(maps.Keys(weights)) {
		all = append(all, pool.Weighted{Name: name, Weight: weights[name]})
	}
	return all
}

func checkWeights(queues []pool.Weighted) error {
	if len(queues) == 0 {
		return engine.Invalid("weights", "names no queue")
	}
	for _, q := range queues {
		if q.Weight < 1 || q.Weight > MaxQueueWeight {
			return engine.Invalid("weights", "queue %.255q has %d, must be 1 to %d", q.Name, q.Weight, MaxQueueWeight)
		}
	}
	return nil
}

// readJob reads a delivery for a Work.
func (b *Broker) readJob(c backend.Consumer, got *backend.Delivery, j *pool.Job) error {
	in := acquireArena()
	d, err := b.read(in, c, got)
	in.release()
	if err == nil {
		j.Unacked = &d.unacked
		j.Delivery = d
		j.Message = d.plain()
		d.describeJob(&j.Job)
		if d.Priority != 0 && got.Level == 0 {
			b.noteLowestLevel(d, j.Kind)
		}
		j.Again = d.Deliveries > 1 || len(d.Deaths) > 0
		j.Tag = d.Tag
		j.Timeout = d.Timeout
	}
	return err
}

// jobNacked implements pool.Workers.Nacked.
func jobNacked(j *pool.Job) {
	d, _ := j.Delivery.(*Delivery) // readJob makes nothing else
	d.warnIfRetriesBurned()
}

// jobBackoff implements pool.Workers.Backoff.
func jobBackoff(j *pool.Job) time.Duration {
	d, _ := j.Delivery.(*Delivery) // readJob makes nothing else
	if d.LastAttempt() {
		return jobhealth.NoRetry
	}
	queue := d.unacked.Consumer.Settings()
	return cmp.Or(d.plain().Retry, &queue.Retry).WithDefaults().Delay(uint32(j.Attempt))
}

// hasBacklog implements pool.Workers.HasBacklog.
func (b *Broker) hasBacklog(queue string) bool {
	ctx, cancel := b.backend.Briefly(context.Background())
	defer cancel()
	stats, err := b.backend.QueueStats(ctx, queue)
	if err != nil {
		return false // A restart would not help while the server is slow.
	}
	q := queueStatsOf(&stats)
	return !q.Paused && q.Ready > q.PausedReady
}

// newJobHealth returns the monitor for the problems that the handlers and publishers of a broker meet.
func newJobHealth(on backend.Backend, keeper *clock.Keeper, log *slog.Logger) (m *jobhealth.Monitor) {
	env := jobhealth.Env{Clock: keeper, Log: log}
	env.Settings = func() func(string) (model.QueueDef, bool) { return backend.LatestTopology(on, log).Named }
	if client, ok := on.(backend.ProblemReporter); ok {
		env.Report = func() { client.ReportProblems(m.Shared) }
	}
	m = jobhealth.New(env)
	return m
}

// describeJob fills in j for the monitor. Returning a Job would cost each delivery of a Work two copies.
func (d *Delivery) describeJob(j *jobhealth.Job) {
	j.Queue = d.Queue
	j.ID = d.ID
	j.Attempt = d.Failures + 1
	j.Round = max(d.Deliveries-d.Failures, 1)
	if d.Headers != nil {
		j.Kind = d.plain().Kind()
	}
}

// noteLowestLevel is called for a job with a Priority that its queue has kept on the lowest level. The publisher may not have known that
// queue, as with an exchange, a schedule, a flow or the outbox. A dead-letter queue needs no priorities.
func (b *Broker) noteLowestLevel(d *Delivery, kind string) {
	if kind != "" && len(d.Properties) == 0 && len(d.Deaths) == 0 {
		b.health.Received(d.Queue, kind, jobhealth.Priority)
	}
}
