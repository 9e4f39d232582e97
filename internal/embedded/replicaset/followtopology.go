package replicaset

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// openBackoff is how long run waits before it tries again to open or update a replica.
const openBackoff = time.Second

// changed is called with each new topology of the first replica.
func (rs *Set) changed(t *topology.Topology) {
	if !rs.SeparateLogs {
		rs.followTransient(t)
		rs.env.Routes.Store(t)
		rs.rerouted()
		rs.closeOverlaysBut(t)
		return
	}
	rs.mu.Lock()
	rs.newest = t
	rs.generation++
	rs.mu.Unlock()
	rs.wake()
}

func (rs *Set) wake() {
	chans.Notify(rs.signal)
}

// run follows the metadata group until Stop.
func (rs *Set) run() {
	defer close(rs.done)
	for {
		<-rs.signal
		rs.mu.Lock()
		ended := rs.ended
		rs.mu.Unlock()
		if ended {
			return
		}
		if !rs.SeparateLogs {
			continue
		}
		// An engine may wait for a file descriptor before it opens a log, and Stop must not wait with it.
		if err := rs.follow(rs.env.Running, rs.env.Running); err != nil && rs.env.CheckOpen() == nil {
			rs.env.Log.Error("the replica of a queue cannot be opened", "err", err)
			rs.env.Clock.AfterFunc(openBackoff, rs.wake)
		}
	}
}

// follow opens and closes replicas to match the newest topology, and then makes the broker route by it. ctx limits the opening. placeCtx
// limits the wait for the Raft groups to create their queues. If it ends first, the rest is left to the next call.
func (rs *Set) follow(ctx, placeCtx context.Context) error {
	rs.mu.Lock()
	t, generation := rs.newest, rs.generation
	rs.mu.Unlock()
	plans, delta := t.Plans(), t.Since(rs.followed)
	if err := errors.Join(rs.openGroups(ctx, plans), rs.followOwnLogs(ctx, t, delta)); err != nil {
		return err
	}
	if !rs.locals.follow(placeCtx, t) || !rs.placeAll(placeCtx, plans, delta) {
		if placeCtx.Err() == nil {
			rs.env.Clock.AfterFunc(openBackoff, rs.wake)
		}
		return nil
	}
	before := rs.env.Routes.Swap(t)
	rs.rerouted()
	if t.Reroutes > before.Reroutes {
		rs.Mode.confirmRoutes(t.Reroutes)
	}
	rs.closeOverlaysBut(t)
	rs.sendUpdates(t)
	rs.reportAllEnding()
	if delta.Deletes {
		for id := range rs.queues.all {
			if t.Deleted(id) {
				rs.queues.delete(id)
			}
		}
	}
	rs.locals.closeEnded(t)
	rs.followed = t
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.routed = generation
	rs.outdated.Store(rs.routed < rs.required)
	close(rs.moved)
	rs.moved = make(chan struct{})
	return nil
}

// openGroups opens new Raft groups concurrently, because each takes a Raft tick.
func (rs *Set) openGroups(ctx context.Context, plans []topology.Plan) error {
	errs := make([]error, len(plans))
	var opening sync.WaitGroup
	for i, plan := range plans {
		if rs.byNumber(plan.Group) == nil {
			opening.Go(func() { errs[i] = rs.open(ctx, plan.Group, machine.NewGroupMachine) })
		}
	}
	opening.Wait()
	return errors.Join(errs...)
}

func (rs *Set) open(ctx context.Context, number uint64, initial func() *machine.Machine) error {
	r := replica.New(rs.env, number, initial)
	if err := rs.openLog(ctx, r); err != nil {
		return err
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.numbers[number] = r
	return nil
}

// put records that queues are in an open replica.
func (rs *Set) put(number uint64, ids ...model.QueueID) {
	r := rs.byNumber(number)
	for _, id := range ids {
		if rs.queues.of(id) != r {
			rs.queues.put(id, r)
		}
	}
}

// placeAll returns true when this node's replicas of all groups have the queues of their plans.
func (rs *Set) placeAll(ctx context.Context, plans []topology.Plan, delta topology.Delta) bool {
	var placing sync.WaitGroup
	var late atomic.Bool
	for _, plan := range plans {
		placing.Go(func() {
			if rs.place(ctx, plan) {
				old, _ := slices.BinarySearch(plan.Queues, delta.FirstNew)
				rs.put(plan.Group, plan.Queues[old:]...)
			} else {
				late.Store(true)
			}
		})
	}
	placing.Wait()
	return !late.Load()
}
