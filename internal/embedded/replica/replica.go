package replica

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/consumer"
	"github.com/boursemq/bourse/internal/embedded/replicastate"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Replica is a log with its state machine. It applies the commands of the log, and passes the effects on to its parts. It implements
// logapi.Machine and logapi.Sharer.
type Replica struct {
	// These are fixed before the first proposal.
	Log       *commandlog.Log
	State     *replicastate.State
	Consumers *consumer.Set
	IsGroup   bool     // the replica is a Raft group that any number of queues share
	Base      *Replica // for an overlay, the replica of its durable queue; nil otherwise
	env       *Env
	initial   func() *machine.Machine // returns the machine before the first command

	// The parts that callers use.
	Queues       Queues
	Metadata     Metadata
	Browser      Browser
	Transfers    Transfers
	DeadLetters  DeadLetters
	Leader       Leadership
	Leases       LeaseRenewer
	WallClock    WallClock
	Setbacks     Setbacks
	Backpressure Backpressure
	Fsync        Fsync
	LongCommands LongCommands
	Drafts       Drafts
	Placer       QueuePlacer
	Overlay      OverlaySync
	Arrivals     Arrivals
	Jobs         Jobs
	Flows        Flows
	Backups      Backups
	Stats        Stats

	// The parts that only the replica uses.
	feeds    *consumer.Feeds
	bodies   bodyReader
	ids      idIndexes
	timer    timer
	memory   memoryAccount
	problems problemWatch

	effects    []machine.Effect // reused by Apply; guarded by the replica lock
	logClosing atomic.Bool      // EndClose has been called
}

// core is what nearly every part needs: the broker's environment, the log, and the machine with the replica lock. Parts embed it.
type core struct {
	env   *Env
	log   *commandlog.Log
	state *replicastate.State
}

// alone reports whether the replica is the only copy of its state.
func (c *core) alone() bool { return c.log.InMemory() || c.env.Mode.Alone() }

// MetadataNumber is the number of the replica that holds the topology. In a single process it also holds all durable queues.
const MetadataNumber = 1

// New returns a replica whose log the engine stores. Nothing may be proposed before Opened. initial returns the machine before the first
// command, and is called again whenever the replica becomes a proxy.
func New(env *Env, number uint64, initial func() *machine.Machine) *Replica {
	r := assemble(env, initial(), commandlog.New(&env.Env, env.Mode, number, commandlog.Stored), nil)
	r.initial = initial
	return r
}

// OpenInMemory returns an open replica of m on a log in memory. For an overlay, base is the replica of the durable queue. For a transient
// queue it is nil.
func OpenInMemory(env *Env, id model.QueueID, m *machine.Machine, base *Replica) *Replica {
	kind := commandlog.Transient
	if base != nil {
		kind = commandlog.Overlay
	}
	r := assemble(env, m, commandlog.New(&env.Env, env.Mode, topology.OwnLog(id), kind), base)
	r.Lead(true)
	r.Opened(localengine.NewMemoryLog(r, &env.Gate))
	return r
}

// OpenLocal returns the open replica for the local queues of a session of this node.
func OpenLocal(env *Env, session uint32) *Replica {
	r := newLocal(env, session)
	r.Lead(true)
	r.Opened(localengine.NewMemoryLog(r, &env.Gate))
	return r
}

// OpenLocalProxy returns an open proxy for the replica that OpenLocal has returned on another node.
func OpenLocalProxy(env *Env, session uint32, log logapi.Asker) *Replica {
	r := newLocal(env, session)
	r.Visit()
	r.Opened(log)
	return r
}

func newLocal(env *Env, session uint32) *Replica {
	r := assemble(env, machine.NewGroupMachine(), commandlog.New(&env.Env, env.Mode, topology.LocalLog(session), commandlog.Local), nil)
	r.initial = machine.NewGroupMachine
	return r
}

