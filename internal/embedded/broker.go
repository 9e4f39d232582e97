package embedded

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/embedded/replicaset"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Options are the settings of a Broker, with their defaults filled in. bourse.Options describes them.
type Options struct {
	Clock                        *clock.Keeper
	Log                          *slog.Logger
	Compress                     bool
	ScheduleWait                 time.Duration
	MaxPending, MaxBodyBytes     int
	MaxPendingBytes, MemoryLimit int64
	Limits                       topology.Limits
}

// Broker is the backend.Backend whose queues are in this process. That interface documents its exported methods.
type Broker struct {
	replica.Env
	opts        Options // fixed after Open, like all fields above hasAMQP
	Mode        replicaset.Mode
	engine      logapi.Engine
	Replicas    *replicaset.Set
	forwarder   *forwarder
	scheduler   *scheduler
	flowRelay   *flowRelay
	deadLetters deadLetterLog
	memoryAlarm *memoryAlarm
	histories   *historyKeeper
	scrubber    *scrubber
	cycles      *cycleBreaker
	unregister  func() // stops following the clock

	redeclared    atomic.Int64  // bytes that redeclare has spent since the log last accepted a declaration
	clusterID     atomic.Uint64 // see Identity
	routeCache    routeCache
	syncPublishes sync.Pool // of *syncPublish; not global, because a channel made in a synctest bubble must stay in it
	_             [64]byte
	batcher       autoBatcher
	_             [64]byte      // this counter changes with every message, so it has its own cache line
	published     atomic.Uint64 // number of confirmed publishes; written by the log
	_             [64]byte
	unroutable    atomic.Uint64
	missingQueues logging.Once[string] // missing queues for which a dropped message was logged

	lastBackup      atomic.Pointer[time.Time] // nil before the first
	getter          *getter
	early           earlyBacklog
	servers         backend.Servers
	topologyChanges topologyChanges

	stopped chan struct{} // closed when stop has returned
	stopErr error         // its result
}

// Open recovers the queues of e and starts the background goroutines. After an error the caller must close e.
func Open(ctx context.Context, e logapi.Engine, opts Options) (*Broker, error) {
	b := &Broker{opts: opts, engine: e, stopped: make(chan struct{})}
	b.getter = newGetter(b, model.ClientLease{})
	b.Clock = opts.Clock
	b.Guard = guard.Guard{Log: opts.Log}
	b.Log = opts.Log
	b.Compresses = opts.Compress
	b.MaxBodyBytes = opts.MaxBodyBytes
	b.Gate.Init(opts.MaxPending, opts.MaxPendingBytes, opts.MemoryLimit, opts.Clock.AfterFunc)
	b.Bodies.Init(opts.MemoryLimit)
	b.routeCache.seed = maphash.MakeSeed()
	b.forwarder = newForwarder(b)
	b.scheduler = &scheduler{broker: b, copied: make(map[string]runCopies), sending: make(map[string]model.ScheduleID)}
	b.scheduler.Init()
	b.deadLetters.broker = b
	b.early.init(b)
	// Replicas cannot import this package, so Replica.Apply reaches the background workers through these hooks.
	b.On.DeadLetter = b.forwarder.addEffect
	b.On.DeadlineMissed = func(e *machine.Effect) { b.forwarder.addEffect(e, 0) }
	b.On.DeadLetterDropped = func(def model.QueueDef, e *machine.Effect) {
		b.deadLetters.died("a message is dropped, since its queue discards dead letters", def, "", e)
	}
	b.On.FlushDeadLetters = b.forwarder.flush
	b.On.NameWorker = func(queue string, id model.ConsumerID) string { return b.workerNames().of(queue, id).String() }
	b.On.ScheduleDue = b.scheduler.add
	b.flowRelay = newFlowRelay(b)
	b.On.FlowEvents = b.flowRelay.add
	b.Replicas = replicaset.New(&b.Env, e, func() {
		b.routeCache.forget()
		b.flowRelay.rerouted()
		b.topologyChanges.announce()
	})
	b.Mode = b.Replicas.Mode
	b.Process = thisProcess
	b.Tracer = backend.TracerOf(ctx)
	b.History.Check = make(chan struct{}, 1)
	b.History.EraseAll = make(chan chan struct{})
	b.Erasures.Changed = make(chan struct{}, 1)
	b.HandlerWaits.Changed = make(chan struct{}, 1)
	if err := b.Replicas.Start(ctx); err != nil {
		return nil, err
	}
	b.batcher.start(b)
	b.flowRelay.start()
	b.memoryAlarm = startMemoryAlarm(b)
	b.histories = startHistoryKeeper(b)
	b.scrubber = startScrubber(b)
	b.cycles = startCycleBreaker(b)
	b.scheduler.wait.start(b.scheduler)
	go b.forwarder.Run(b.forwarder.order.take) // Close stops it and waits
	go b.scheduler.Run(b.scheduler.take)       // likewise
	b.unregister = b.Clock.Register(clock.Follower{CatchUp: b.catchUp, Corrected: b.keepTime})
	b.Disk.OnFailure(func() { _ = b.stopOnce() }) // Close reports the failure
	b.keepOriginInBucket(ctx)
	return b, nil
}

