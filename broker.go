package bourse

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
)

// Options are the settings of a broker. The zero value is a broker in memory.
type Options struct {
	// Dir is the data directory. It is created if it does not exist. Empty: in memory only. The broker keeps the
	// directory open, so it stays in the directory that it found, whatever happens to the path later.
	Dir string
	// DirWait is how long NewBroker waits while another broker, of this process or of another one, has Dir open. In a
	// rolling deploy the new process starts before the old one has ended, so set it to a little more than the old one
	// takes to stop. If this time or the context of NewBroker ends first, the error is ErrDirInUse. Default: it does
	// not wait.
	DirWait time.Duration
	// Engine stores what the broker holds. Nil: a local log in Dir. It cannot be set together with Dir. The broker
	// closes it.
	Engine Engine

	// Preallocate is how many bytes of log the broker keeps prepared on disk. Prepared files are written with zeros in
	// the background, and are reused when their messages are gone. Writing to prepared space costs about half as much
	// as growing a file, so it pays where bursts must be confirmed fast. Checkpoints become less frequent, and an open
	// may have to replay a quarter of this. Default 32 MiB, at most 64 GiB. No effect in memory or with an Engine.
	Preallocate int64

	// MinFreeDisk is how many bytes of the disk stay free, in addition to the space for a checkpoint as large as the
	// last one. While less is free, whatever uses the space, publishes and declarations get ErrDiskFull, as a
	// *storage.LowDiskError with the figures. Deliveries, acks, deletions and declarations that change nothing go on. So a
	// broker can always be drained, and other programs are not starved. NewBroker returns the same error if Dir has no data yet.
	//
	// Free space is checked once for each file of the log, of 16 MiB, and at each refusal, so publishes work again as
	// soon as there is space. Default 64 MiB, which is the most that acks alone write between two checkpoints of a
	// small state. Negative: none; publishes are refused when the disk is full, and then draining the broker may need
	// space from elsewhere. No effect in memory, with an Engine (see replicate.Config.MinFreeDisk), and on systems that
	// do not report free space.
	MinFreeDisk int64

	// Compression says which bodies are stored compressed. No effect in memory.
	Compression Compression

	// MemoryLimit is how many bytes of memory the broker may use for what grows with messages: the cache of the log,
	// unconfirmed publishes, an entry for each waiting message, the bodies of transient messages, and remembered IDs.
	// The minimum is 8 MiB.
	//
	// A waiting durable message takes about 50 bytes, and about 15 in a deep queue, wherever its body is. If a consumer
	// has returned it, it takes 60. If it has a group, a delay or a TTL of its own it takes some 100 more, and a group
	// takes 150. So the default of 512 MiB is enough for nine million plain messages, or seven million that were
	// returned, beside a cache of 32 MiB. Memory comes in blocks for 128 messages, at each priority level: the first
	// message there takes 5 KiB.
	//
	// Publishers block once all but about a seventh of the limit is used by messages. They continue, in order, when
	// consumers have freed an eighth of the limit. If the context of a publish ends first, the error is ErrMemoryFull.
	//
	// Operations that free memory, such as acks, deliveries and dead-lettering, never block on this limit. Neither do
	// AckAndPublish, schedules and replays, and what they add may exceed the limit. A handler that publishes blocks
	// like any other publisher, and holds its delivery meanwhile: let it ack first, or use AckAndPublish. See
	// Stats.Memory.
	//
	// The log of a broker without Dir is not counted, because it takes the place of a disk. With an Engine this limit
	// covers the broker alone; caches are the engine's own.
	MemoryLimit int64

	// ScheduleWait is how long after the start the stored schedules wait for the program to declare them. So a schedule
	// that a new release changes or removes does not run once more by its old definition. Default DefaultScheduleWait,
	// 10 seconds; at most MaxDelay. With NoWait, schedules run as soon as the broker is open.
	//
	// The wait of a schedule ends when a Declare, Update or Reconcile that names it succeeds. Until then its runs are
	// held: those that were missed, and those that become due meanwhile. Afterwards CatchUp treats each run as it would
	// have without the wait. Runs that are still held at Close count as missed at the next start.
	//
	// In a cluster the time counts from when this node has joined, and matters only while the node runs the schedules
	// (ClusterStats.Leader). A call at another node ends the wait of the schedules that it creates or changes.
	ScheduleWait time.Duration

	// Clock is the time for everything that waits. Nil: the system's clock. Tests can use a TestClock.
	Clock Clock

	// Logger receives what an operator should know: deaths of messages at Warn, failures at Debug. Nil: nothing is
	// logged.
	//
	// The handler is called on a goroutine of its own, so it may block, and may use the broker, which never waits for
	// it. Up to 1,024 records wait. If more come than the handler takes they are dropped, and counted in
	// Stats.LogDropped and in a record. NewBroker and Close return when the handler has taken all earlier records, but
	// wait at most one second for a single record and ten seconds in all.
	Logger *slog.Logger

	// Limits. 0 is the default, which is also the maximum unless the field says otherwise. Publishes that wait for room
	// in a full queue (see Block) are counted separately, against the same MaxPending and MaxPendingBytes, so they do
	// not block publishes to other queues.
	MaxPending      int   // unconfirmed publishes, then publishers block; default 10,000, at most 1,000,000
	MaxPendingBytes int64 // the same for their bodies; default 64 MiB, at most 1 GiB; a single message always fits
	MaxBodyBytes    int   // of one message; default DefaultBodyBytes, at most MaxBodyBytes
	MaxQueues       int   // default 10,000
	MaxBindings     int   // default 100,000
	MaxSchedules    int   // default 1,000
}

