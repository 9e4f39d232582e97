package replicaset

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Set has the replicas of a broker, and knows the replica of each queue. With logapi.OneShard all durable queues are in the first replica.
// With logapi.ShardPerQueue the first replica is the metadata group, and followtopology.go opens the others. The broker routes by a
// topology only when the replicas of all its queues are open.
type Set struct {
	env          *replica.Env // fixed, as are all above follower
	engine       logapi.Engine
	Node         direct.ClusterNode // nil in a single process
	Directory    direct.Directory
	Mode         Mode
	SeparateLogs bool   // the engine is ShardPerQueue, so no queue is in the first replica
	rerouted     func() // called when the broker routes by another topology
	Expirer      *expirer
	quit         context.CancelFunc // cancels Env.Running
	// First is the replica with replica.MetadataNumber, which has the topology.
	First    *replica.Replica
	done     chan struct{}   // closed when run has returned
	follower direct.GroupLog // the log of First if other nodes have it too, else nil; set by Start

	LateMessages    LateMessages
	queues          replicaMap // with SeparateLogs; each publish reads it
	transientQueues transientQueues
	locals          localQueues
	overlays        overlays       // of the durable queues
	closing         sync.WaitGroup // replicas of transient queues and overlays that are being closed

	followed *topology.Topology // that of the last complete call of follow, which owns it; nil: there was none

	wakes    atomic.Bool // the timer of wakeLater is set
	outdated atomic.Bool // routed < required; stored under mu

	mu         invariant.Mutex             // guards the fields below; a leaf lock that may be taken under a replica lock
	numbers    map[uint64]*replica.Replica // with SeparateLogs, all but First
	newest     *topology.Topology          // the topology of the first replica
	generation uint64                      // number of changes of newest
	routed     uint64                      // generation of the topology that the broker routes by
	required   uint64                      // generation at the last call of requireNewest
	moved      chan struct{}               // closed and replaced when routed changes
	signal     chan struct{}               // capacity 1; sent by wake, received by run
	ended      bool
}

// New returns the Set for the engine e, and fills in the rest of env. Nothing is opened before Start.
func New(env *replica.Env, e logapi.Engine, rerouted func()) *Set {
	rs := &Set{
		env: env, engine: e, SeparateLogs: e.Placement() == logapi.ShardPerQueue, rerouted: rerouted,
		numbers: make(map[uint64]*replica.Replica), done: make(chan struct{}),
		moved: make(chan struct{}), signal: make(chan struct{}, 1),
	}
	rs.locals.set = rs
	rs.LateMessages.set = rs
	rs.LateMessages.opened = env.Clock.Own()
	rs.setMode()
	rs.Expirer = newExpirer(rs)
	env.Mode = rs.Mode
	env.On.TopologyChanged = rs.changed
	env.On.QueueEnding = rs.Expirer.Add
	env.On.ConsumerStuck = rs.endStuck
	env.On.Leading = rs.wake
	env.On.DeleteEnding = rs.Expirer.deleteUnlessStalled
	env.On.Deposed = func(base *replica.Replica) {
		rs.closeOverlays(env.LostLog, func(_ model.QueueID, r *replica.Replica) bool { return r.Base == base })
	}
	env.Running, rs.quit = context.WithCancel(context.Background())
	role, empty := machine.RoleAll, topology.New(topology.Limits{})
	if rs.SeparateLogs {
		role = machine.RoleMetadata
	}
	rs.First = replica.New(env, replica.MetadataNumber, func() *machine.Machine { return machine.NewMachine(role, empty) })
	env.Routes.Store(empty)
	rs.changed(empty)
	return rs
}

// Start opens the first replica and, with ShardPerQueue, those of all queues in its topology.
func (rs *Set) Start(ctx context.Context) (err error) {
	defer func() {
		if err != nil {
			rs.quit()
			rs.Mode.stop()
		}
	}()
	if err := rs.openLog(ctx, rs.First); err != nil {
		return err
	}
	rs.follower = rs.First.Log.Group
	rs.Mode.start()
	if err := rs.Mode.awaitServing(ctx, rs.First); err != nil {
		return err
	}
	if rs.SeparateLogs {
		if err := rs.follow(ctx, chans.Ended); err != nil { // without a quorum, placing would block; run does it later
			return err
		}
		for _, r := range rs.All() {
			if err := rs.Mode.awaitServing(ctx, r); err != nil {
				return err
			}
		}
	}
	go rs.Expirer.Run(rs.Expirer.expire) // Close stops it and waits
	go rs.run()                          // Stop stops it and waits
	return nil
}

// openLog recovers r, and connects it to its log.
func (rs *Set) openLog(ctx context.Context, r *replica.Replica) error {
	log, err := rs.engine.Open(ctx, r.Log.Number(), r)
	if err != nil {
		return err
	}
	if rs.Node != nil && direct.SharedOf(log).Group == nil {
		return errors.Join(engine.Invalid("Options.Engine", "is a node, but has opened a %T, which is no Raft group", log), log.Close())
	}
	r.Opened(log)
	return nil
}