func (b *Broker) Topology(context.Context) (*topology.Topology, error) { return b.Routes.Load(), nil }

func (b *Broker) Session() model.SessionID { return b.Mode.Session() }

func (*Broker) Briefly(ctx context.Context) (context.Context, context.CancelFunc) {
	return ctx, func() {}
}

func (b *Broker) Known() *topology.Topology { return b.Routes.Load() }

// HasLocalQueues reports whether some node may have exclusive queues in its memory. Package amqp finds this method by its name.
func (b *Broker) HasLocalQueues() bool { return b.Replicas.HasLocalQueues() }

// IsLocalQueue reports whether a queue is one of those. Package amqp finds this method by its name too.
func (b *Broker) IsLocalQueue(name string) bool {
	known := b.Known()
	q, ok := known.Queue(name)
	return ok && known.IsLocal(q.ID)
}

func (b *Broker) HandOver() {
	b.early.stop()
	b.Mode.HandOver()
}

func (b *Broker) Close() error {
	err := b.Disk.UnlessStuck(func() error { return errors.Join(b.stopOnce(), b.engine.Close()) })
	return cmp.Or(b.Disk.Failure(), err)
}

// stopOnce stops the broker, or waits until another call has done so. Close calls it, and so does the failure of the node, which thereby
// ends every wait.
func (b *Broker) stopOnce() error {
	if b.Closing.CompareAndSwap(false, true) {
		b.stopErr = b.stop()
		close(b.stopped)
	}
	<-b.stopped
	return b.stopErr
}

// stop ends the background work, the consumers and the calls that wait, and closes the logs.
func (b *Broker) stop() error {
	b.unregister()
	b.Gate.Close(b.Closed())
	b.early.drain()
	b.memoryAlarm.stop()
	b.histories.stop()
	b.scrubber.stop()
	b.cycles.stop()
	b.Replicas.Stop()
	b.forwarder.Stop()
	b.scheduler.Stop()
	b.flowRelay.stop()
	b.scheduler.wait.stop()
	defer b.deadLetters.flush()
	err := b.Replicas.Close()
	return errors.Join(err, b.early.closeErr())
}

// catchUp returns when all earlier proposals have been applied, and reports whether the broker is then idle. A test clock calls it.
func (b *Broker) catchUp() bool {
	before, idle := b.backgroundDone()
	if !b.Mode.Alone() {
		return idle // a cluster may have no leader, so a proposal could block
	}
	for _, r := range b.Replicas.All() { // errors are ignored: a replica that fails has no more work
		if r.Leader.AwaitServing(context.Background()) == nil {
			_, _ = r.Log.Call(context.Background(), commandlog.Lazily, machine.AppendTick)
		}
	}
	done, still := b.backgroundDone()
	return idle && still && done == before
}

// backgroundDone returns the number of finished background tasks, and whether none is pending.
func (b *Broker) backgroundDone() (done uint64, all bool) {
	moved, allMoved := b.forwarder.Progress()
	ran, allRan := b.scheduler.Progress()
	retired, allRetired := b.Replicas.Expirer.Progress()
	relayed, allRelayed := b.flowRelay.progress()
	return moved + ran + retired + relayed, allMoved && allRan && allRetired && allRelayed
}

// keepTime tells all replicas that the wall clock was corrected.
func (b *Broker) keepTime() {
	for _, r := range b.Replicas.All() {
		r.WallClock.Sync()
	}
}
