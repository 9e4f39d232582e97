package node

import (
	"context"
	"errors"
	"hash/maphash"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/cluster"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// Options are the settings of a node, with their defaults filled in. bourse.Options describes them.
type Options struct {
	Clock                        *clock.Keeper
	Log                          *slog.Logger
	Compress                     bool
	ScheduleWait                 time.Duration
	MaxPending, MaxBodyBytes     int
	MaxPendingBytes, MemoryLimit int64
	Limits                       machine.TopologyLimits
}

// Node is the backend whose queues are in this process. It implements backend.Backend.
type Node struct {
	replica.Env
	opts       Options // fixed after openNode, as all above redeclared
	Mode       cluster.Mode
	engine     engine.Engine
	Placement  *cluster.Placement
	forwarder  *forwarder
	scheduler  *scheduler
	deaths     deathLog
	instance   uint64 // random; the first half of the message ids that this node generates
	unregister func() // from a TestClock

	redeclared atomic.Int64 // bytes that redeclare has spent since the log last accepted a declaration
	routeCache routeCache
	waitings   sync.Pool // of *waiting. Each node has its own: a channel made in a synctest bubble must stay in it
	_          [64]byte
	convoys    convoys
	_          [64]byte      // each counter changes with each message, so it has a cache line of its own
	made       atomic.Uint64 // message ids generated; by publishers
	_          [64]byte
	published  atomic.Uint64 // by the log
	_          [64]byte
	unroutable atomic.Uint64
	strays     logging.Once[string] // queue names of dropped messages that no queue has

	pullers pullers
}

// Open recovers the queues of e. After an error the caller must close e.
func Open(ctx context.Context, e engine.Engine, opts Options) (*Node, error) {
	kind := e.Placement()
	if kind != engine.OneShard && kind != engine.ShardPerQueue {
		return nil, engine.Invalid("Options.Engine", "its placement is %d, which is neither OneShard nor ShardPerQueue", kind)
	}
	b := &Node{opts: opts, engine: e, instance: replica.RandomID(), pullers: pullers{all: make(map[pullerKey]*puller)}}
	b.Clock, b.Log, b.Guard, b.Compresses = opts.Clock, opts.Log, guard.Guard{Log: opts.Log}, opts.Compress
	b.Gate.Open(opts.MaxPending, opts.MaxPendingBytes, opts.MemoryLimit)
	b.routeCache.seed = maphash.MakeSeed()
	b.forwarder = newForwarder(b)
	b.scheduler = newScheduler(b)
	b.deaths.b = b
	b.On.Dying = func(e *machine.Effect) { b.forwarder.Add(order{Effect: *e}) }
	b.On.Dropped = func(def machine.QueueDef, e *machine.Effect) {
		b.deaths.died("a message is dropped, since its queue discards what dies", def, "", e)
	}
	b.On.Due = b.scheduler.Add
	b.Placement = cluster.NewPlacement(&b.Env, e, b.routeCache.forget)
	b.Mode = b.Placement.Mode
	if err := b.Placement.Start(ctx); err != nil {
		return nil, err
	}
	b.convoys.start(b)
	b.scheduler.wait.start(b.scheduler)
	go b.forwarder.Run(b.forwarder.move) // ends by forwarder.stop in Close, which waits for it
	go b.scheduler.Run(b.scheduler.fire) // ends by scheduler.stop, likewise
	b.unregister = b.Clock.Register(clock.Follower{CatchUp: b.catchUp, Corrected: b.keepTime})
	return b, nil
}

// Topology implements backend.Follower.
func (b *Node) Topology() (*machine.Topology, machine.SessionID) {
	return b.Routes.Load(), b.Mode.Session()
}

// HandOver implements backend.Backend.
func (b *Node) HandOver() { b.Mode.HandOver() }

// Close implements backend.Backend.
func (b *Node) Close() error {
	b.Closing.Store(true)
	b.unregister()
	b.Gate.Close()
	b.Placement.Stop()
	b.forwarder.Stop()
	b.scheduler.Stop()
	b.scheduler.wait.stop()
	defer b.deaths.count()
	return errors.Join(b.Placement.Close(), b.engine.Close())
}

// catchUp returns when all earlier proposals have been applied. It reports whether that left nothing more to do.
func (b *Node) catchUp() bool {
	before, idle := b.backgroundDone()
	if !b.Mode.Alone() {
		return idle // an engine of several nodes may be without a leader
	}
	for _, s := range b.Placement.All() { // an error means that nothing happens there any more
		if s.Serves(context.Background()) == nil {
			_, _ = s.Call(context.Background(), replica.Lazily, machine.AppendTick)
		}
	}
	done, still := b.backgroundDone()
	return idle && still && done == before
}

// backgroundDone returns how many background tasks are done, and whether that is all of them.
func (b *Node) backgroundDone() (done uint64, all bool) {
	moved, allMoved := b.forwarder.Progress()
	fired, allFired := b.scheduler.Progress()
	retired, allRetired := b.Placement.Expirer.Progress()
	return moved + fired + retired, allMoved && allFired && allRetired
}

// keepTime tells all machines of a correction of the clock.
func (b *Node) keepTime() {
	for _, s := range b.Placement.All() {
		s.KeepTime()
	}
}
