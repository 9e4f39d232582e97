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

	redeclared    atomic.Int64 // bytes that redeclare has spent since the log last accepted a declaration
	routeCache    routeCache
	syncPublishes sync.Pool // of *waiting. Each node has its own: a channel made in a synctest bubble must stay in it
	_             [64]byte
	convoys       convoys
	_             [64]byte      // each counter changes with each message, so it has a cache line of its own
	made          atomic.Uint64 // message ids generated; by publishers
	_             [64]byte
	published     atomic.Uint64 // by the log
	_             [64]byte
	unroutable    atomic.Uint64
	strays        logging.Once[string] // queue names of dropped messages that no queue has

	pullers pullers
}

// Open recovers the queues of e. After an error the caller must close e.
func Open(ctx context.Context, e engine.Engine, opts Options) (*Node, error) {
	kind := e.Placement()
	if kind != engine.OneShard && kind != engine.ShardPerQueue {
		return nil, engine.Invalid("Options.Engine", "its placement is %d, which is neither OneShard nor ShardPerQueue", kind)
	}
	n := &Node{opts: opts, engine: e, instance: replica.RandomID(), pullers: pullers{all: make(map[pullerKey]*puller)}}
	n.Clock, n.Log, n.Guard, n.Compresses = opts.Clock, opts.Log, guard.Guard{Log: opts.Log}, opts.Compress
	n.Gate.Open(opts.MaxPending, opts.MaxPendingBytes, opts.MemoryLimit)
	n.routeCache.seed = maphash.MakeSeed()
	n.forwarder = newForwarder(n)
	n.scheduler = newScheduler(n)
	n.deaths.node = n
	n.On.Dying = func(e *machine.Effect) { n.forwarder.Add(forwardTask{Effect: *e}) }
	n.On.Dropped = func(def machine.QueueDef, e *machine.Effect) {
		n.deaths.died("a message is dropped, since its queue discards what dies", def, "", e)
	}
	n.On.Due = n.scheduler.Add
	n.Placement = cluster.NewPlacement(&n.Env, e, n.routeCache.forget)
	n.Mode = n.Placement.Mode
	if err := n.Placement.Start(ctx); err != nil {
		return nil, err
	}
	n.convoys.start(n)
	n.scheduler.wait.start(n.scheduler)
	go n.forwarder.Run(n.forwarder.forward) // ends by forwarder.stop in Close, which waits for it
	go n.scheduler.Run(n.scheduler.runDue)  // ends by scheduler.stop, likewise
	n.unregister = n.Clock.Register(clock.Follower{CatchUp: n.catchUp, Corrected: n.keepTime})
	return n, nil
}

// Topology implements backend.Follower.
func (n *Node) Topology() (*machine.Topology, machine.SessionID) {
	return n.Routes.Load(), n.Mode.Session()
}

// HandOver implements backend.Backend.
func (n *Node) HandOver() { n.Mode.HandOver() }

// Close implements backend.Backend.
func (n *Node) Close() error {
	n.Closing.Store(true)
	n.unregister()
	n.Gate.Close()
	n.Placement.Stop()
	n.forwarder.Stop()
	n.scheduler.Stop()
	n.scheduler.wait.stop()
	defer n.deaths.flush()
	return errors.Join(n.Placement.Close(), n.engine.Close())
}

// catchUp returns when all earlier proposals have been applied. It reports whether that left nothing more to do.
func (n *Node) catchUp() bool {
	before, idle := n.backgroundDone()
	if !n.Mode.Alone() {
		return idle // an engine of several nodes may be without a leader
	}
	for _, r := range n.Placement.All() { // an error means that nothing happens there any more
		if r.Serves(context.Background()) == nil {
			_, _ = r.Call(context.Background(), replica.Lazily, machine.AppendTick)
		}
	}
	done, still := n.backgroundDone()
	return idle && still && done == before
}

// backgroundDone returns how many background tasks are done, and whether that is all of them.
func (n *Node) backgroundDone() (done uint64, all bool) {
	moved, allMoved := n.forwarder.Progress()
	fired, allFired := n.scheduler.Progress()
	retired, allRetired := n.Placement.Expirer.Progress()
	return moved + fired + retired, allMoved && allFired && allRetired
}

// keepTime tells all machines of a correction of the clock.
func (n *Node) keepTime() {
	for _, r := range n.Placement.All() {
		r.KeepTime()
	}
}
