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
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Placement knows the replica of each queue. With engine.OneShard all durable queues are in the first replica. With engine.ShardPerQueue
// the first replica is the metadata group, and follow.go opens the others. The broker routes by a topology only when all of its queues are
// open here.
type Placement struct {
	env      *replica.Env // fixed, as are all above follower
	engine   engine.Engine
	placer   engine.Placer // engine, if it is one; else nil
	Mode     Mode
	Separate bool   // the engine is ShardPerQueue: queues are not in the first replica
	rerouted func() // called when the broker routes by another topology
	Expirer  *expirer
	quit     context.CancelFunc // ends the context of env
	First    *replica.Replica
	done     chan struct{}   // closed when run has returned
	follower engine.Follower // the log of First if other nodes have it too, else nil; set by Start

	Latecomers      Latecomers
	transientQueues transientQueues
	overlays        overlays       // of the durable queues
	closing         sync.WaitGroup // replicas of transient queues and overlays that are being closed

	wakes    atomic.Bool // the timer of wakeLater is set
	outdated atomic.Bool // routed < required; stored under mu

	mu         invariant.Mutex // guards below; taken under Replica.mu; a leaf
	queues     map[model.QueueID]*replica.Replica
	numbers    map[uint64]*replica.Replica // the same by number, and Raft groups without queues
	newest     *topology.Topology          // the topology of the first replica
	generation uint64                      // number of changes of newest
	routed     uint64                      // generation of the topology that the broker routes by
	required   uint64                      // generation at the last call of requireNewest
	moved      chan struct{}               // closed and replaced when routed changes
	signal     chan struct{}               // capacity 1; sent by wake, received by run
	ended      bool
}

// NewPlacement completes env for the replicas of e. Nothing is opened before Start.
func NewPlacement(env *replica.Env, e engine.Engine, rerouted func()) *Placement {
	p := &Placement{
		env: env, engine: e, Separate: e.Placement() == engine.ShardPerQueue, rerouted: rerouted,
		queues: make(map[model.QueueID]*replica.Replica), numbers: make(map[uint64]*replica.Replica), done: make(chan struct{}),
		moved: make(chan struct{}), signal: make(chan struct{}, 1),
	}
	p.placer, _ = e.(engine.Placer)
	p.Latecomers.p = p
	p.Latecomers.opened = env.Clock.Own()
	p.Mode = modeOf(p)
	p.Expirer = newExpirer(p)
	env.Mode = p.Mode
	env.On.TopologyChanged = p.changed
	env.On.QueueEnding = p.Expirer.Add
	env.On.Leading = p.wake
	env.On.DeleteEnding = p.Expirer.retire
	env.On.Deposed = func(base *replica.Replica) {
		p.closeOverlays(env.LostLog, func(_ model.QueueID, r *replica.Replica) bool { return r.Base == base })
	}
	env.Running, p.quit = context.WithCancel(context.Background())
	role, empty := machine.RoleAll, topology.New(topology.Limits{})
	if p.Separate {
		role = machine.RoleMetadata
	}
	p.First = replica.New(env, replica.MetadataNumber, func() *machine.Machine { return machine.NewMachine(role, empty) })
	env.Routes.Store(empty)
	p.changed(empty)
	return p
}

// Start opens the first replica and, with ShardPerQueue, those of all queues in its topology.
func (p *Placement) Start(ctx context.Context) (err error) {
	defer func() {
		if err != nil {
			p.quit()
			p.Mode.stop()
		}
	}()
	log, err := p.engine.Open(ctx, replica.MetadataNumber, p.First)
	if err != nil {
		return err
	}
	p.First.Opened(log)
	p.follower, _ = log.(engine.Follower)
	p.Mode.start()
	if err := p.Mode.awaitServing(ctx, p.First); err != nil {
		return err
	}
	if p.Separate {
		if err := p.follow(ctx, chans.Ended); err != nil { // run waits for Raft groups, which need a quorum
			return err
		}
		for _, r := range p.All() {
			if err := p.Mode.awaitServing(ctx, r); err != nil {
				return err
			}
		}
	}
	go p.Expirer.Run(p.Expirer.expire) // Close stops it and waits
	go p.run()                         // Stop stops it and waits
	return nil
}

// Of returns the replica of a queue, or nil if the queue is not known here.
func (p *Placement) Of(id model.QueueID) *replica.Replica {
	if !p.Separate {
		if r := p.transientQueues.of(id); r != nil {
			return r
		}
		return p.First
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.queues[id]
}

// All returns the open replicas. First is the last element.
func (p *Placement) All() []*replica.Replica {
	p.overlays.mu.Lock() // so that none is being opened
	all := slices.Collect(maps.Values(p.overlays.load()))
	p.overlays.mu.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.transientQueues.all {
		all = append(all, r)
	}
	return append(slices.AppendSeq(all, maps.Values(p.numbers)), p.First)
}

// numbered returns the replica with a number, or nil if it is not open.
func (p *Placement) numbered(number uint64) *replica.Replica {
	if number == p.First.Log.Number() {
		return p.First
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.numbers[number]
}

// Stop ends the background work, except for the expirer, and waits for it.
func (p *Placement) Stop() {
	p.quit()
	p.Mode.stop()
	p.mu.Lock()
	p.ended = true
	close(p.moved)
	p.moved = make(chan struct{})
	p.mu.Unlock()
	p.wake()
	<-p.done
	p.closing.Wait()
}

// Close closes all replicas, the first one last. In a cluster each of the others may wait for other nodes, so they close concurrently.
func (p *Placement) Close() error {
	p.Expirer.Stop()
	all := p.All()
	errs := make([]error, len(all))
	var closing sync.WaitGroup
	for i, r := range all[:len(all)-1] {
		if !p.Separate {
			errs[i] = r.Close(engine.ErrClosed)
			continue
		}
		closing.Go(func() { errs[i] = r.Close(engine.ErrClosed) })
	}
	closing.Wait()
	return errors.Join(append(errs, all[len(all)-1].Close(engine.ErrClosed))...)
}

// Holding returns the replica that has message seq of a queue, or nil if that is not known here.
func (p *Placement) Holding(id model.QueueID, seq uint64) *replica.Replica {
	if seq > backend.TransientSeq {
		return p.Overlay(id)
	}
	return p.Of(id)
}

// Target returns the replica in which m is stored for a queue. The error is ErrQueueGone if the queue is not known here.
func (p *Placement) Target(m *model.Message, id model.QueueID) (*replica.Replica, error) {
	return p.TargetIn(p.Of(id), m, id)
}

// TargetIn is Target for a queue whose replica r was looked up before.
func (p *Placement) TargetIn(r *replica.Replica, m *model.Message, id model.QueueID) (*replica.Replica, error) {
	if r == nil {
		return nil, engine.ErrQueueGone
	}
	if m.Transient && !p.env.Mode.AnyNode() {
		if def, ok := p.env.Routes.Load().QueueByID(id); ok && FitsOverlay(&def, m) {
			var err error
			r, err = p.openOverlay(def, r)
			if err != nil {
				return nil, err
			}
		}
	}
	if m.Timed() {
		r.WallClock.Sync()
	}
	return r, nil
}

// closeReplica closes an overlay or the replica of a transient queue, unless Close will. Its consumers have ended on return; the rest
// happens in the background. The caller may hold the first replica's lock, so that lock is never taken under the lock of r.
func (p *Placement) closeReplica(r *replica.Replica, why error) {
	r.Consumers.EndAll(why)
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.ended {
		p.closing.Go(func() { _ = r.Close(why) }) // ends by itself; Stop waits for it
	}
}
