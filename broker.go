package bourse

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/embedded"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/meter"
	"github.com/boursemq/bourse/internal/pool"
	"github.com/boursemq/bourse/internal/topology"
)

// Broker routes messages to queues and delivers them to consumers. It is safe for concurrent use.
type Broker struct {
	backend  backend.Backend // this group of fields is fixed after NewBroker
	clock    *clock.Keeper
	log      *slog.Logger
	guard    guard.Guard
	workers  *pool.Workers
	health   *jobhealth.Monitor
	draining chan struct{} // closed when Work must stop
	given    Engine        // Options.Engine; may be nil
	newDir   bool          // NewBroker has created the data in Options.Dir; see backend.Parts

	closing     atomic.Bool
	deadLetters backend.DeadLetterQueues
	handlers    meter.Handlers

	kinds        kindMeters
	noStatus     logging.Once[string]  // queues without Status for which WithResult has warned
	noBackoff    *logging.Once[string] // queues whose missing retry backoff has been warned about
	oldJobQueues logging.Once[string]  // queues whose missing settings have been logged
	unknownKinds unknownKinds
	outboxes     backend.Outboxes

	subscriptions subscriptionSet

	mu     sync.Mutex       // guards the fields below; leaf lock
	closed chan struct{}    // closed when Close has finished; nil before the first Close
	err    error            // result of the first Close
	before map[*func()]bool // see beforeClose
}

// NewBroker opens a broker and recovers the data in opts.Dir. ctx bounds the recovery, not the lifetime of the broker.
//
// Errors: an *InvalidError, ErrDirInUse, ErrForeignDir, ErrDiskFull or ErrStorage. If data is corrupt, the error wraps a
// *storage.CorruptError with the file and offset. After any error opts.Engine is closed, unless another broker is using it.
// Offsite describes how a directory and a bucket are reconciled.
func NewBroker(ctx context.Context, opts Options) (*Broker, error) {
	if !claimEngine(opts.Engine) {
		return nil, errorf("open: %w", engine.Invalid("Options.Engine", "is in use by another broker"))
	}
	b, err := openBroker(ctx, opts)
	if err == nil {
		return b, nil
	}
	if opts.Engine != nil {
		err = errors.Join(err, opts.Engine.Close())
		releaseEngine(opts.Engine)
	}
	return nil, errorf("open: %w", err)
}

// openBroker is NewBroker, but leaves opts.Engine open after an error.
func openBroker(ctx context.Context, opts Options) (*Broker, error) {
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}
	defer logging.Flush(opts.Logger)
	newDir := opts.Engine == nil && opts.Dir != "" && !localengine.HasLog(opts.Dir)
	e := opts.Engine
	if own, ok := e.(statsEngine); ok {
		e = own.Engine
	} else if e == nil {
		e, err = localengine.Open(ctx, opts.Dir, localengine.Options{
			DirWait: opts.DirWait, Clock: opts.Clock, Offsite: opts.Offsite.plain(),
			Logger: opts.Logger, Preallocate: opts.Preallocate, MinFreeDisk: opts.MinFreeDisk, CacheBytes: admit.CacheOf(opts.MemoryLimit),
		})
		if err != nil {
			return nil, err
		}
	}
	keeper := clock.New(sourceOf(opts.Clock), opts.Logger)
	n, err := embedded.Open(ctx, e, embedded.Options{
		Clock: keeper, Log: opts.Logger, Compress: opts.Compression == CompressAuto, ScheduleWait: opts.ScheduleWait,
		MaxPending: opts.MaxPending, MaxPendingBytes: opts.MaxPendingBytes, MemoryLimit: opts.MemoryLimit, MaxBodyBytes: opts.MaxBodyBytes,
		Limits: topology.Limits{Queues: opts.MaxQueues, Bindings: opts.MaxBindings, Schedules: opts.MaxSchedules},
	})
	if err != nil && opts.Engine == nil {
		err = errors.Join(err, e.Close())
	}
	if err != nil {
		return nil, err
	}
	b := brokerOn(n, keeper, opts.Logger)
	b.given = opts.Engine
	if local, ok := e.(*localengine.Engine); ok && newDir {
		_, b.newDir = local.StartedEmpty() // It is not if it was restored from a bucket.
	}
	b.noBackoff = n.NoBackoffWarnings()
	jobhealth.JoinCluster(e, b.health)
	if member, ok := e.(engine.Resizer); ok {
		member.OnRemoval(b.Shutdown)
	}
	return b, nil
}

// brokerOn puts the API in front of any backend.
func brokerOn(on backend.Backend, keeper *clock.Keeper, log *slog.Logger) *Broker {
	b := &Broker{backend: on, clock: keeper, log: log, guard: guard.Guard{Log: log}, draining: make(chan struct{})}
	b.noBackoff = new(logging.Once[string])
	b.health = newJobHealth(on, keeper, log)
	b.workers = &pool.Workers{
		Source: on, Clock: keeper, Disk: diskOf(on), Log: log, Guard: b.guard, Draining: b.draining,
		Closed: make(chan struct{}), Open: b.open, HandlerTimes: b.handlerTimes, Read: b.readJob, Nacked: jobNacked,
		Backoff: jobBackoff, Health: b.health, HasBacklog: b.hasBacklog,
	}
	return b
}

// diskOf returns the meter of a backend's disk. It is nil for a client, and for an engine without one.
func diskOf(on backend.Backend) *diskhealth.Meter {
	if local, ok := on.(interface{ DiskMeter() *diskhealth.Meter }); ok {
		return local.DiskMeter()
	}
	return nil
}

