package replicaset

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// expirer deletes queues that have expired or lost their last consumer, if the topology is in another replica than the queue. That a queue
// is ending is part of the state of its replica, so every host learns of it. The leader of the metadata group proposes the deletion. In a
// cluster with proxies that node may not store the queue, so there the leader of the queue does it. So does the owner of a
// local queue.
type expirer struct {
	TaskQueue[model.QueueID]
	env *replica.Env
	set *Set

	overdue sync.Map // by queue, the revision of a seal whose sealTimeout has passed
}

// expire is the task for a queue that is ending or sealed. It is retried after a failure.
func (e *expirer) expire(id *model.QueueID) {
	overdue, _ := e.overdue.LoadAndDelete(*id)
	decider := e.set.First
	if usual, _ := e.set.replicas(); usual != 0 || e.set.isLocal(*id) {
		decider = e.set.Of(*id)
	}
	if decider == nil || decider.Leader.Elsewhere() {
		return
	}
	if e.env.Mode.AwaitReady(e.Ctx) != nil { // the command must carry the cluster time
		return
	}
	err := errors.Join(e.deleteUnlessStalled(e.Ctx, *id), e.watchSeal(*id, overdue))
	if err == nil || e.Ctx.Err() != nil {
		return
	}
	if !errors.Is(err, commandlog.ErrStalled) { // A stall would cause a warning each second for each ending queue.
		e.env.Log.Warn("a queue cannot be deleted now", "queue", e.env.QueueName(*id), "err", err)
	}
	again := *id
	e.env.Clock.AfterFunc(deleteBackoff, func() { e.Add(again) })
}

// deleteEnding deletes a queue from the topology if it is ending, and waits until this node routes without it. If only leaders may propose
// and another node leads the metadata group, it does nothing.
func (e *expirer) deleteEnding(ctx context.Context, id model.QueueID) error {
	r := e.set.Of(id)
	if r == nil {
		return nil // gone already
	}
	life, err := r.Queues.Lifetime(ctx, id)
	if err != nil || life.Ending == machine.DeleteNone {
		return err
	}
	return e.retire(ctx, r, id, life)
}

// deleteUnlessStalled is deleteEnding for callers that can leave a retry to the expirer. It does not wait for a stalled Raft group.
func (e *expirer) deleteUnlessStalled(ctx context.Context, id model.QueueID) error {
	ctx = e.env.Guard.Shield(ctx) // A derived context may use its parent on another goroutine.
	r := e.set.Of(id)
	life, err := e.set.lifetimeIn(ctx, r, id)
	if err != nil || life.Ending == machine.DeleteNone {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r.Log.CancelWhenStalled(ctx, cancel)
	// After a start, the topology may still lack this queue, or those whose late messages it has to wait for.
	if err := e.set.AwaitRouting(ctx); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	if parking := e.set.Of(model.ParkingID); parking != nil && e.set.mayHaveSteps(id) {
		parking.Log.CancelWhenStalled(ctx, cancel)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return e.retire(ctx, r, id, life)
}

// retire deletes a queue of r that is ending, unless late messages or the steps of flows still need it.
func (e *expirer) retire(ctx context.Context, r *replica.Replica, id model.QueueID, life replica.Lifetime) error {
	if life.Ending == machine.DeleteExpired {
		if life.Owes { // under earlier rules, a queue ends before its dead letters are forwarded
			e.env.Clock.AfterFunc(deleteBackoff, func() { e.Add(id) })
			return nil
		}
		if kept, err := e.set.LateMessages.keep(ctx, id, life); kept || err != nil {
			return err
		}
	}
	var sealed []topology.Seal
	if e.set.mayHaveSteps(id) {
		if life.Ending == machine.DeleteNoConsumers { // only the deletion of an expired queue yields to a higher revision
			life.Ending = machine.DeleteExpired
			life.Revision = e.env.Routes.Load().Revision(id)
		}
		sealed = []topology.Seal{{Queue: id, Revision: life.Revision}}
		if kept, err := e.set.keepForFlows(ctx, r, sealed[0]); kept || err != nil {
			return err
		}
	}
	how := commandlog.DurablyEvenIfFull
	if def, ok := e.env.Routes.Load().QueueByID(id); ok && def.Transient {
		how = commandlog.LazilyEvenIfFull
	}
	a, err := e.set.First.Log.Call(ctx, how, func(dst []byte, at model.Instant) []byte {
		return machine.AppendRetire(dst, at, id, life.Ending, life.Revision)
	})
	if MachineRepeats(err) {
		return nil
	}
	if err == nil {
		_ = e.set.UnsealFlows(ctx, sealed) // a seal that is left does no harm
	}
	if err == nil && a.Code == machine.AnswerStale {
		_, err = e.set.SendUpdate(ctx, e.env.QueueName(id))
	}
	if err != nil {
		return err
	}
	return e.set.AwaitRouting(ctx)
}

const deleteBackoff = time.Second

func newExpirer(rs *Set) *expirer {
	e := &expirer{env: rs.env, set: rs}
	e.Init()
	return e
}

// reportAllEnding has all replicas report their ending queues again, because this node may have begun to lead the metadata group.
func (rs *Set) reportAllEnding() {
	for _, r := range rs.All() {
		if r != rs.First {
			r.Queues.ReportEnding()
		}
	}
}

// Renew restarts the Expires period of redeclared queues. had is the topology before the declaration. If one of the queues was about to be
// deleted, or has been deleted since, the declaration may have come too late. Then again is true, and the caller must repeat the
// declaration.
func (rs *Set) Renew(ctx context.Context, had *topology.Topology, ds []model.Declaration) (again bool, err error) {
	for _, d := range ds {
		q, ok := d.(model.Settings)
		if !ok || q.Expires == 0 && !q.DeletedWithLastConsumer() {
			continue
		}
		t := rs.env.Routes.Load()
		def, ok := t.Queue(q.Name)
		r := rs.Of(def.ID)
		if !ok || def.Transient && r == rs.First {
			_, known := had.Queue(q.Name)
			again = again || known && (q.Transient || rs.SeparateLogs)
			continue
		}
		if r == nil || r == rs.First {
			continue // the declaration itself has renewed it
		}
		// The period of Expires starts when the queue has its first leader. An error means that another node leads the replica, and that
		// node learns of the declaration by itself.
		if err := rs.Mode.UnlessDiskFull(ctx, r.Leader.AwaitServing); err != nil {
			again = again || errors.Is(err, engine.ErrQueueGone)
			if ctx.Err() != nil || errors.Is(err, engine.ErrNoQuorum) {
				return false, errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, err)
			}
			continue
		}
		if t.Revision(def.ID) > 0 {
			_, err := rs.SendUpdate(ctx, q.Name)
			if errors.Is(err, engine.ErrQueueGone) {
				again = true
				continue
			}
			if err != nil {
				return false, err
			}
		}
		if life, err := r.Queues.Lifetime(ctx, def.ID); err != nil {
			return false, err
		} else if life.Ending == machine.DeleteNoConsumers {
			if err := rs.Expirer.deleteEnding(ctx, def.ID); err != nil {
				return false, err
			}
			again = true
		}
	}
	return again, nil
}