const (
	defaultPending      = 10_000
	maxPending          = 1_000_000
	defaultPendingBytes = 64 << 20
	maxPendingBytes     = 1 << 30
	maxPreallocate      = 64 << 30
)

// withDefaults returns the options completed, or an *InvalidError.
func (o Options) withDefaults() (Options, error) {
	if o.Dir != "" && o.Engine != nil {
		return o, &InvalidError{Field: "Options.Engine", Reason: "set together with Dir"}
	}
	limit := func(field string, v *int, def, most int) error {
		if *v < 0 || *v > most {
			return &InvalidError{Field: field, Reason: fmt.Sprintf("%d, must be 0 to %d", *v, most)}
		}
		if *v == 0 {
			*v = def
		}
		return nil
	}
	if o.Preallocate < 0 || o.Preallocate > maxPreallocate {
		return o, engine.Invalid("Options.Preallocate", "%d, must be 0 to %d", o.Preallocate, int64(maxPreallocate))
	}
	if o.Compression > CompressOff {
		return o, engine.Invalid("Options.Compression", "is %d, want CompressAuto or CompressOff", o.Compression)
	}
	if o.Dir == "" && o.Engine == nil {
		o.Compression = CompressOff
	}
	if o.MemoryLimit == 0 {
		o.MemoryLimit = admit.DefaultMemory
	}
	if o.MemoryLimit < admit.LeastMemory {
		return o, engine.Invalid("Options.MemoryLimit", "%d, must be at least %d, or 0", o.MemoryLimit, int64(admit.LeastMemory))
	}
	if o.DirWait < 0 {
		return o, engine.Invalid("Options.DirWait", "%v, must not be negative", o.DirWait)
	}
	if o.ScheduleWait < NoWait || o.ScheduleWait > MaxDelay {
		return o, engine.Invalid("Options.ScheduleWait", "is %v, want 0 to %v, or NoWait", o.ScheduleWait, time.Duration(MaxDelay))
	}
	if o.ScheduleWait == 0 {
		o.ScheduleWait = DefaultScheduleWait
	}
	pendingBytes := int(min(o.MaxPendingBytes, maxPendingBytes+1))
	err := errors.Join(
		limit("Options.MaxPending", &o.MaxPending, defaultPending, maxPending),
		limit("Options.MaxPendingBytes", &pendingBytes, defaultPendingBytes, maxPendingBytes),
		limit("Options.MaxBodyBytes", &o.MaxBodyBytes, DefaultBodyBytes, MaxBodyBytes),
		limit("Options.MaxQueues", &o.MaxQueues, MaxQueues, MaxQueues),
		limit("Options.MaxBindings", &o.MaxBindings, MaxBindings, MaxBindings),
		limit("Options.MaxSchedules", &o.MaxSchedules, MaxSchedules, MaxSchedules),
	)
	o.MaxPendingBytes = int64(pendingBytes)
	o.Logger = logging.Detach(o.Logger)
	return o, err
}

