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
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
)

// placement knows the shard of each queue. With OneShard that is the first one for all durable queues. With
// ShardPerQueue the first shard has the catalogue, and placement follows it: it opens a shard for each new queue, and
// closes that of each deleted queue. In a cluster it brings queues into their Raft groups and out of them instead. The
// broker routes by a topology only when all its queues are here.
type placement struct {
	b     *Broker // fixed, as are kind and first
	kind  Placement
	first *shard
	done  chan struct{} // closed when run has returned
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

func newPlacement(b *Broker, kind Placement) *placement {
	p := &placement{
		b: b, kind: kind, queues: make(map[queueID]*shard), shards: make(map[uint64]*shard), done: make(chan struct{}),
		moved: make(chan struct{}), signal: make(chan struct{}, 1),
	}
	role := machine.RoleAll
	if kind == ShardPerQueue {
		role = machine.RoleCatalogue
	}
	p.first = newShard(b, 1, machine.NewMachine(role, machine.NewTopology(machine.TopologyLimits{})))
	b.topology.Store(p.first.m.Topology)
	p.changed(p.first.m.Topology)
	return p
}

// start opens the first shard and, with ShardPerQueue, the shards of all queues in its catalogue.
func (p *placement) start(ctx context.Context) error {
	log, err := p.b.engine.Open(ctx, 1, p.first)
	if err != nil {
		return err
	}
	p.first.opened(log)
	p.follower, _ = log.(engine.Follower)
	if p.b.members.node != nil {
		p.b.members.start()
	} else if err := p.first.serves(ctx); err != nil && (p.first.lost || ctx.Err() != nil) {
		// A local log leads from the start, and must be ready for consumers when the broker is. Another one may lead
		// later, or never.
		return err
	}
	if p.kind == ShardPerQueue {
		if err := p.follow(ctx, closedContext); err != nil { // run waits for groups, which takes a majority
			return err
		}
		for _, s := range p.all() { // otherwise a publish could come before the command that sets the time
			if p.b.members.node != nil {
				break // that may take a majority
			}
			if err := s.serves(ctx); err != nil && p.first.lost {
				return err
			}
		}
	}
	go p.run() // ends by stop, which waits for it
	return nil
}

// of returns the shard of a queue, or nil if the queue is not known here.
func (p *placement) of(id queueID) *shard {
	if p.kind == OneShard {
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

// grouping returns what the catalogue needs to choose groups for new queues.
func (p *placement) grouping() (g machine.Grouping) {
	m := &p.b.members
	if !m.shared.Load() || p.kind == OneShard {
		return g
	}
	g.Most = m.node.Groups()
	for _, s := range p.all() {
		if load, _ := m.progress(s); s.group && load >= 1 {
			g.Loads = append(g.Loads, machine.Load{Group: s.number, Commands: uint32(load)})
		}
	}
	return g
}

// changed is called with each new topology of the first shard.
func (p *placement) changed(t *machine.Topology) {
	if p.kind == OneShard {
		p.followTransient(t)
		p.b.topology.Store(t)
		p.b.routeCache.forget()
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
	select {
	case p.signal <- struct{}{}:
	default:
	}
}

// settled waits until the broker routes by the topology that the first shard has now.
func (p *placement) settled(ctx context.Context) error {
	if p.kind == OneShard {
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
		return halfDone(ErrClosed)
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
		p.b.members.confirmRoutes(due)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.newest.Reroutes
}

// lags reports whether the catalogue here can be older than that of other nodes.
func (p *placement) lags() bool { return p.follower != nil }

// behind reports whether the catalogue may have missed much, since this node has just started or was cut off.
func (p *placement) behind() bool {
	return p.follower != nil && (p.b.members.waits() || p.b.members.unsure() || p.owes.Load() || p.follower.Behind())
}

// current returns when the broker routes by a catalogue that has all that was declared before the call. Until then
// nobody may be told that something does not exist.
func (p *placement) current(ctx context.Context) error {
	if p.follower == nil {
		return nil
	}
	return p.b.members.unlessDegraded(p.b.shield(ctx), p.catchUp) // the log waits for ctx on goroutines of its own
}

func (p *placement) catchUp(ctx context.Context) error {
	if err := p.b.members.awaitEntry(ctx); err != nil {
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
		if p.kind == OneShard {
			continue
		}
		if err := p.follow(context.Background(), p.b.members.over); err != nil {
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
	p.b.routeCache.forget()
	if t.Reroutes > before.Reroutes {
		p.b.members.confirmRoutes(t.Reroutes)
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
	log, err := p.b.engine.Open(ctx, number, s)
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

// place proposes what a group lacks until this replica has it, by whichever command. It returns false if ctx ends or the log is closed.
func (s *shard) place(ctx context.Context, plan machine.Plan) bool {
	var answered chan struct{} // of the command under way; nil: none is
	for ready := false; ; {
		s.mu.Lock()
		step, turned := s.m.Toward(plan), s.turned
		s.mu.Unlock()
		switch {
		case step == nil:
			return true
		case !ready:
			if ready = ctx.Err() == nil && s.serves(ctx) == nil; !ready {
				return false
			}
			continue
		case answered == nil:
			answered = make(chan struct{})
			if s.propose(&calling{posting: posting{b: s.b, how: freeing, encode: step.AppendTo}, ctx: ctx, done: answered}) != nil {
				return false
			}
		}
		select {
		case <-turned:
		case <-answered:
			answered = nil
		case <-ctx.Done():
			return false
		}
	}
}

// stop ends run and waits for it.
func (p *placement) stop() {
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
	all := p.all()
	errs := make([]error, len(all))
	var closing sync.WaitGroup
	for i, s := range all[:len(all)-1] {
		if p.kind == OneShard {
			errs[i] = s.close(ErrClosed)
			continue
		}
		closing.Go(func() { errs[i] = s.close(ErrClosed) })
	}
	closing.Wait()
	return errors.Join(append(errs, all[len(all)-1].close(ErrClosed))...)
}

// expirer deletes queues that have expired or lost their last subscription, where the catalogue is in another shard: it
// removes them from the catalogue. That such a queue is ending is part of the state of its shard. Every replica's
// expirer hears of it, and the one whose node leads the catalogue makes the proposal.
type expirer struct {
	background[queueID]
	b *Broker
}

// retryRetire is the pause after a failed attempt.
const retryRetire = time.Second

func newExpirer(b *Broker) *expirer {
	j := &expirer{b: b}
	j.prepare()
	return j
}

// expire removes a queue from the catalogue, or tries again later.
func (j *expirer) expire(id *queueID) {
	if j.b.elsewhere(j.b.placement.first) {
		return // the node that leads the catalogue does it
	}
	if j.b.members.awaitEntry(j.over) != nil { // its command has the time of the cluster
		return
	}
	err := j.retire(j.over, *id)
	if err == nil || j.over.Err() != nil {
		return
	}
	j.b.log.Warn("a queue cannot be deleted now", "queue", j.b.queueName(*id), "err", err)
	again := *id
	j.b.clock.AfterFunc(retryRetire, func() { j.add(again) })
}

// retire removes a queue from the catalogue if it is ending, and returns when that has taken effect here. If another
// node leads the catalogue, that node does it.
func (j *expirer) retire(ctx context.Context, id queueID) error {
	shard := j.b.placement.of(id)
	if shard == nil {
		return nil // gone already
	}
	revision, why := shard.ending(id)
	if why == machine.EndsNot {
		return nil
	}
	how := freeing
	if def, ok := j.b.topology.Load().QueueByID(id); ok && def.Transient {
		how = passing
	}
	a, err := j.b.placement.first.call(ctx, how, func(dst []byte, at instant) []byte {
		return machine.AppendRetire(dst, at, id, why, revision)
	})
	if orderedAnew(err) {
		return nil
	}
	if err == nil && a.Code == machine.AnswerStale {
		_, err = j.b.placement.tell(ctx, j.b.queueName(id))
	}
	if err != nil {
		return err
	}
	return j.b.placement.settled(ctx)
}

// ending returns the revision of a queue's definition in this shard, and why the queue is ending there.
func (s *shard) ending(id queueID) (revision uint64, why machine.Ending) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if q := s.m.Queues[id]; q != nil {
		return q.Revision, q.Ending()
	}
	if s.group {
		return 0, machine.EndsLeft // the catalogue here may not know yet
	}
	return 0, machine.EndsNot
}

// reportEnding tells the expirer of the queues of this shard that are ending. It is for states that were not reached by
// applying commands, and so gave no effect.
func (s *shard) reportEnding() {
	for _, q := range s.m.Order {
		if q.Ending() != machine.EndsNot {
			s.b.expirer.add(q.Def.ID)
		}
	}
}

// reportAllEnding calls reportEnding for all shards, because this node may have begun to lead the catalogue.
func (p *placement) reportAllEnding() {
	for _, s := range p.all() {
		if s != p.first {
			s.mu.Lock()
			s.reportEnding()
			s.mu.Unlock()
		}
	}
}

// renew tells the shards of declared queues about the declaration, so that their Expires starts again. had is the
// topology before the declaration. If a queue in it was about to be deleted, or has been deleted since, the declaration
// may have come too late: then again is true, and it must be repeated.
func (p *placement) renew(ctx context.Context, had *machine.Topology, ds []machine.Declaration) (again bool, err error) {
	for _, d := range ds {
		q, ok := d.(machine.Settings)
		if !ok || q.Expires == 0 && !q.AutoDelete {
			continue
		}
		t := p.b.topology.Load()
		def, ok := t.Queue(q.Name)
		s := p.of(def.ID)
		if !ok || def.Transient && s == p.first {
			_, known := had.Queue(q.Name)
			again = again || known && (q.Transient || p.kind == ShardPerQueue)
			continue
		}
		if s == nil || s == p.first {
			continue // the declaration itself has renewed it
		}
		// Expires starts with the first session. An error means that another node leads the shard, and learns of the
		// declaration.
		if err := p.b.members.unlessDegraded(ctx, s.serves); err != nil {
			again = again || errors.Is(err, ErrQueueGone)
			if ctx.Err() != nil || errors.Is(err, ErrNoQuorum) {
				return false, errorf("%w: %w", ErrUnknownOutcome, err)
			}
			continue
		}
		if t.Revision(def.ID) > 0 {
			_, err := p.tell(ctx, q.Name)
			if errors.Is(err, ErrQueueGone) {
				again = true
				continue
			}
			if err != nil {
				return false, err
			}
		}
		if _, why := s.ending(def.ID); why == machine.EndsLeft {
			if err := p.b.expirer.retire(ctx, def.ID); err != nil {
				return false, err
			}
			again = true
		}
	}
	return again, nil
}

// Shards implements engine.Catalogue.
func (s *shard) Shards() (all []uint64) {
	s.mu.Lock()
	t := s.m.Topology
	s.mu.Unlock()
	for _, plan := range t.Plans() {
		all = append(all, plan.Group)
	}
	for def := range t.Queues {
		if t.Group(def.ID) == 0 {
			all = append(all, machine.OwnShard(def.ID))
		}
	}
	return all
}
