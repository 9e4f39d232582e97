package cluster

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// Placement knows the shard of each queue. With OneShard that is the first one for all durable queues. With
// ShardPerQueue the first shard has the catalogue, and placement follows it: it opens a shard for each new queue, and
// closes that of each deleted queue. In a cluster it brings queues into their Raft groups and out of them instead. The
// broker routes by a topology only when all its queues are here.
type Placement struct {
	env      *replica.Env // fixed, as are all above follower
	engine   engine.Engine
	Mode     Mode
	Separate bool   // the engine is ShardPerQueue
	rerouted func() // called when the broker routes by another topology
	Expirer  *expirer
	quit     context.CancelFunc // ends env.over
	First    *replica.Replica
	done     chan struct{} // closed when run has returned
	// follower is the log of the first shard if other nodes have it too; else nil. Set by start.
	follower engine.Follower

	transientQueues transientQueues
	overlays        overlays       // of the durable queues
	closing         sync.WaitGroup // shards of transient queues and transient parts that are being closed

	owes atomic.Bool // shown is less than owed; stored under mu

	mu      invariant.Mutex // guards below; taken under shard.mu; a leaf
	queues  map[machine.QueueID]*replica.Replica
	numbers map[uint64]*replica.Replica // the same by number, and groups without queues
	newest  *machine.Topology           // the current state of the catalogue
	news    uint64                      // number of changes of newest
	shown   uint64                      // value of news for the topology that the broker routes by
	owed    uint64                      // value of news at the last call of owe
	moved   chan struct{}               // closed and replaced when shown changes
	signal  chan struct{}               // capacity 1; sent by changed and stop, received by run
	ended   bool
}

// retryOpen is the pause after a failed attempt to open a shard.
const retryOpen = time.Second

// NewPlacement completes b for the replicas of e. Nothing is opened before start.
func NewPlacement(b *replica.Env, e engine.Engine, rerouted func()) *Placement {
	p := &Placement{
		env: b, engine: e, Separate: e.Placement() == engine.ShardPerQueue, rerouted: rerouted,
		queues: make(map[machine.QueueID]*replica.Replica), numbers: make(map[uint64]*replica.Replica), done: make(chan struct{}),
		moved: make(chan struct{}), signal: make(chan struct{}, 1),
	}
	p.Mode, p.Expirer = modeOf(p), newExpirer(p)
	b.Mode, b.On.Declared, b.On.Ending, b.On.Led = p.Mode, p.changed, p.Expirer.Add, p.wake
	b.On.Retire = p.Expirer.retire
	b.On.Deposed = func(base *replica.Replica) {
		p.closeOverlays(b.LostLog, func(_ machine.QueueID, s *replica.Replica) bool { return s.Base == base })
	}
	b.Over, p.quit = context.WithCancel(context.Background())
	role, empty := machine.RoleAll, machine.NewTopology(machine.TopologyLimits{})
	if p.Separate {
		role = machine.RoleCatalogue
	}
	p.First = replica.New(b, 1, machine.NewMachine(role, empty))
	b.Routes.Store(empty)
	p.changed(empty)
	return p
}

// Start opens the first shard and, with ShardPerQueue, the shards of all queues in its catalogue.
func (p *Placement) Start(ctx context.Context) (err error) {
	defer func() {
		if err != nil {
			p.quit()
			p.Mode.stop()
		}
	}()
	log, err := p.engine.Open(ctx, 1, p.First)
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
		if err := p.follow(ctx, chans.Ended); err != nil { // run waits for Raft groups, which takes a majority
			return err
		}
		for _, s := range p.All() {
			if err := p.Mode.awaitServing(ctx, s); err != nil {
				return err
			}
		}
	}
	go p.Expirer.Run(p.Expirer.expire) // ends by close, which waits for it
	go p.run()                         // ends by stop, which waits for it
	return nil
}