// Broker routes messages to queues and delivers them to consumers. While a delivery is unacked its message stays in the
// queue, and no other consumer gets it. All methods may be called concurrently.
type Broker struct {
	// Lock order: shard.mu, then Subscription.mu, background.mu or placement.mu. The other locks are leaves, except
	// work.mu, which comes after Subscription.mu, and timeLimit.mu, which comes after work.mu. No lock is held while a
	// command is proposed or user code runs.

	opts       Options // fixed after NewBroker, as all above mu
	clock      *clock.Keeper
	log        *slog.Logger
	guard      guard.Guard
	engine     Engine
	placement  *placement
	forwarder  *forwarder
	scheduler  *scheduler
	expirer    *expirer
	members    membership
	deaths     deathLog
	inFlight   admit.Gate
	instance   uint64        // random; the first half of the message ids that this broker generates
	lostLog    error         // the error of subscriptions that end because the log is lost
	unregister func()        // from a TestClock
	draining   chan struct{} // closed when Work must stop
	drafting   chan struct{} // capacity 1: full during a long Declare or Delete

	topology   atomic.Pointer[machine.Topology] // stored by placement, loaded by all
	redeclared atomic.Int64                     // bytes that redeclare has spent since the log last accepted a declaration
	routeCache routeCache
	deadEnds   atomic.Pointer[deadEnds]
	waitings   sync.Pool // of *waiting. Each broker has its own: a channel made in a synctest bubble must stay in it
	watch      contextWatch
	_          [64]byte
	convoys    convoys
	_          [64]byte      // each counter changes with each message, so it has a cache line of its own
	made       atomic.Uint64 // message ids generated; by publishers
	_          [64]byte
	published  atomic.Uint64 // by the log
	_          [64]byte
	unroutable atomic.Uint64
	strays     logging.Once[string] // queue names of dropped messages that no queue has
	resultless logging.Once[string] // queues without a Status in which WithResult has discarded a result
	closing    atomic.Bool
	meters     meters

	unknownKinds unknownKinds

	mu      sync.Mutex // guards below; leaf lock
	pullers map[pulled]*Subscription
	works   int           // calls of Work that are running
	idle    chan struct{} // closed when works is 0; nil: nothing waits for that
	drained bool          // draining is closed
	closed  chan struct{} // closed when Close has finished; nil before the first Close
	err     error         // of that Close
}

// NewBroker opens a broker and recovers what opts.Dir holds. ctx limits the recovery, not the lifetime of the broker.
//
// Errors: an *InvalidError, ErrDirInUse, ErrForeignDir, ErrDiskFull or ErrStorage. For damaged data the error has a
// *storage.CorruptError with the file and the offset.
func NewBroker(ctx context.Context, opts Options) (*Broker, error) {
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, errorf("open: %w", err)
	}
	defer logging.Flush(opts.Logger)
	b := &Broker{
		opts: opts, clock: clock.New(sourceOf(opts.Clock), opts.Logger), log: opts.Logger, guard: guard.Guard{Log: opts.Logger},
		engine: opts.Engine, lostLog: ErrNotLeader,
		draining: make(chan struct{}), drafting: make(chan struct{}, 1), pullers: make(map[pulled]*Subscription),
	}
	b.inFlight.Open(opts.MaxPending, opts.MaxPendingBytes, opts.MemoryLimit)
	var seed [8]byte
	if _, err := rand.Read(seed[:]); err != nil {
		return nil, errorf("open: %w", err)
	}
	b.instance = binary.LittleEndian.Uint64(seed[:])
	b.routeCache.seed = maphash.MakeSeed()
	b.forwarder = newForwarder(b)
	b.scheduler = newScheduler(b)
	b.expirer = newExpirer(b)
	b.deaths.b = b
	b.meters.opened = b.clock.Own()
	if e, ok := b.engine.(statsEngine); ok {
		b.engine = e.Engine
	}
	if b.engine == nil {
		if b.engine, err = local.Open(ctx, opts.Dir, local.Options{
			DirWait: opts.DirWait, Clock: opts.Clock,
			Logger: opts.Logger, Preallocate: opts.Preallocate, MinFreeDisk: opts.MinFreeDisk, CacheBytes: admit.CacheOf(opts.MemoryLimit),
		}); err != nil {
			return nil, errorf("open: %w", err)
		}
	}
	if _, isLocal := b.engine.(*local.Engine); isLocal {
		b.lostLog = ErrStorage
	}
	kind := b.engine.Placement()
	if kind != OneShard && kind != ShardPerQueue {
		err := engine.Invalid("Options.Engine", "its placement is %d, which is neither OneShard nor ShardPerQueue", kind)
		return nil, errorf("open: %w", errors.Join(err, b.engine.Close()))
	}
	b.members.open(b, b.engine)
	b.placement = newPlacement(b, kind)
	if err := b.placement.start(ctx); err != nil {
		b.members.stop()
		return nil, errorf("open: %w", errors.Join(err, b.engine.Close()))
	}
	b.convoys.start(b)
	b.scheduler.wait.start(b.scheduler)
	go b.forwarder.run(b.forwarder.move) // ends by forwarder.stop in Close, which waits for it
	go b.scheduler.run(b.scheduler.fire) // ends by scheduler.stop, likewise
	go b.expirer.run(b.expirer.expire)   // ends by expirer.stop, likewise
	b.unregister = b.clock.Register(clock.Follower{CatchUp: b.catchUp, Corrected: b.keepTime})
	return b, nil
}