// Of returns the replica of a queue, or nil if the queue is not known here.
func (rs *Set) Of(id model.QueueID) *replica.Replica {
	if !rs.SeparateLogs {
		if r := rs.transientQueues.of(id); r != nil {
			return r
		}
		return rs.First
	}
	return rs.queues.of(id)
}

// All returns the open replicas. First is the last element.
func (rs *Set) All() []*replica.Replica {
	rs.overlays.mu.Lock() // so that none is being opened
	all := slices.Collect(maps.Values(rs.overlays.load()))
	rs.overlays.mu.Unlock()
	all = append(all, rs.locals.all()...)
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for _, r := range rs.transientQueues.byQueue.all {
		all = append(all, r)
	}
	return append(slices.AppendSeq(all, maps.Values(rs.numbers)), rs.First)
}

// byNumber returns the replica with a number, or nil if it is not open.
func (rs *Set) byNumber(number uint64) *replica.Replica {
	if number == rs.First.Log.Number() {
		return rs.First
	}
	if session, local := topology.SessionOfLog(number); local && rs.First.Metadata.NodeOf(session) != 0 { // a proxy must know its node
		return rs.locals.of(session).Replica
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return rs.numbers[number]
}

// Stop ends the background work, except for the expirer, and waits for it.
func (rs *Set) Stop() {
	rs.quit()
	rs.Mode.stop()
	rs.mu.Lock()
	rs.ended = true
	close(rs.moved)
	rs.moved = make(chan struct{})
	rs.mu.Unlock()
	rs.wake()
	<-rs.done
	rs.locals.stop()
	rs.closing.Wait()
}

// Close closes all replicas, the first one last. A node closes none before it has committed its last commands in all of them, and the nodes
// that stop with it have done the same.
func (rs *Set) Close() error {
	rs.Expirer.Stop()
	all, why := rs.All(), rs.env.Closed()
	end := func(r *replica.Replica) error { return r.Close(why) }
	if rs.Mode.AnyNode() {
		_ = rs.closeEach(all, func(r *replica.Replica) error {
			r.BeginClose(why)
			switch {
			case r.Log.Group != nil:
				r.Log.Group.Flush()
			case r.Log.Owner != nil:
				r.Log.Owner.Flush()
			}
			return nil
		})
		rs.First.Log.Group.AwaitOthers()
		end = (*replica.Replica).EndClose
	}
	err := rs.closeEach(all, end)
	return errors.Join(err, rs.Mode.unconfirmedErr())
}

// closeEach takes a step of Close for the replicas of All, and for the first replica last. In a cluster each of the others may wait for
// other nodes, so they take it concurrently.
func (rs *Set) closeEach(all []*replica.Replica, step func(*replica.Replica) error) error {
	errs := make([]error, len(all))
	var closing sync.WaitGroup
	for i, r := range all[:len(all)-1] {
		if !rs.SeparateLogs {
			errs[i] = step(r)
			continue
		}
		closing.Go(func() { errs[i] = step(r) })
	}
	closing.Wait()
	errs[len(all)-1] = step(rs.First)
	return errors.Join(errs...)
}

// OfMessage returns the replica that has the message seq of a queue, which may be its overlay. It returns nil if that replica is not open
// here.
func (rs *Set) OfMessage(id model.QueueID, seq uint64) *replica.Replica {
	if seq > backend.TransientSeq {
		return rs.Overlay(id)
	}
	return rs.Of(id)
}

// Target returns the replica in which m is stored for a queue. The error is ErrQueueGone if the queue is not known here.
func (rs *Set) Target(m *model.Message, id model.QueueID) (*replica.Replica, error) {
	return rs.TargetIn(rs.Of(id), m, id)
}

// TargetIn is Target for a queue whose replica r was looked up before.
func (rs *Set) TargetIn(r *replica.Replica, m *model.Message, id model.QueueID) (*replica.Replica, error) {
	if r == nil {
		return nil, engine.ErrQueueGone
	}
	if m.Transient && !rs.env.Mode.AnyNode() {
		if def, ok := rs.env.Routes.Load().QueueByID(id); ok && FitsOverlay(&def, m) {
			var err error
			r, err = rs.openOverlay(def, r)
			if err != nil {
				return nil, err
			}
		}
	}
	if m.Timed() || m.Delay != 0 || m.TTL != 0 { // after a kill, a step that is not in the log would count as downtime
		r.WallClock.Sync()
	}
	return r, nil
}

// closeReplica closes an overlay or the replica of a transient queue, unless Close will. Its consumers have ended on return; the rest
// happens in the background. The caller may hold the first replica's lock, so that lock is never taken under the lock of r.
func (rs *Set) closeReplica(r *replica.Replica, why error) {
	r.Consumers.EndAll(why)
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if !rs.ended {
		rs.closing.Go(func() { _ = r.Close(why) }) // ends by itself; Stop waits for it
	}
}
