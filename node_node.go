package bourse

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
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
)

// nodeOptions are the settings of a node, with their defaults filled in. bourse.Options describes them.
type nodeOptions struct {
	clock                        *clock.Keeper
	log                          *slog.Logger
	compress                     bool
	scheduleWait                 time.Duration
	maxPending, maxBodyBytes     int
	maxPendingBytes, memoryLimit int64
	limits                       machine.TopologyLimits
}

// node is the backend whose queues are in this process. It implements backend.Backend.
type node struct {
	env
	opts       nodeOptions // fixed after openNode, as all above redeclared
	mode       mode
	engine     Engine
	placement  *placement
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

// openNode recovers the queues of e. After an error the caller must close e.
func openNode(ctx context.Context, e Engine, opts nodeOptions) (*node, error) {
	kind := e.Placement()
	if kind != OneShard && kind != ShardPerQueue {
		return nil, engine.Invalid("Options.Engine", "its placement is %d, which is neither OneShard nor ShardPerQueue", kind)
	}
	b := &node{opts: opts, engine: e, instance: RandomID(), pullers: pullers{all: make(map[pullerKey]*puller)}}
	b.clock, b.log, b.guard, b.compresses = opts.clock, opts.log, guard.Guard{Log: opts.log}, opts.compress
	b.inFlight.Open(opts.maxPending, opts.maxPendingBytes, opts.memoryLimit)
	b.routeCache.seed = maphash.MakeSeed()
	b.forwarder = newForwarder(b)
	b.scheduler = newScheduler(b)
	b.deaths.b = b
	b.on.dying = func(e *machine.Effect) { b.forwarder.add(order{Effect: *e}) }
	b.on.dropped = func(def machine.QueueDef, e *machine.Effect) {
		b.deaths.died("a message is dropped, since its queue discards what dies", def, "", e)
	}
	b.on.due = b.scheduler.add
	b.placement = newPlacement(&b.env, e, b.routeCache.forget)
	b.mode = b.placement.mode
	if err := b.placement.start(ctx); err != nil {
		return nil, err
	}
	b.convoys.start(b)
	b.scheduler.wait.start(b.scheduler)
	go b.forwarder.run(b.forwarder.move) // ends by forwarder.stop in Close, which waits for it
	go b.scheduler.run(b.scheduler.fire) // ends by scheduler.stop, likewise
	b.unregister = b.clock.Register(clock.Follower{CatchUp: b.catchUp, Corrected: b.keepTime})
	return b, nil
}

// Topology implements backend.Follower.
func (b *node) Topology() (*machine.Topology, machine.SessionID) {
	return b.topology.Load(), b.mode.session()
}

// HandOver implements backend.Backend.
func (b *node) HandOver() { b.mode.handOver() }

// Close implements backend.Backend.
func (b *node) Close() error {
	b.closing.Store(true)
	b.unregister()
	b.inFlight.Close()
	b.placement.stop()
	b.forwarder.stop()
	b.scheduler.stop()
	b.scheduler.wait.stop()
	defer b.deaths.count()
	return errors.Join(b.placement.close(), b.engine.Close())
}

// catchUp returns when all earlier proposals have been applied. It reports whether that left nothing more to do.
func (b *node) catchUp() bool {
	before, idle := b.backgroundDone()
	if !b.mode.alone() {
		return idle // an engine of several nodes may be without a leader
	}
	for _, s := range b.placement.all() { // an error means that nothing happens there any more
		if s.serves(context.Background()) == nil {
			_, _ = s.call(context.Background(), lazily, machine.AppendTick)
		}
	}
	done, still := b.backgroundDone()
	return idle && still && done == before
}

// backgroundDone returns how many background tasks are done, and whether that is all of them.
func (b *node) backgroundDone() (done uint64, all bool) {
	moved, allMoved := b.forwarder.progress()
	fired, allFired := b.scheduler.progress()
	retired, allRetired := b.placement.expirer.progress()
	return moved + fired + retired, allMoved && allFired && allRetired
}

// keepTime tells all machines of a correction of the clock.
func (b *node) keepTime() {
	for _, s := range b.placement.all() {
		s.keepTime()
	}
}