// Of returns the shard of a queue, or nil if the queue is not known here.
func (p *Placement) Of(id machine.QueueID) *replica.Replica {
	if !p.Separate {
		if s := p.transientQueues.of(id); s != nil {
			return s
		}
		return p.First
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.queues[id]
}

// All returns the open shards. The first shard is the last in the result.
func (p *Placement) All() []*replica.Replica {
	var all []*replica.Replica
	p.overlays.mu.Lock() // so that none is being opened
	if open := p.overlays.open.Load(); open != nil {
		for _, s := range *open {
			all = append(all, s)
		}
	}
	p.overlays.mu.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.transientQueues.all {
		all = append(all, s)
	}
	return append(slices.AppendSeq(all, maps.Values(p.numbers)), p.First)
}

// numbered returns the shard with a number, or nil if it is not open.
func (p *Placement) numbered(number uint64) *replica.Replica {
	if number == p.First.Number {
		return p.First
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.numbers[number]
}

// changed is called with each new topology of the first shard.
func (p *Placement) changed(t *machine.Topology) {
	if !p.Separate {
		p.followTransient(t)
		p.env.Routes.Store(t)
		p.rerouted()
		p.closeOverlaysBut(t)
		return
	}
	p.mu.Lock()
	p.newest = t
	p.news++
	p.mu.Unlock()
	p.wake()
}

func (p *Placement) wake() {
	chans.Notify(p.signal)
}

// Settled waits until the broker routes by the topology that the first shard has now.
func (p *Placement) Settled(ctx context.Context) error {
	if !p.Separate {
		return nil
	}
	p.mu.Lock()
	want := p.news
	for p.shown < want && !p.ended {
		moved := p.moved
		p.mu.Unlock()
		select {
		case <-moved:
		case <-ctx.Done():
			return errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, ctx.Err())
		}
		p.mu.Lock()
	}
	defer p.mu.Unlock()
	if p.shown < want {
		return backend.HalfDone(engine.ErrClosed)
	}
	return nil
}

// owe makes behind true until the broker routes by the topology that the first shard has now. No call has waited for that.
func (p *Placement) owe() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.owed = p.news
	p.owes.Store(p.shown < p.owed)
}

// excuse keeps a replica that is far behind from holding up changes of bindings at other nodes. If the broker does not route by the
// Reroutes that the last call returned, it confirms them all the same, and its own publishes wait.
func (p *Placement) excuse(due uint64) (next uint64) {
	if due > p.env.Routes.Load().Reroutes {
		p.owe()
		p.Mode.confirmRoutes(due)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.newest.Reroutes
}

// Lags reports whether the catalogue here can be older than that of other nodes.
func (p *Placement) Lags() bool { return p.follower != nil }

// Behind reports whether the catalogue may have missed much, since this node has just started or was cut off.
func (p *Placement) Behind() bool {
	return p.follower != nil && (p.Mode.unsure() || p.owes.Load() || p.follower.Behind())
}

// Current returns when the broker routes by a catalogue that has all that was declared before the call. Until then
// nobody may be told that something does not exist.
func (p *Placement) Current(ctx context.Context) error {
	if p.follower == nil {
		return nil
	}
	return p.Mode.UnlessDegraded(p.env.Guard.Shield(ctx), p.catchUp) // the log waits for ctx on goroutines of its own
}

func (p *Placement) catchUp(ctx context.Context) error {
	if err := p.Mode.AwaitEntry(ctx); err != nil {
		return err
	}
	if err := p.follower.CatchUp(ctx); err != nil {
		return err
	}
	switch {
	case p.Settled(ctx) == nil:
		return nil
	case ctx.Err() == nil:
		return engine.ErrClosed
	}
	return errtext.Errorf("%w: %w", engine.ErrNoQuorum, ctx.Err())
}

// run follows the catalogue until stop.
func (p *Placement) run() {
	defer close(p.done)
	for {
		<-p.signal
		p.mu.Lock()
		ended := p.ended
		p.mu.Unlock()
		if ended {
			return
		}
		if !p.Separate {
			continue
		}
		if err := p.follow(context.Background(), p.env.Over); err != nil {
			p.env.Log.Error("the shard of a queue cannot be opened", "err", err)
			p.env.Clock.AfterFunc(retryOpen, p.wake)
		}
	}
}

// follow brings the shards in line with the newest topology, and then makes the broker route by it. ctx is for opening
// shards. If patience ends before all groups have followed, the rest is left to the next call.
func (p *Placement) follow(ctx, patience context.Context) error {
	p.mu.Lock()
	t, news := p.newest, p.news
	p.mu.Unlock()
	plans := t.Plans()
	if err := errors.Join(p.openGroups(ctx, plans), p.followUngrouped(ctx, t)); err != nil {
		return err
	}
	if !p.placeAll(patience, plans) {
		if patience.Err() == nil {
			p.env.Clock.AfterFunc(retryOpen, p.wake)
		}
		return nil
	}
	before := p.env.Routes.Swap(t)
	p.rerouted()
	if t.Reroutes > before.Reroutes {
		p.Mode.confirmRoutes(t.Reroutes)
	}
	p.closeOverlaysBut(t)
	p.tellAll(t)
	p.reportAllEnding()
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.queues, func(id machine.QueueID, _ *replica.Replica) bool { return t.Deleted(id) })
	p.shown = news
	p.owes.Store(p.shown < p.owed)
	close(p.moved)
	p.moved = make(chan struct{})
	return nil
}