// session identifies this broker as the owner of the exclusive queues that it declares.
func (b *Broker) session() machine.SessionID {
	if b.members.shared.Load() {
		return machine.SessionID(b.members.current())
	}
	return machine.SessionID(b.instance | 1)
}

// queue returns the queue of that name. The error is ErrLocked if it is exclusive to another broker, and a wholeError if it has Shards.
func (b *Broker) queue(name string) (machine.QueueDef, error) {
	t := b.topology.Load()
	def, ok := t.Queue(name)
	switch {
	case !ok && t.Whole(name) != nil:
		return def, wholeError{t.Whole(name)}
	case !ok:
		return def, ErrNotFound
	case def.Exclusive && t.LockedFor(b.session(), def) != nil:
		return def, ErrLocked
	}
	return def, nil
}

// now is the broker's time.
func (b *Broker) now() instant { return b.clock.Now() }

// open returns ErrClosed once Close has begun.
func (b *Broker) open() error {
	if b.closing.Load() {
		return ErrClosed
	}
	return nil
}

// Shutdown drains the broker and closes it. Each Work takes no more deliveries and lets its handlers finish within its
// Grace; then everything is closed as by Close. If ctx ends first the broker is closed at once, which ends the ctx of
// handlers that still run, and the error matches ctx.Err(). In a cluster the node first hands over the queues that it leads.
//
// Shutdown waits for running handlers, so a handler must not wait for Shutdown: it would block until its grace is over.
// Start it with a go statement there.
func (b *Broker) Shutdown(ctx context.Context) error {
	b.drain()
	var late error
	select {
	case <-b.worksDone():
	case <-ctx.Done():
		late = errorf("shutdown: handlers still run: %w", ctx.Err())
	}
	return errors.Join(late, b.Close())
}

func (b *Broker) drain() {
	b.members.handOver()
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.drained {
		b.drained = true
		close(b.draining)
	}
}

// isDrained reports whether the broker has begun to shut down.
func (b *Broker) isDrained() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.drained
}

// worksDone returns a channel that is closed when no Work is running.
func (b *Broker) worksDone() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.works == 0 {
		return chans.Closed
	}
	if b.idle == nil {
		b.idle = make(chan struct{})
	}
	return b.idle
}

// workStarts counts a Work as running, unless the broker is draining. workEnds is its end.
func (b *Broker) workStarts() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.drained {
		return false
	}
	b.works++
	return true
}

func (b *Broker) workEnds() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.works--
	if b.works == 0 && b.idle != nil {
		close(b.idle)
		b.idle = nil
	}
}

