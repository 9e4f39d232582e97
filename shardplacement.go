package bourse

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
)

// placement knows the shard of each queue. With OneShard that is the first one for all durable queues. With
// ShardPerQueue the first shard has the catalogue, and placement follows it: it opens a shard for each new queue, and
// closes that of each deleted queue. The broker routes by a topology only when the shards of all its queues are open
// here.
type placement struct {
	b     *Broker // fixed, as are kind and first
	kind  Placement
	first *shard
	done  chan struct{} // closed when run has returned
	// follower is the log of the first shard if other nodes have it too; else nil. Set by start.
	follower engine.Follower

	transientShards atomic.Pointer[shardsByQueue] // shards of the transient queues; stored by changed
	transientParts  transientParts                // of the durable queues
	closing         sync.WaitGroup                // shards of transient queues and transient parts that are being closed

	mu     invariant.Mutex // guards below; taken under shard.mu; a leaf
	queues map[queueID]*shard
	newest *machine.Topology // the current state of the catalogue
	news   uint64            // number of changes of newest
	shown  uint64            // value of news for the topology that the broker routes by
	moved  chan struct{}     // closed and replaced when shown changes
	signal chan struct{}     // capacity 1; sent by changed and stop, received by run
	ended  bool
}

// shardOf is the number of the shard for a queue that has its own.
func shardOf(id queueID) uint64 { return uint64(id) + 1 }

// retryOpen is the pause after a failed attempt to open a shard.
const retryOpen = time.Second

func newPlacement(b *Broker, kind Placement) *placement {
	p := &placement{
		b: b, kind: kind, queues: make(map[queueID]*shard), done: make(chan struct{}),
		moved: make(chan struct{}), signal: make(chan struct{}, 1),
	}
	role := machine.RoleAll
	if kind == ShardPerQueue {
		role = machine.RoleCatalogue
	}
	p.first = newShard(b, 1, machine.NewMachine(role, machine.NewTopology(machine.TopologyLimits{})))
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
		if err := p.follow(ctx); err != nil {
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
		if l := p.transientShards.Load(); l != nil {
			if s := (*l)[id]; s != nil {
				return s
			}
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
	if l := p.transientShards.Load(); l != nil {
		for _, s := range *l {
			all = append(all, s)
		}
	}
	for _, s := range p.queues {
		all = append(all, s)
	}
	return append(all, p.first)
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
	p.mu.Unlock()
	return nil
}

// lags reports whether the catalogue here can be older than that of other nodes.
func (p *placement) lags() bool { return p.follower != nil }

// behind reports whether the catalogue may have missed much, since this node has just started or was cut off.
func (p *placement) behind() bool {
	return p.follower != nil && (p.b.members.waits() || p.follower.Behind())
}

// current returns when the broker routes by a catalogue that has all that was declared before the call. Until then
// nobody may be told that something does not exist.
func (p *placement) current(ctx context.Context) error {
	if p.follower == nil {
		return nil
	}
	ctx = p.b.shield(ctx) // the log waits for it on goroutines of its own
	if err := p.b.members.enter(ctx); err != nil {
		return err
	}
	if err := p.follower.CatchUp(ctx); err != nil {
		return err
	}
	return p.settled(ctx)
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
		if err := p.follow(context.Background()); err != nil {
			p.b.log.Error("the shard of a queue cannot be opened", "err", err)
			p.b.clock.AfterFunc(retryOpen, p.wake)
		}
	}
}

// follow opens and closes shards to match the newest topology, and then makes the broker route by it.
func (p *placement) follow(ctx context.Context) error {
	p.mu.Lock()
	t, news := p.newest, p.news
	var gone []*shard
	for id, s := range p.queues {
		if _, ok := t.QueueByID(id); !ok {
			gone = append(gone, s)
			delete(p.queues, id)
		}
	}
	p.mu.Unlock()
	var failed error
	for _, s := range gone {
		failed = errors.Join(failed, s.close(ErrQueueGone))
	}
	for def := range t.Queues {
		if p.of(def.ID) != nil {
			continue
		}
		first := machine.QueueDef{ID: def.ID, Settings: t.Declared(def)}
		s := newShard(p.b, shardOf(def.ID), machine.NewQueueMachine(first, 1))
		log, err := p.b.engine.Open(ctx, s.number, s)
		if err != nil {
			failed = errors.Join(failed, errorf("queue %q: %w", def.Name, err))
			continue
		}
		s.opened(log)
		p.mu.Lock()
		p.queues[def.ID] = s
		p.mu.Unlock()
	}
	if failed != nil {
		return failed
	}
	p.b.topology.Store(t)
	p.b.routeCache.forget()
	p.closeTransientPartsBut(t)
	p.tellAll(t)
	p.reportAllEnding()
	p.mu.Lock()
	p.shown = news
	close(p.moved)
	p.moved = make(chan struct{})
	p.mu.Unlock()
	return nil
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

// expirer deletes queues that have expired or lost their last subscription, where each queue has a shard of its own: it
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
	if j.b.members.enter(j.over) != nil { // its command has the time of the cluster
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
	revision, why := shard.ending()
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

// ending returns the revision of the queue's definition in this shard, and why the queue is ending there.
func (s *shard) ending() (revision uint64, why machine.Ending) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, why, revision = s.m.Ending()
	return revision, why
}

// reportEnding tells the expirer if the queue of this shard is ending. It is for states that were not reached by
// applying commands, and so gave no effect.
func (s *shard) reportEnding() {
	if id, why, _ := s.m.Ending(); why != machine.EndsNot {
		s.b.expirer.add(id)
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
		if err := s.serves(ctx); err != nil {
			again = again || errors.Is(err, ErrQueueGone)
			if ctx.Err() != nil {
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
		if _, why := s.ending(); why == machine.EndsLeft {
			if err := p.b.expirer.retire(ctx, def.ID); err != nil {
				return false, err
			}
			again = true
		}
	}
	return again, nil
}
