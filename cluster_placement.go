package bourse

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
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
)

// placement knows the shard of each queue. With OneShard that is the first one for all durable queues. With
// ShardPerQueue the first shard has the catalogue, and placement follows it: it opens a shard for each new queue, and
// closes that of each deleted queue. In a cluster it brings queues into their Raft groups and out of them instead. The
// broker routes by a topology only when all its queues are here.
type placement struct {
	b        *env // fixed, as are all above follower
	engine   Engine
	mode     mode
	separate bool   // the engine is ShardPerQueue
	rerouted func() // called when the broker routes by another topology
	expirer  *expirer
	quit     context.CancelFunc // ends env.over
	first    *shard
	done     chan struct{} // closed when run has returned
	// follower is the log of the first shard if other nodes have it too; else nil. Set by start.
	follower engine.Follower

	transientShards transientShards
	transientParts  transientParts // of the durable queues
	closing         sync.WaitGroup // shards of transient queues and transient parts that are being closed

	owes atomic.Bool // shown is less than owed; stored under mu

	mu     invariant.Mutex // guards below; taken under shard.mu; a leaf
	queues map[queueID]*shard
	shards map[uint64]*shard // the same by number, and groups without queues
	newest *machine.Topology // the current state of the catalogue
	news   uint64            // number of changes of newest
	shown  uint64            // value of news for the topology that the broker routes by
	owed   uint64            // value of news at the last call of owe
	moved  chan struct{}     // closed and replaced when shown changes
	signal chan struct{}     // capacity 1; sent by changed and stop, received by run
	ended  bool
}

// retryOpen is the pause after a failed attempt to open a shard.
const retryOpen = time.Second

// newPlacement completes b for the replicas of e. Nothing is opened before start.
func newPlacement(b *env, e Engine, rerouted func()) *placement {
	p := &placement{
		b: b, engine: e, separate: e.Placement() == ShardPerQueue, rerouted: rerouted,
		queues: make(map[queueID]*shard), shards: make(map[uint64]*shard), done: make(chan struct{}),
		moved: make(chan struct{}), signal: make(chan struct{}, 1),
	}
	p.mode, p.expirer = modeOf(p), newExpirer(p)
	b.mode, b.on.declared, b.on.ending, b.on.led = p.mode, p.changed, p.expirer.add, p.wake
	b.on.retire = p.expirer.retire
	b.on.deposed = func(base *shard) {
		p.closeTransientParts(b.lostLog, func(_ queueID, s *shard) bool { return s.base == base })
	}
	b.over, p.quit = context.WithCancel(context.Background())
	role, empty := machine.RoleAll, machine.NewTopology(machine.TopologyLimits{})
	if p.separate {
		role = machine.RoleCatalogue
	}
	p.first = newShard(b, 1, machine.NewMachine(role, empty))
	b.topology.Store(empty)
	p.changed(empty)
	return p
}

// start opens the first shard and, with ShardPerQueue, the shards of all queues in its catalogue.
func (p *placement) start(ctx context.Context) (err error) {
	defer func() {
		if err != nil {
			p.quit()
			p.mode.stop()
		}
	}()
	log, err := p.engine.Open(ctx, 1, p.first)
	if err != nil {
		return err
	}
	p.first.opened(log)
	p.follower, _ = log.(engine.Follower)
	p.mode.start()
	if err := p.mode.awaitServing(ctx, p.first); err != nil {
		return err
	}
	if p.separate {
		if err := p.follow(ctx, chans.Ended); err != nil { // run waits for Raft groups, which takes a majority
			return err
		}
		for _, s := range p.all() {
			if err := p.mode.awaitServing(ctx, s); err != nil {
				return err
			}
		}
	}
	go p.expirer.run(p.expirer.expire) // ends by close, which waits for it
	go p.run()                         // ends by stop, which waits for it
	return nil
}