// followUngrouped opens and closes the shards of the queues that are in no group.
func (p *Placement) followUngrouped(ctx context.Context, t *machine.Topology) (failed error) {
	p.mu.Lock()
	var gone []*replica.Replica
	for id, s := range p.queues {
		if !s.IsGroup && t.Deleted(id) {
			gone = append(gone, s)
			delete(p.queues, id)
			delete(p.numbers, s.Number)
		}
	}
	p.mu.Unlock()
	for _, s := range gone {
		failed = errors.Join(failed, s.Close(engine.ErrQueueGone))
	}
	for def := range t.Queues {
		if p.Of(def.ID) != nil || t.Group(def.ID) != 0 {
			continue
		}
		first := machine.QueueDef{ID: def.ID, Settings: t.Declared(def)}
		if err := p.open(ctx, machine.OwnShard(def.ID), machine.NewQueueMachine(first, 1)); err != nil {
			failed = errors.Join(failed, errtext.Errorf("queue %q: %w", def.Name, err))
			continue
		}
		p.put(machine.OwnShard(def.ID), def.ID)
	}
	return failed
}

// openGroups opens the groups that are new, all at once: each takes a tick of Raft.
func (p *Placement) openGroups(ctx context.Context, plans []machine.Plan) error {
	errs := make([]error, len(plans))
	var opening sync.WaitGroup
	for i, plan := range plans {
		if p.numbered(plan.Group) == nil {
			opening.Go(func() { errs[i] = p.open(ctx, plan.Group, machine.NewGroupMachine()) })
		}
	}
	opening.Wait()
	return errors.Join(errs...)
}

func (p *Placement) open(ctx context.Context, number uint64, m *machine.Machine) error {
	s := replica.New(p.env, number, m)
	log, err := p.engine.Open(ctx, number, s)
	if err != nil {
		return err
	}
	s.Opened(log)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.numbers[number] = s
	return nil
}

// put notes that queues are in an open shard.
func (p *Placement) put(number uint64, ids ...machine.QueueID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range ids {
		p.queues[id] = p.numbers[number]
	}
}

// placeAll returns true when this node's replicas of all groups have followed their plans.
func (p *Placement) placeAll(ctx context.Context, plans []machine.Plan) bool {
	var placing sync.WaitGroup
	var late atomic.Bool
	for _, plan := range plans {
		placing.Go(func() {
			if p.numbered(plan.Group).Place(ctx, plan) {
				p.put(plan.Group, plan.Queues...)
			} else {
				late.Store(true)
			}
		})
	}
	placing.Wait()
	return !late.Load()
}

// Stop ends run and waits for it.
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

// Close closes all shards. The first one is the last. In a cluster each of the others may have to wait for other nodes,
// so they are closed together.
func (p *Placement) Close() error {
	p.Expirer.Stop()
	all := p.All()
	errs := make([]error, len(all))
	var closing sync.WaitGroup
	for i, s := range all[:len(all)-1] {
		if !p.Separate {
			errs[i] = s.Close(engine.ErrClosed)
			continue
		}
		closing.Go(func() { errs[i] = s.Close(engine.ErrClosed) })
	}
	closing.Wait()
	return errors.Join(append(errs, all[len(all)-1].Close(engine.ErrClosed))...)
}
