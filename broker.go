package bourse

// This file has the Broker: opening it, closing it, and its health. A Broker holds no queues itself. Its methods check their arguments and
// call a backend (internal/backend), which is internal/embedded in this process, or the client of package remote. The embedded backend
// writes each change to a log as a command, and internal/machine applies the commands to the queues.

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/embedded"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/jobs/pool"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/meter"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/storage"
)

// Broker routes messages to queues and delivers them to consumers. It is safe for concurrent use.
type Broker struct {
	brokerHandle

	backend  backend.Backend // this group of fields is fixed after NewBroker
	clock    *clock.Keeper
	log      *slog.Logger
	guard    guard.Guard
	workers  *pool.Workers
	health   *jobhealth.Monitor
	draining chan struct{} // closed when Work must stop
	given    Engine        // Options.Engine; may be nil
	parts    backend.Parts // see setHandle

	// See direct.Parts for these two, which are fixed after NewBroker.
	prepareStop func(context.Context) error
	expectStop  func(drained <-chan struct{})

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
	newDir := opts.Dir != "" && !localengine.HasLog(opts.Dir)
	e := opts.Engine
	if e == nil {
		e, err = localengine.Open(ctx, opts.Dir, localengine.Options{
			DirWait: opts.DirWait, Clock: opts.Clock, Offsite: opts.Offsite.plain(),
			Logger: opts.Logger, Preallocate: opts.Preallocate, MinFreeDisk: opts.MinFreeDisk, CacheBytes: admit.CacheOf(opts.MemoryLimit),
		})
		if err != nil {
			return nil, err
		}
	}
	local, isLocal := e.Base().(*localengine.Engine)
	if !isLocal && direct.NodeOf(e) == nil {
		return nil, engine.Invalid("Options.Engine", "is a %T; use NewLocalEngine or package replicate", e)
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
	if isLocal && newDir {
		_, b.parts.NewDir = local.StartedEmpty() // It is not if it was restored from a bucket.
	}
	b.noBackoff = n.NoBackoffWarnings()
	if node := n.Replicas.Node; node != nil {
		direct.PartsOf(node).ShareJobProblems(b.health)
		b.prepareStop = direct.PartsOf(node).PrepareStop
		b.expectStop = direct.PartsOf(node).ExpectStop
		node.OnRemoval(b.Shutdown)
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
	b.setHandle()
	return b
}

// diskOf returns the meter of a backend's disk. It is nil for a client, and for an engine without one.
func diskOf(on backend.Backend) *diskhealth.Meter {
	if local, ok := on.(interface{ DiskMeter() *diskhealth.Meter }); ok {
		return local.DiskMeter()
	}
	return nil
}

// Shutdown closes the broker gracefully. A cluster node first transfers the leadership of its queues. Every Work stops taking deliveries
// and gives its running handlers WorkOptions.Grace to finish. Shutdown then calls Close. If ctx ends first, it closes the broker
// immediately, and the error matches ctx.Err(). Shutdown also returns an error if a handler is still running after its grace period,
// including one whose Work has lost its session or its queue. So nil means that all handlers have returned.
//
// If a majority depends on a cluster node, it also hands its vote and its replicas over to nodes that keep running. If that copy does not
// end within ctx, the error matches replicate.ErrStillMember. After ctx has ended, a cluster node waits for no other node that is
// stopping, and at most an election timeout for its last acks.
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
	needed := b.leaveMajorities(ctx) // the handlers end meanwhile
	late := b.awaitHandlers(ctx)
	_ = b.workers.Disk.UnlessHung(func() error { // Close reports a hung disk
		awaitSettled(grace, stopped)
		return nil
	})
	if needed == nil {
		needed = b.leaveMajorities(ctx) // another node may have failed since
	}
	late = errors.Join(needed, late)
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

// leaveMajorities waits until no majority of a cluster depends on this node, and returns why it has given up.
func (b *Broker) leaveMajorities(ctx context.Context) error {
	if b.prepareStop == nil {
		return nil
	}
	if err := b.prepareStop(b.guard.Shield(ctx)); err != nil {
		return errorf("shutdown: %w", err)
	}
	return nil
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
// A job whose handler has overrun its timeout does fail, and a queue with a History records other running jobs as interrupted. Close first
// waits up to a second for the queues of both.
//
// If the disk hangs, Close and Shutdown give up with ErrStorage, and the directory stays locked. End the process then.
//
// With Options.Offsite, Close uploads the rest of the log. If the bucket has not taken it within 10 seconds, the error matches ErrStorage:
// the directory is intact, but its loss would lose those records.
//
// A node whose stop would cost a majority first waits up to 20 seconds for other nodes that are stopping, so that their acks are confirmed.
//
// A node without a quorum waits for it for a few seconds. It then keeps what it could not commit in its directory, for its next start. If
// acks, nacks or rejects are among that, the error matches ErrUnknownOutcome: they hold only if the node is back within a lease of the
// quorum. It also does if Transient messages were confirmed and not committed. Those are not kept.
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

// canQuery fails if the broker is closed or ctx has ended. A broker in this process still has its last state after Close, and shows it to a
// backend.LocalView.
func (b *Broker) canQuery(ctx context.Context) error {
	if _, remote := b.backend.(backend.Remote); !remote && backend.IsLocalView(ctx) {
		return ctx.Err()
	}
	return cmp.Or(b.open(), ctx.Err())
}

// Health holds the results of the liveness, readiness and safe-to-stop probes. Package admin serves them over HTTP.
type Health struct {
	// Live is false if only a restart helps: the broker is closed, its log or its node has failed, its disk hangs, or it has
	// HungHandlers. A node that is waiting for a quorum is live. So is a broker whose bucket another owns (see Offsite), because a
	// restart would displace that one.
	Live bool
	// Ready means that the broker should get traffic: it works and is not shutting down, its disk can be read, and in a cluster it has a
	// quorum and has caught up in all Raft groups. A new node must also have taken over the vote and the replicas of a member that is
	// down. A broker stays ready with a full disk or at MemoryLimit, because consumers must drain the backlog, and with HungHandlers.
	// With Offsite.Wait it is not ready while an upload is 5 seconds late, or its lease has lapsed.
	Ready bool
	// SafeToStop means that the other members form a quorum that has caught up. It reserves nothing; ReserveStop does. It is
	// always true for a single process or a cluster of one, and never for a running member of a cluster of two.
	SafeToStop bool

	WhyNotReady string // empty if Ready; also explains why the broker is not live, unless it has HungHandlers
	WhyNotSafe  string // empty if SafeToStop

	// HungHandlers names the queues whose jobs wait for a Work on this Broker in which every handler is hung, such as: queue "mail". A
	// handler is hung ten minutes after both its context and its ack deadline have ended. Live is then false, but the broker itself works,
	// and serves publishers, clients and other workers as before. It is empty if the broker is not live for another reason.
	HungHandlers string

	// WaitingFor names the queues that calls of Work on this Broker wait for, such as: queue "mail". It is empty if there are none. A Work
	// that waits makes the broker neither unready nor dead, since a web process would lose its traffic for it. Stats.AwaitedQueues has
	// the whole list; see WorkOptions.WaitForQueue.
	WaitingFor string

	// BrokerChanged says when and how a client of package remote last found another broker behind its address, such as a restored one. It
	// is empty if that has never happened, and does not affect the probes.
	BrokerChanged string
}

// Health returns the last known health of the broker. It never blocks, so you can call it for every probe, even after Close.
func (b *Broker) Health() Health {
	of := b.ownHealth()
	h := Health{
		Live: of.Live, Ready: of.Ready, SafeToStop: of.SafeToStop, WhyNotReady: of.WhyNotReady, WhyNotSafe: of.WhyNotSafe,
		BrokerChanged: of.BrokerChanged,
	}
	if !b.closing.Load() {
		h.WaitingFor = b.workers.WaitingFor()
	}
	if h.Live {
		h.HungHandlers = b.workers.HungHandlers()
		h.Live = h.HungHandlers == ""
	}
	return h
}

// ownHealth implements backend.HealthOf.
func (b *Broker) ownHealth() backend.Health {
	if b.closing.Load() {
		return backend.Health{SafeToStop: true, WhyNotReady: "the broker is closed"}
	}
	h := b.backend.Health()
	if _, draining := chans.Await(chans.Ended, b.draining); draining && h.Live {
		h.Ready = false
		h.WhyNotReady = "the broker is shutting down"
	}
	return h
}

// Engine provides ordered, durable logs for Options.Engine. Use NewLocalEngine for one process, or package replicate for a cluster. A type
// that embeds either works as well.
type Engine = logapi.Engine

// LocalOptions configure NewLocalEngine.
type LocalOptions struct {
	FS storage.FS // default: the file system of the operating system
	// ReadOnly opens an existing directory without writing to it, and keeps all changes in memory. A read-only engine and a writer exclude
	// each other: whichever opens the directory second gets ErrDirInUse.
	ReadOnly     bool
	Logger       *slog.Logger  // see Options.Logger
	SegmentBytes int           // size of one log file; default 16 MiB
	DirWait      time.Duration // see Options.DirWait
	Clock        Clock         // times DirWait and retries on a full disk; default: the system clock
	Preallocate  int64         // see Options.Preallocate; default: two segments
	MinFreeDisk  int64         // see Options.MinFreeDisk; default 64 MiB; negative: none
	// CacheBytes is the size of the cache for recent messages. Read-ahead uses an additional eighth of it. The default is 32 MiB, and a
	// negative value means as little as possible.
	CacheBytes int
	// CheckpointBytes is the minimum amount of log between checkpoints, and thus roughly the most that recovery replays. With a large state
	// the interval is 8 × the size of the last checkpoint. The default is max(64 MiB, Preallocate/4).
	CheckpointBytes int64
}

// NewLocalEngine opens the single-process engine, which keeps all queues in one write-ahead log in dir. NewBroker does this itself for
// Options.Dir. Errors: an *InvalidError, ErrDirInUse, ErrForeignDir, ErrDiskFull, ErrStorage, or a *storage.CorruptError.
func NewLocalEngine(dir string, opts LocalOptions) (Engine, error) {
	if dir == "" {
		return nil, errorf("open: %w", engine.Invalid("dir", "is empty; name a data directory, or use Options.InMemory (see CHANGELOG.md)"))
	}
	e, err := localengine.Open(context.Background(), dir, localengine.Options{
		FS: opts.FS, ReadOnly: opts.ReadOnly, Logger: opts.Logger, SegmentBytes: opts.SegmentBytes, DirWait: opts.DirWait,
		Clock: opts.Clock, Preallocate: opts.Preallocate, MinFreeDisk: opts.MinFreeDisk, CacheBytes: opts.CacheBytes,
		CheckpointBytes: opts.CheckpointBytes,
	})
	if err != nil {
		return nil, errorf("open: %w", err)
	}
	return statsEngine{e}, nil
}

// statsEngine gives a local engine a Stats method with the public type.
type statsEngine struct{ *localengine.Engine }

func (e statsEngine) Stats() StorageStats { return StorageStats(e.Engine.Stats()) }

// enginesInUse has the Options.Engine of each open broker, so that a NewBroker which fails does not close the engine of another.
var enginesInUse sync.Map

// claimEngine reports whether no other broker is using e. That holds for nil, and is assumed of an engine that cannot be compared.
func claimEngine(e Engine) bool {
	if e == nil || !reflect.ValueOf(e).Comparable() {
		return true
	}
	_, inUse := enginesInUse.LoadOrStore(e, true)
	return !inUse
}

func releaseEngine(e Engine) {
	if e != nil && reflect.ValueOf(e).Comparable() {
		enginesInUse.Delete(e)
	}
}
