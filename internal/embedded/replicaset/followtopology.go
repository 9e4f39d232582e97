package replicaset

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// openBackoff is the wait before run tries again to open or update a replica.
const openBackoff = time.Second

// changed is called with each new topology of the first replica.
func (p *Placement) changed(t *topology.Topology) {
	if !p.Separate {
		p.followTransient(t)
		p.env.Routes.Store(t)
		p.rerouted()
		p.closeOverlaysBut(t)
		return
	}
	p.mu.Lock()
	p.newest = t
	p.generation++
	p.mu.Unlock()
	p.wake()
}

func (p *Placement) wake() {
	chans.Notify(p.signal)
}

// run follows the metadata group until Stop.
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
		if err := p.follow(context.Background(), p.env.Running); err != nil {
			p.env.Log.Error("the replica of a queue cannot be opened", "err", err)
			p.env.Clock.AfterFunc(openBackoff, p.wake)
		}
	}
}

// follow opens and closes replicas to match the newest topology, and then makes the broker route by it. ctx limits the opening. If placing
// ends before all Raft groups have followed their plans, the rest is left to the next call.
func (p *Placement) follow(ctx, placeCtx context.Context) error {
	p.mu.Lock()
	t, generation := p.newest, p.generation
	p.mu.Unlock()
	plans := t.Plans()
	if err := errors.Join(p.openGroups(ctx, plans), p.followUngrouped(ctx, t)); err != nil {
		return err
	}
	if !p.placeAll(placeCtx, plans) {
		if placeCtx.Err() == nil {
			p.env.Clock.AfterFunc(openBackoff, p.wake)
		}
		return nil
	}
	before := p.env.Routes.Swap(t)
	p.rerouted()
	if t.Reroutes > before.Reroutes {
		p.Mode.confirmRoutes(t.Reroutes)
	}
	p.closeOverlaysBut(t)
	p.sendUpdates(t)
	p.reportAllEnding()
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.queues, func(id model.QueueID, _ *replica.Replica) bool { return t.Deleted(id) })
	p.routed = generation
	p.outdated.Store(p.routed < p.required)
	close(p.moved)
	p.moved = make(chan struct{})
	return nil
}

// openGroups opens new Raft groups concurrently, because each takes a Raft tick.
func (p *Placement) openGroups(ctx context.Context, plans []topology.Plan) error {
	errs := make([]error, len(plans))
	var opening sync.WaitGroup
	for i, plan := range plans {
		if p.numbered(plan.Group) == nil {
			opening.Go(func() { errs[i] = p.open(ctx, plan.Group, machine.NewGroupMachine) })
		}
	}
	opening.Wait()
	return errors.Join(errs...)
}

func (p *Placement) open(ctx context.Context, number uint64, initial func() *machine.Machine) error {
	r := replica.New(p.env, number, initial)
	log, err := p.engine.Open(ctx, number, r)
	if err != nil {
		return err
	}
	r.Opened(log)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.numbers[number] = r
	return nil
}

// put records that queues are in an open replica.
func (p *Placement) put(number uint64, ids ...model.QueueID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range ids {
		p.queues[id] = p.numbers[number]
	}
}

// placeAll returns true when this node's replicas of all groups have followed their plans.
func (p *Placement) placeAll(ctx context.Context, plans []topology.Plan) bool {
	var placing sync.WaitGroup
	var late atomic.Bool
	for _, plan := range plans {
		placing.Go(func() {
			if p.place(ctx, plan) {
				p.put(plan.Group, plan.Queues...)
			} else {
				late.Store(true)
			}
		})
	}
	placing.Wait()
	return !late.Load()
}