// of returns the shard of a queue, or nil if the queue is not known here.
func (p *placement) of(id queueID) *shard {
	if !p.separate {
		if s := p.transientShards.of(id); s != nil {
			return s
		}
		return p.first
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.queues[id]
}

// all returns the open shards. The first shard is the last in the result.
func (p *placement) all() []*shard {
	var all []*shard
	p.transientParts.mu.Lock() // so that none is being opened
	if open := p.transientParts.open.Load(); open != nil {
		for _, s := range *open {
			all = append(all, s)
		}
	}
	p.transientParts.mu.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.transientShards.all {
		all = append(all, s)
	}
	return append(slices.AppendSeq(all, maps.Values(p.shards)), p.first)
}

// numbered returns the shard with a number, or nil if it is not open.
func (p *placement) numbered(number uint64) *shard {
	if number == p.first.number {
		return p.first
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.shards[number]
}

// changed is called with each new topology of the first shard.
func (p *placement) changed(t *machine.Topology) {
	if !p.separate {
		p.followTransient(t)
		p.b.topology.Store(t)
		p.rerouted()
		p.closeTransientPartsBut(t)
		return
	}
	p.mu.Lock()
	p.newest = t
	p.news++
	p.mu.Unlock()
	p.wake()
}

func (p *placement) wake() {
	chans.Notify(p.signal)
}

// settled waits until the broker routes by the topology that the first shard has now.
func (p *placement) settled(ctx context.Context) error {
	if !p.separate {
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
			return errorf("%w: %w", ErrUnknownOutcome, ctx.Err())
		}
		p.mu.Lock()
	}
	defer p.mu.Unlock()
	if p.shown < want {
		return backend.HalfDone(ErrClosed)
	}
	return nil
}

// owe makes behind true until the broker routes by the topology that the first shard has now. No call has waited for that.
func (p *placement) owe() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.owed = p.news
	p.owes.Store(p.shown < p.owed)
}

// excuse keeps a replica that is far behind from holding up changes of bindings at other nodes. If the broker does not route by the
// Reroutes that the last call returned, it confirms them all the same, and its own publishes wait.
func (p *placement) excuse(due uint64) (next uint64) {
	if due > p.b.topology.Load().Reroutes {
		p.owe()
		p.mode.confirmRoutes(due)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.newest.Reroutes
}

// lags reports whether the catalogue here can be older than that of other nodes.
func (p *placement) lags() bool { return p.follower != nil }

// behind reports whether the catalogue may have missed much, since this node has just started or was cut off.
func (p *placement) behind() bool {
	return p.follower != nil && (p.mode.unsure() || p.owes.Load() || p.follower.Behind())
}

// current returns when the broker routes by a catalogue that has all that was declared before the call. Until then
// nobody may be told that something does not exist.
func (p *placement) current(ctx context.Context) error {
	if p.follower == nil {
		return nil
	}
	ctx = p.b.guard.Shield(ctx) // the log waits for it on goroutines of its own
	if err := p.b.mode.enter(ctx); err != nil {
		return err
	}
	if err := p.follower.CatchUp(ctx); err != nil {
		return err
	}
	switch {
	case p.settled(ctx) == nil:
		return nil
	case ctx.Err() == nil:
		return ErrClosed
	}
	return errorf("%w: %w", ErrNoQuorum, ctx.Err())
}

// run follows the catalogue until stop.
func (p *placement) run() {
	defer close(p.done)
	for {
		<-p.signal
		p.mu.Lock()
		ended := p.ended
		p.mu.Unlock()
		if ended {
			return
		}
		if !p.separate {
			continue
		}
		if err := p.follow(context.Background(), p.b.over); err != nil {
			p.b.log.Error("the shard of a queue cannot be opened", "err", err)
			p.b.clock.AfterFunc(retryOpen, p.wake)
		}
	}
}

// follow brings the shards in line with the newest topology, and then makes the broker route by it. ctx is for opening
// shards. If patience ends before all groups have followed, the rest is left to the next call.
func (p *placement) follow(ctx, patience context.Context) error {
	p.mu.Lock()
	t, news := p.newest, p.news
	p.mu.Unlock()
	plans := t.Plans()
	if err := errors.Join(p.openGroups(ctx, plans), p.followOwnShards(ctx, t)); err != nil {
		return err
	}
	if !p.placeAll(patience, plans) {
		if patience.Err() == nil {
			p.b.clock.AfterFunc(retryOpen, p.wake)
		}
		return nil
	}
	before := p.b.topology.Swap(t)
	p.rerouted()
	if t.Reroutes > before.Reroutes {
		p.mode.confirmRoutes(t.Reroutes)
	}
	p.closeTransientPartsBut(t)
	p.tellAll(t)
	p.reportAllEnding()
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.queues, func(id queueID, _ *shard) bool { return t.Deleted(id) })
	p.shown = news
	p.owes.Store(p.shown < p.owed)
	close(p.moved)
	p.moved = make(chan struct{})
	return nil
}

