package embedded

import (
	"context"
	"errors"
	"hash/maphash"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/embedded/replicaset"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Options are the settings of a node, with their defaults filled in. bourse.Options describes them.
type Options struct {
	Clock                        *clock.Keeper
	Log                          *slog.Logger
	Compress                     bool
	ScheduleWait                 time.Duration
	MaxPending, MaxBodyBytes     int
	MaxPendingBytes, MemoryLimit int64
	Limits                       topology.Limits
}

// Node is the backend.Backend whose queues are in this process.
type Node struct {
	replica.Env
	opts       Options // fixed after Open, like all fields above hasAMQP
	Mode       replicaset.Mode
	engine     engine.Engine
	Placement  *replicaset.Placement
	forwarder  *forwarder
	scheduler  *scheduler
	courier    *courier
	deaths     deathLog
	instance   uint64 // random; the first half of the message ids that this node generates
	unregister func() // stops following the clock

	hasAMQP       atomic.Bool  // engine.FeatureAMQP is known to have started, so that a publish need not ask
	redeclared    atomic.Int64 // bytes that redeclare has spent since the log last accepted a declaration
	routeCache    routeCache
	syncPublishes sync.Pool // of *syncPublish; per node, because a channel made in a synctest bubble must stay in it
	_             [64]byte
	convoys       convoys
	_             [64]byte      // these counters change with every message, so each has its own cache line
	made          atomic.Uint64 // number of generated message ids; written by publishers
	_             [64]byte
	published     atomic.Uint64 // number of confirmed publishes; written by the log
	_             [64]byte
	unroutable    atomic.Uint64
	strays        logging.Once[string] // missing queues for which a dropped message was logged

	pullers pullers
	servers backend.Servers
}

// Open recovers the queues of e and starts the background goroutines. After an error the caller must close e.
func Open(ctx context.Context, e engine.Engine, opts Options) (*Node, error) {
	kind := e.Placement()
	if kind != engine.OneShard && kind != engine.ShardPerQueue {
		return nil, engine.Invalid("Options.Engine", "its placement is %d, which is neither OneShard nor ShardPerQueue", kind)
	}
	n := &Node{opts: opts, engine: e, instance: brokerenv.RandomID(), pullers: pullers{all: make(map[pullerKey]*puller)}}
	n.Clock = opts.Clock
	n.Guard = guard.Guard{Log: opts.Log}
	n.Log = opts.Log
	n.Compresses = opts.Compress
	n.Gate.Init(opts.MaxPending, opts.MaxPendingBytes, opts.MemoryLimit)
	n.Bodies.Init(opts.MemoryLimit)
	n.routeCache.seed = maphash.MakeSeed()
	n.forwarder = &forwarder{node: n}
	n.forwarder.Init()
	n.forwarder.order.forwarder = n.forwarder
	n.scheduler = &scheduler{node: n, copied: make(map[string]copies)}
	n.scheduler.Init()
	n.deaths.node = n
	n.On.DeadLetter = func(e *machine.Effect) { n.forwarder.Add(forwardTask{Effect: *e}) }
	n.On.DeadLetterDropped = func(def model.QueueDef, e *machine.Effect) {
		n.deaths.died("a message is dropped, since its queue discards dead letters", def, "", e)
	}
	n.On.FlushDeadLetters = n.forwarder.flush
	n.On.ScheduleDue = n.scheduler.Add
	n.courier = newCourier(n)
	n.On.FlowEvents = n.courier.order
	n.Placement = replicaset.NewPlacement(&n.Env, e, func() {
		n.routeCache.forget()
		n.courier.rerouted()
	})
	n.Mode = n.Placement.Mode
	if err := n.Placement.Start(ctx); err != nil {
		return nil, err
	}
	n.convoys.start(n)
	n.courier.start()
	n.scheduler.wait.start(n.scheduler)
	go n.forwarder.Run(n.forwarder.order.take) // Close stops it and waits
	go n.scheduler.Run(n.scheduler.runDue)     // likewise
	n.unregister = n.Clock.Register(clock.Follower{CatchUp: n.catchUp, Corrected: n.keepTime})
	return n, nil
}

func (n *Node) Topology() (*topology.Topology, model.SessionID) {
	return n.Routes.Load(), n.Mode.Session()
}

func (n *Node) Known() *topology.Topology { return n.Routes.Load() }

func (n *Node) HandOver() { n.Mode.HandOver() }

func (n *Node) Close() error {
	n.Closing.Store(true)
	n.unregister()
	n.Gate.Close()
	n.Placement.Stop()
	n.forwarder.Stop()
	n.scheduler.Stop()
	n.courier.stop()
	n.scheduler.wait.stop()
	defer n.deaths.flush()
	return errors.Join(n.Placement.Close(), n.engine.Close())
}

// catchUp returns when all earlier proposals have been applied, and reports whether the node is then idle. A test clock calls it.
func (n *Node) catchUp() bool {
	before, idle := n.backgroundDone()
	if !n.Mode.Alone() {
		return idle // a cluster may have no leader, so a proposal could block
	}
	for _, r := range n.Placement.All() { // errors are ignored: a replica that fails has no more work
		if r.Leader.AwaitServing(context.Background()) == nil {
			_, _ = r.Log.Call(context.Background(), commandlog.Lazily, machine.AppendTick)
		}
	}
	done, still := n.backgroundDone()
	return idle && still && done == before
}

// backgroundDone returns the number of finished background tasks, and whether none is pending.
func (n *Node) backgroundDone() (done uint64, all bool) {
	moved, allMoved := n.forwarder.Progress()
	fired, allFired := n.scheduler.Progress()
	retired, allRetired := n.Placement.Expirer.Progress()
	return moved + fired + retired, allMoved && allFired && allRetired
}

// keepTime tells all replicas that the wall clock was corrected.
func (n *Node) keepTime() {
	for _, r := range n.Placement.All() {
		r.WallClock.Sync()
	}
}
