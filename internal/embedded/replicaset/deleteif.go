package replicaset

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// sealPatience is how long the leader of the metadata group leaves a queue sealed before it takes the caller of DeleteIf for dead.
const sealPatience = 3 * time.Second

// Seal seals queues for a deletion, see internal/machine/deleteif.go. It goes through their replicas in turn, so that a queue which fails
// the conditions holds up as few others as possible. done is the queues that are sealed or may be, also after an error. again means that a
// queue was changed meanwhile.
func (p *Placement) Seal(ctx context.Context, only model.RemoveOnly, seals []topology.Seal) (done []topology.Seal, again bool, err error) {
	var order []*replica.Replica
	byReplica := map[*replica.Replica][]topology.Seal{}
	for _, s := range seals {
		r := p.Of(s.Queue)
		if r == nil {
			return nil, true, nil
		}
		if byReplica[r] == nil {
			order = append(order, r)
		}
		byReplica[r] = append(byReplica[r], s)
	}
	for _, r := range order {
		some := byReplica[r]
		a, err := r.Log.Call(ctx, commandlog.DurablyEvenIfFull, func(dst []byte, at model.Instant) []byte {
			return machine.AppendSeal(dst, at, only, some)
		})
		switch {
		case errors.Is(err, engine.ErrQueueGone):
			return done, true, nil
		case err != nil:
			return append(done, some...), false, err
		case a.Code == machine.AnswerError:
			return done, false, machine.DecodeError(a.Data)
		case a.Code == machine.AnswerStale:
			return done, true, p.sendRevisions(ctx, some)
		}
		done = append(done, some...)
	}
	return done, false, nil
}

// Unseal gives up a deletion, and returns when the queues take messages and consumers again.
func (p *Placement) Unseal(ctx context.Context, seals []topology.Seal) error {
	if len(seals) == 0 {
		return nil
	}
	_, err := p.First.Log.Call(ctx, commandlog.DurablyEvenIfFull, func(dst []byte, at model.Instant) []byte {
		return machine.AppendUnseal(dst, at, seals)
	})
	if err == nil {
		err = p.Settled(ctx)
	}
	if err != nil {
		return err
	}
	return p.sendRevisions(ctx, seals)
}

func (p *Placement) sendRevisions(ctx context.Context, seals []topology.Seal) error {
	for _, s := range seals {
		if def, ok := p.env.Routes.Load().QueueByID(s.Queue); ok {
			if _, err := p.SendUpdate(ctx, def.Name); err != nil && !errors.Is(err, engine.ErrQueueGone) {
				return err
			}
		}
	}
	return nil
}

// watchSeal ends the seal of a queue if this is the second look at it, after sealPatience. overdue is the revision at the first, or nil.
func (e *expirer) watchSeal(id model.QueueID, overdue any) error {
	life, err := lifetimeIn(e.Ctx, e.p.Of(id), id)
	switch revision := life.Revision; {
	case !life.Sealed:
		return err
	case overdue == any(revision):
		return e.p.Unseal(e.Ctx, []topology.Seal{{Queue: id, Revision: revision}})
	default:
		e.env.Clock.AfterFunc(sealPatience, func() {
			e.overdue.Store(id, revision)
			e.Add(id)
		})
	}
	return nil
}
