package bourse

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/pool"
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

// Reject wraps a handler's error so that the message is dead at once, with the error as the reason in its history.
func Reject(err error) error {
	if err == nil {
		err = errors.New("rejected")
	}
	return pool.Rejection{Cause: err}
}

// RetryAfter wraps a handler's error so that the message fails and is ready again after pause, whatever Queue.Retry
// says. A pause outside of 0 to MaxDelay is changed to the nearest limit.
func RetryAfter(err error, pause time.Duration) error {
	if err == nil {
		err = errors.New("retry")
	}
	return pool.RetryAfter{Cause: err, Pause: min(max(pause, 0), MaxDelay)}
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
	return b.work(ctx, []pool.Weighted{{Name: queue, Weight: 1}}, h, opts)
}

func (b *Broker) work(ctx context.Context, queues []pool.Weighted, h Handler, opts WorkOptions) error {
	w, err := b.startWork(ctx, queues, h, opts)
	if err != nil {
		return err
	}
	return b.workers.KeepRunning(ctx, w)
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
	return b.startWorker(ctx, []pool.Weighted{{Name: queue, Weight: 1}}, h, opts)
}

func (b *Broker) startWorker(ctx context.Context, queues []pool.Weighted, h Handler, opts WorkOptions) (*Worker, error) {
	w, err := b.startWork(ctx, queues, h, opts)
	if err != nil {
		return nil, err
	}
	worker := &Worker{done: make(chan struct{})}
	go func() { // ends as a Work does; Shutdown waits for it, and so do callers of Wait
		defer close(worker.done)
		worker.err = b.workers.KeepRunning(ctx, w)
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
	if _, known := chans.Await(ctx, w.done); !known {
		return errorf("wait for a worker: %w", ctx.Err())
	}
	return w.err
}

// assign checks the arguments of a Work.
func (b *Broker) assign(queues []pool.Weighted, h Handler, opts WorkOptions) (a pool.Assignment, err error) {
	a = pool.Assignment{Queues: queues, Pooled: opts.Prefetch == 0}
	if opts, err = opts.withDefaults(); err == nil {
		err = checkWeights(queues)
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
	a.Concurrency, a.Prefetch, a.Priority = opts.Concurrency, opts.Prefetch, opts.Priority
	a.Timeout, a.Grace, a.AutoExtend = opts.Timeout, opts.Grace, opts.AutoExtend
	return a, nil
}

// startWork checks the arguments and subscribes. It returns nil without an error if ctx has ended.
func (b *Broker) startWork(ctx context.Context, queues []pool.Weighted, h Handler, opts WorkOptions) (*pool.Work, error) {
	a, err := b.assign(queues, h, opts)
	if err != nil {
		return nil, err
	}
	return b.workers.Start(ctx, a)
}

// readJob reads a delivery for a Work.
func (b *Broker) readJob(c backend.Consumer, got backend.Delivery) (pool.Job, error) {
	d, err := b.readOne(c, &got)
	if err != nil {
		return pool.Job{}, err
	}
	return pool.Job{Lease: &d.lease, Delivery: d, Queue: d.Queue, ID: d.ID, Attempt: d.Failures + 1, Tag: d.Tag, Timeout: d.Timeout}, nil
}

// MaxQueueWeight is the highest weight of a queue in WorkQueues.
const MaxQueueWeight = 1_000_000

// WorkQueues is Work on several queues with one pool of handlers: opts.Concurrency counts for all of them together.
// weights has the name of each queue and its weight, 1 to MaxQueueWeight.
//
//	err := b.WorkQueues(ctx, map[string]int{"urgent": 6, "normal": 3, "bulk": 1}, h, bourse.WorkOptions{Concurrency: 8})
//
// While several queues have messages, their handlers begin in the ratio of the weights, evenly mixed. The share of a queue
// without messages goes to the others, and the queue cannot claim it back later. Weights count messages, not the time
// that handlers take.
//
// By default a job stays in its queue until a handler is free, see WorkOptions.
//
// An explicit opts.Prefetch counts for each queue, so messages wait for a handler even if it equals Concurrency. They
// still start after Pause, and if the process dies each of them has failed once. When a queue has had no turn for a
// second or two they are requeued, without a failure, if another consumer has room. A handler has at least nine tenths of
// Queue.AckDeadline, however long its message has waited.
//
// It stops as Work does. If one of the subscriptions ends by itself all of them end, and the error names that queue.
func (b *Broker) WorkQueues(ctx context.Context, weights map[string]int, h Handler, opts WorkOptions) error {
	return b.work(ctx, byName(weights), h, opts)
}

// StartWorkQueues runs WorkQueues in the background, as StartWork runs Work. It returns when all queues deliver to it.
func (b *Broker) StartWorkQueues(ctx context.Context, weights map[string]int, h Handler, opts WorkOptions) (*Worker, error) {
	return b.startWorker(ctx, byName(weights), h, opts)
}

// WorkOne is Work for one message: it runs h on the next message of queue, and returns when the result has settled it.
// It does not wait for a message: if the queue delivers none now the error is ErrEmpty. opts.Concurrency and
// opts.Prefetch have no effect.
//
// WorkOne is for tests and tools, since each call subscribes and unsubscribes. That also deletes a queue with AutoDelete,
// unless it has another consumer.
//
// The error is not that of h. Other errors are those of Work, and ctx.Err() if ctx ends before there is a message.
func (b *Broker) WorkOne(ctx context.Context, queue string, h Handler, opts WorkOptions) error {
	a, err := b.assign([]pool.Weighted{{Name: queue, Weight: 1}}, h, opts)
	if err != nil {
		return err
	}
	return b.workers.RunOnce(ctx, a)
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