// assemble makes the parts of a replica, and gives each the other parts that it needs.
func assemble(env *Env, m *machine.Machine, log *commandlog.Log, base *Replica) *Replica {
	if !log.FollowsRules() { // its log is in memory and is never replayed, so it needs no command for this
		m.SetRules(machine.RulesLatest)
	}
	state := replicastate.New(&env.Env, m)
	r := &Replica{Log: log, State: state, IsGroup: m.Role == machine.RoleGroup, Base: base, env: env}
	c := core{env: env, log: log, state: state}

	consumers := consumer.Config{Env: &env.Env, Cluster: env.Mode, Log: log, State: state, Replica: forConsumers{r}}
	if base != nil {
		consumers.Base = base.State
		r.Overlay = OverlaySync{core: c, base: base.State}
	}
	r.Consumers = consumer.NewSet(consumers)
	r.feeds = consumer.NewFeeds(&env.Env, log, state)

	r.Setbacks = Setbacks{core: c}
	r.Leader = Leadership{
		core: c, replica: r, consumers: r.Consumers, setbacks: &r.Setbacks, letters: &r.DeadLetters, sessionErr: errNoSession,
	}
	r.Leases = LeaseRenewer{core: c, leader: &r.Leader}
	r.LongCommands = LongCommands{core: c, leader: &r.Leader, consumers: r.Consumers, preparing: make(chan struct{}, 1)}
	r.WallClock = WallClock{core: c, leader: &r.Leader, longCommands: &r.LongCommands, setbacks: &r.Setbacks}
	r.timer = timer{core: c, leader: &r.Leader, longCommands: &r.LongCommands, wallClock: &r.WallClock, consumers: r.Consumers}

	r.Backpressure = Backpressure{core: c, leader: &r.Leader, full: make(map[model.QueueID]*fullQueue)}
	r.Fsync = Fsync{core: c, leader: &r.Leader}
	r.Drafts = Drafts{core: c}
	if m.Role.Declares() {
		r.Drafts.drafting = make(chan struct{}, 1)
	}
	r.Placer = QueuePlacer{core: c, leader: &r.Leader}
	r.Transfers = Transfers{core: c}
	r.DeadLetters = DeadLetters{core: c}

	r.Queues = Queues{core: c, leader: &r.Leader, isGroup: r.IsGroup}
	r.Metadata = Metadata{state: state}
	r.bodies = bodyReader{core: c}
	r.ids = idIndexes{core: c}
	r.Browser = Browser{core: c, bodies: &r.bodies, fsync: &r.Fsync, ids: &r.ids}
	r.Arrivals = Arrivals{core: c, bodies: &r.bodies, browser: &r.Browser}
	r.Jobs = Jobs{core: c, leader: &r.Leader, fsync: &r.Fsync}
	r.Flows = Flows{core: c, leader: &r.Leader}
	r.Backups = Backups{core: c}
	r.problems = problemWatch{core: c, consumers: r.Consumers}
	r.problems.noWorker = noWorkerWatch{core: c, created: env.Now(), watchLocked: r.problems.watchLocked}
	r.Stats = Stats{core: c, backpressure: &r.Backpressure, problems: &r.problems}
	r.memory = memoryAccount{env: env, inMemory: log.InMemory(), shares: shareWatch{core: c, consumers: r.Consumers}}
	return r
}

// Opened gives the replica its log, and starts the work that had to wait for it.
func (r *Replica) Opened(log logapi.Log) {
	r.State.Lock()
	defer r.State.Unlock()
	r.Log.Open(log)
	if local := r.Log.Local(); local != nil {
		local.ApplyEarly(r.Consumers.ReleaseDurable)
		if local.InMemory() {
			r.env.Gate.AlwaysAllowShortQueues()
		}
	}
	r.Stats.beginCountingLocked(nil)
	r.Queues.reportEndingLocked()
	r.Leader.logOpenedLocked()
	r.problems.appliedLocked()
}

// Alone reports whether the replica is the only copy of its state.
func (r *Replica) Alone() bool { return r.Log.InMemory() || r.env.Mode.Alone() }

// Flush is Log.AwaitCurrent, and also waits for the commands that this node has proposed without waiting, such as acks.
func (r *Replica) Flush(ctx context.Context) error {
	_, err := r.Log.Call(ctx, commandlog.LazilyEvenIfFull, machine.AppendTick)
	if err == nil && r.State.IsProxy() { // the next host call may go to another host than the one that has answered
		err = r.Log.AwaitCurrent(ctx)
	}
	return err
}

// Close ends the consumers and closes the log. why, which must not be nil, is the error that consumers and waiting calls get.
func (r *Replica) Close(why error) error {
	r.BeginClose(why)
	return r.EndClose()
}

// BeginClose is the first half of Close: it ends the consumers and the waiting calls, and proposes the last commands.
//
// One command removes all consumers together. If they were detached one by one, the messages of the first would be delivered to the next.
// That command comes after all acks, nacks and rejects that the consumers have accepted. It also opens another session, so a later attach
// is refused.
func (r *Replica) BeginClose(why error) {
	r.Log.SetQueueGone(errors.Is(why, engine.ErrQueueGone))
	r.State.Lock()
	r.logDeletionsAtCloseLocked(why)
	r.State.BeginCloseLocked(why)
	r.timer.setTickLocked(0)
	r.LongCommands.stopTimerLocked()
	r.problems.stopTimerLocked()
	r.Drafts.dropLocked()
	r.State.CheckConditionsLocked()
	watches := r.Jobs.takeWatchesLocked()
	r.State.Unlock()
	watches.fail(why)
	r.Backpressure.endWaits(why)
	r.Consumers.Close(why)
	r.env.Mode.Leave(r)
	r.Backups.releaseAll()
	r.ids.close()
}

// EndClose is the second half of Close: it closes the log.
func (r *Replica) EndClose() error {
	r.logClosing.Store(true)
	err := r.Log.Engine().Close()
	r.State.WaitForGoroutines()
	r.State.Lock()
	defer r.State.Unlock()
	r.Stats.collectAllLocked()
	r.memory.releaseLocked()
	return err
}