// followOwnShards opens and closes the shards of the queues that are in no group.
func (p *placement) followOwnShards(ctx context.Context, t *machine.Topology) (failed error) {
	p.mu.Lock()
	var gone []*shard
	for id, s := range p.queues {
		if !s.group && t.Deleted(id) {
			gone = append(gone, s)
			delete(p.queues, id)
			delete(p.shards, s.number)
		}
	}
	p.mu.Unlock()
	for _, s := range gone {
		failed = errors.Join(failed, s.close(ErrQueueGone))
	}
	for def := range t.Queues {
		if p.of(def.ID) != nil || t.Group(def.ID) != 0 {
			continue
		}
		first := machine.QueueDef{ID: def.ID, Settings: t.Declared(def)}
		if err := p.open(ctx, machine.OwnShard(def.ID), machine.NewQueueMachine(first, 1)); err != nil {
			failed = errors.Join(failed, errorf("queue %q: %w", def.Name, err))
			continue
		}
		p.put(machine.OwnShard(def.ID), def.ID)
	}
	return failed
}

// openGroups opens the groups that are new, all at once: each takes a tick of Raft.
func (p *placement) openGroups(ctx context.Context, plans []machine.Plan) error {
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

func (p *placement) open(ctx context.Context, number uint64, m *machine.Machine) error {
	s := newShard(p.b, number, m)
	log, err := p.engine.Open(ctx, number, s)
	if err != nil {
		return err
	}
	s.opened(log)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.shards[number] = s
	return nil
}

// put notes that queues are in an open shard.
func (p *placement) put(number uint64, ids ...queueID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range ids {
		p.queues[id] = p.shards[number]
	}
}

// placeAll returns true when this node's replicas of all groups have followed their plans.
func (p *placement) placeAll(ctx context.Context, plans []machine.Plan) bool {
	var placing sync.WaitGroup
	var late atomic.Bool
	for _, plan := range plans {
		placing.Go(func() {
			if p.numbered(plan.Group).place(ctx, plan) {
				p.put(plan.Group, plan.Queues...)
			} else {
				late.Store(true)
			}
		})
	}
	placing.Wait()
	return !late.Load()
}

// stop ends run and waits for it.
func (p *placement) stop() {
	p.quit()
	p.mode.stop()
	p.mu.Lock()
	p.ended = true
	close(p.moved)
	p.moved = make(chan struct{})
	p.mu.Unlock()
	p.wake()
	<-p.done
	p.closing.Wait()
}

// close closes all shards. The first one is the last. In a cluster each of the others may have to wait for other nodes,
// so they are closed together.
func (p *placement) close() error {
	p.expirer.stop()
	all := p.all()
	errs := make([]error, len(all))
	var closing sync.WaitGroup
	for i, s := range all[:len(all)-1] {
		if !p.separate {
			errs[i] = s.close(ErrClosed)
			continue
		}
		closing.Go(func() { errs[i] = s.close(ErrClosed) })
	}
	closing.Wait()
	return errors.Join(append(errs, all[len(all)-1].close(ErrClosed))...)
}
