package replicaset

import (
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

// expirer deletes queues that have expired or lost their last consumer, when the topology is in another replica than the queue. That a
// queue is ending is part of its replica's state, so every host hears of it. The leader of the metadata group proposes the deletion or,
// where that may be a guest, the leader of the queue.
type expirer struct {
	Background[model.QueueID]
	env *replica.Env
	p   *Placement

	overdue sync.Map // by queue, the revision of a seal whose sealPatience is over
}

// expire retires a queue, and retries after a failure.
func (e *expirer) expire(id *model.QueueID) {
	overdue, _ := e.overdue.LoadAndDelete(*id)
	decider := e.p.First
	if usual, _ := e.p.replicas(); usual != 0 {
		decider = e.p.Of(*id)
	}
	if decider == nil || decider.Leader.Elsewhere() {
		return
	}
	if e.env.Mode.AwaitReady(e.Ctx) != nil { // the command must carry the cluster time
		return
	}
	err := errors.Join(e.retire(e.Ctx, *id), e.watchSeal(*id, overdue))
	if err == nil || e.Ctx.Err() != nil {
		return
	}
	e.env.Log.Warn("a queue cannot be deleted now", "queue", e.env.QueueName(*id), "err", err)
	again := *id
	e.env.Clock.AfterFunc(retireBackoff, func() { e.Add(again) })
}

// retire deletes a queue from the topology if it is ending, and waits until this node routes without it. It does nothing if another node
// leads the metadata group.
func (e *expirer) retire(ctx context.Context, id model.QueueID) error {
	r := e.p.Of(id)
	if r == nil {
		return nil // gone already
	}
	life, err := r.Queues.Lifetime(ctx, id)
	if err != nil || life.Ending == machine.DeleteNone {
		return err
	}
	if life.Ending == machine.DeleteExpired {
		if life.Owes { // under earlier rules it ends before its dead letters have left
			e.env.Clock.AfterFunc(retireBackoff, func() { e.Add(id) })
			return nil
		}
		if kept, err := e.p.Latecomers.keep(ctx, id, life); kept || err != nil {
			return err
		}
	}
	how := commandlog.DurablyEvenIfFull
	if def, ok := e.env.Routes.Load().QueueByID(id); ok && def.Transient {
		how = commandlog.LazilyEvenIfFull
	}
	a, err := e.p.First.Log.Call(ctx, how, func(dst []byte, at model.Instant) []byte {
		return machine.AppendRetire(dst, at, id, life.Ending, life.Revision)
	})
	if Reissued(err) {
		return nil
	}
	if err == nil && a.Code == machine.AnswerStale {
		_, err = e.p.SendUpdate(ctx, e.env.QueueName(id))
	}
	if err != nil {
		return err
	}
	return e.p.Settled(ctx)
}

const retireBackoff = time.Second

func newExpirer(p *Placement) *expirer {
	e := &expirer{env: p.env, p: p}
	e.Init()
	return e
}

// reportAllEnding has all replicas report their ending queues again, because this node may have begun to lead the metadata group.
func (p *Placement) reportAllEnding() {
	for _, r := range p.All() {
		if r != p.First {
			r.Queues.ReportEnding()
		}
	}
}

// Renew restarts the Expires period of redeclared queues. had is the topology before the declaration. If one of its queues was about to be
// deleted, or has been since, the declaration may have come too late: again is then true, and the caller must repeat it.
func (p *Placement) Renew(ctx context.Context, had *topology.Topology, ds []model.Declaration) (again bool, err error) {
	for _, d := range ds {
		q, ok := d.(model.Settings)
		if !ok || q.Expires == 0 && !q.DeletedWithLastConsumer() {
			continue
		}
		t := p.env.Routes.Load()
		def, ok := t.Queue(q.Name)
		r := p.Of(def.ID)
		if !ok || def.Transient && r == p.First {
			_, known := had.Queue(q.Name)
			again = again || known && (q.Transient || p.Separate)
			continue
		}
		if r == nil || r == p.First {
			continue // the declaration itself has renewed it
		}
		// Expires starts with the first leader. An error means that another node leads the replica, and learns of the declaration.
		if err := p.Mode.UnlessDiskFull(ctx, r.Leader.AwaitServing); err != nil {
			again = again || errors.Is(err, engine.ErrQueueGone)
			if ctx.Err() != nil || errors.Is(err, engine.ErrNoQuorum) {
				return false, errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, err)
			}
			continue
		}
		if t.Revision(def.ID) > 0 {
			_, err := p.SendUpdate(ctx, q.Name)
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
			if err := p.Expirer.retire(ctx, def.ID); err != nil {
				return false, err
			}
			again = true
		}
	}
	return again, nil
}