// Close closes the broker now. Publishes that were accepted are finished first; those that wait for room end with
// ErrClosed. Subscriptions end with ErrClosed too, and their unacked messages return to the queues without a failure.
// Before that the ctx of each running Handler ends; Close does not wait for the handlers. Closing again returns the
// result of the first Close.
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
	b.mu.Unlock()

	b.drain() // after closing is set, by which Work distinguishes Close from Shutdown
	b.unregister()
	b.inFlight.Close()
	b.watch.close()
	b.members.stop()
	b.placement.stop()
	b.forwarder.stop()
	b.scheduler.stop()
	b.scheduler.wait.stop()
	b.expirer.stop()
	err := errors.Join(b.placement.close(), b.engine.Close())
	if err != nil {
		err = errorf("close: %w", err)
	}
	b.deaths.count()
	b.err = err
	close(b.closed)
	logging.Flush(b.log) // after closed is closed, because the log handler may itself be waiting in Close
	return err
}

// The interface between a broker and the engine that orders and stores its commands, see package engine.
type (
	// Engine supplies ordered, durable logs, see Options.Engine. NewLocalEngine makes one for a single process, and
	// package replicate one for several nodes.
	Engine = engine.Engine
	// Placement says how the queues of a broker are distributed over the shards of an Engine.
	Placement = engine.Placement
	// Log is the ordered log of one shard.
	Log = engine.Log
	// Proposal is one command on its way into a log.
	Proposal = engine.Proposal
	// Ref is the address that a Log gave to a command.
	Ref = engine.Ref
	// Answer is the result of a command, from the Machine.
	Answer = engine.Answer
	// Entry is one command in the order of a log.
	Entry = engine.Entry
	// Bodies counts the references to the commands of a Log.
	Bodies = engine.Bodies
	// Machine is the state that a Log applies its commands to.
	Machine = engine.Machine
)

// Placements of queues, see package engine.
const (
	OneShard      = engine.OneShard
	ShardPerQueue = engine.ShardPerQueue
)

// background does tasks that a machine orders but must not do itself, because they read from the disk or wait for the
// log. One goroutine does them in the order in which they were added. The tasks are not stored: after a crash the
// machine orders them again.
type background[T any] struct {
	done chan struct{} // closed when run has returned
	// over ends when run is to stop; quit ends it.
	over context.Context
	quit context.CancelFunc

	mu      invariant.Mutex // guards below; taken under shard.mu
	waiting []T             // in order
	added   uint64          // tasks ever added
	ready   uint64          // tasks done
	signal  chan struct{}   // capacity 1; sent by add, received by run
}

// prepare must be called first.
func (e *background[T]) prepare() {
	e.done, e.signal = make(chan struct{}), make(chan struct{}, 1)
	e.over, e.quit = context.WithCancel(context.Background())
}

// add appends a task and does not wait.
func (e *background[T]) add(t T) {
	e.mu.Lock()
	e.waiting = append(e.waiting, t)
	e.added++
	e.mu.Unlock()
	chans.Notify(e.signal)
}

// progress returns how many tasks are done, and whether that is all of them.
func (e *background[T]) progress() (done uint64, all bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.ready, e.ready == e.added
}

// stop makes run return after its current task, and waits for that.
func (e *background[T]) stop() {
	e.quit()
	<-e.done
}

// run does the tasks until stop.
func (e *background[T]) run(do func(*T)) {
	defer close(e.done)
	var batch []T
	for e.over.Err() == nil {
		e.mu.Lock()
		e.ready += uint64(len(batch))
		batch = e.waiting
		e.waiting = nil
		e.mu.Unlock()
		for i := range batch {
			if e.over.Err() != nil {
				return
			}
			do(&batch[i])
		}
		if len(batch) == 0 {
			select {
			case <-e.signal:
			case <-e.over.Done():
			}
		}
	}
}

// elsewhere reports whether another node does what the machine of s orders. By the rules for leaders the log says so.
func (b *Broker) elsewhere(s *shard) bool { return b.members.shared.Load() && !s.leads.Load() }

// orderedAnew reports whether a task that failed with err need not be repeated, because the machine will order it
// again: when this node leads again, or when the broker is opened again.
func orderedAnew(err error) bool {
	return slices.ContainsFunc([]error{ErrNotLeader, ErrStorage, ErrClosed}, func(over error) bool { return errors.Is(err, over) })
}