// beforeClose implements backend.Parts.BeforeClose. A server uses it to send its clients elsewhere, so that their calls do not fail.
func (b *Broker) beforeClose(f func()) (remove func(), ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed != nil {
		return nil, false
	}
	if b.before == nil {
		b.before = map[*func()]bool{}
	}
	b.before[&f] = true
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.before, &f)
	}, true
}

// open returns the failure of the node, or ErrClosed once Close has begun.
func (b *Broker) open() error {
	if err := b.workers.Disk.Failure(); err != nil {
		return err
	}
	if b.closing.Load() {
		return ErrClosed
	}
	return nil
}

// Shutdown closes the broker gracefully. A cluster node first transfers the leadership of its queues. Every Work stops taking deliveries
// and gives its running handlers WorkOptions.Grace to finish. Shutdown then calls Close. If ctx ends first, it closes the broker
// immediately, and the error matches ctx.Err(). Shutdown also returns an error if a handler is still running after its grace period,
// including one whose Work has lost its session or its queue. So nil means that all handlers have returned.
//
// Subscribe and Subscription.Next return ErrClosed from the start of Shutdown. The program has 10 seconds, the default of Grace, to settle
// the deliveries that Next has returned. When that time or ctx ends, the rest are requeued without a failure, which is no error. Shutdown
// does not wait for deliveries of Get or of AMQP consumers, nor during a panic.
//
// A client of package remote also waits until ctx ends for the outcomes of PublishAsync, through an outage or backpressure. With a ctx that
// can never end it waits only as long as Close does.
//
// A handler must call Shutdown in a new goroutine. Otherwise the two wait for each other until the grace period ends, and Shutdown
// returns an error.
func (b *Broker) Shutdown(ctx context.Context) error {
	b.drain()
	stopped := b.subscriptions.stop()
	grace, endGrace := context.WithCancel(b.guard.Shield(ctx))
	defer endGrace()
	defer b.clock.AfterFunc(defaultGrace, endGrace)()
	late := b.awaitHandlers(ctx)
	_ = b.workers.Disk.UnlessHung(func() error { // Close reports a hung disk
		awaitSettled(grace, stopped)
		return nil
	})
	if client, ok := b.backend.(backend.Flusher); ok {
		client.Flush(ctx)
	}
	others, ok := b.backend.(backend.CloseLimiter)
	if !ok {
		return errors.Join(late, b.Close())
	}
	stop := others.LimitClose(ctx)
	err := b.Close()
	if cutShort := stop(); ctx.Err() != nil && (cutShort || err != nil) && !errors.Is(late, ctx.Err()) {
		late = errors.Join(late, errorf("shutdown: not everything is confirmed: %w", ctx.Err()))
	}
	return errors.Join(late, err)
}

// awaitHandlers waits until every Work has stopped, and returns why it has given up.
func (b *Broker) awaitHandlers(ctx context.Context) error {
	select {
	case <-b.workers.Done():
		if n := b.workers.Leftovers(); n > 0 {
			return errorf("shutdown: handlers still run: %d ignore their cancelled contexts", n)
		}
	case <-b.workers.Disk.Hangs(): // no ack can be stored, and Close says so
	case <-ctx.Done():
		if b.workers.Leftovers() == 0 { // no handler runs, so a Work is waiting for a server or for a quorum
			return errorf("shutdown: %w", ctx.Err())
		}
		return errorf("shutdown: handlers still run: %w", ctx.Err())
	}
	return nil
}

func (b *Broker) drain() {
	b.backend.HandOver()
	b.workers.Drain()
}

// Close closes the broker immediately. It cancels the contexts of running handlers, but does not wait for them. Accepted publishes
// complete, and those that are waiting for room fail with ErrClosed. Subscriptions end with ErrClosed, and their unacked messages are
// requeued without counting a failure, except during a panic; see Subscription.Close. Later calls return the result of the first.
//
// If handlers run jobs of a queue with a History, Close first waits up to a second for that queue, which records them as interrupted.
//
// If the disk hangs, Close and Shutdown give up with ErrStorage, and the directory stays locked. End the process then.
//
// With Options.Offsite, Close uploads the rest of the log. If the bucket has not taken it within 10 seconds, the error matches ErrStorage:
// the directory is intact, but its loss would lose those records.
//
// A node without a quorum waits for it for a few seconds. It then keeps what it could not commit in its directory, for its next start. If
// acks, nacks or rejects are among that, the error matches ErrUnknownOutcome: they hold only if the node is back within a lease of the
// quorum.
//
// A client of package remote waits up to 5 seconds for its server, unless it has no publish, delivery or ack to lose. If it drops publishes
// that are still unconfirmed, it returns an error with their number, which matches ErrUnknownOutcome if some of them may be stored. Their
// Confirms tell which they are. Shutdown is the form of Close with a context.
func (b *Broker) Close() error {
	b.mu.Lock()
	if closed := b.closed; closed != nil {
		b.mu.Unlock()
		<-closed
		logging.Flush(b.log)
		return b.err
	}
	b.closed = make(chan struct{})
	b.closing.Store(true)
	close(b.workers.Closed)
	before := b.before
	b.before = nil
	b.mu.Unlock()

	b.drain() // only now, because Work distinguishes Close from Shutdown by b.closing
	b.health.Close()
	b.subscriptions.closeCrashed()
	b.workers.ReleaseInterrupted()
	for f := range before {
		(*f)()
	}
	if err := b.workers.Disk.UnlessHung(b.backend.Close); err != nil {
		b.err = errorf("close: %w", err)
	}
	releaseEngine(b.given)
	close(b.closed)
	logging.Flush(b.log) // after closed is closed, because the log handler may itself be waiting in Close
	return b.err
}
