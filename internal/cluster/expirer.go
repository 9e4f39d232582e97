package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// expirer deletes queues that have expired or lost their last subscription, where the catalogue is in another shard: it
// removes them from the catalogue. That such a queue is ending is part of the state of its shard. Every replica's
// expirer hears of it, and the one whose node leads the catalogue makes the proposal.
type expirer struct {
	Background[machine.QueueID]
	env *replica.Env
	p   *Placement
}

// expire removes a queue from the catalogue, or tries again later.
func (j *expirer) expire(id *machine.QueueID) {
	if j.p.First.Elsewhere() {
		return // the node that leads the catalogue does it
	}
	if j.env.Mode.AwaitEntry(j.Over) != nil { // its command has the time of the cluster
		return
	}
	err := j.retire(j.Over, *id)
	if err == nil || j.Over.Err() != nil {
		return
	}
	j.env.Log.Warn("a queue cannot be deleted now", "queue", j.env.QueueName(*id), "err", err)
	again := *id
	j.env.Clock.AfterFunc(retryRetire, func() { j.Add(again) })
}

// retire removes a queue from the catalogue if it is ending, and returns when that has taken effect here. If another
// node leads the catalogue, that node does it.
func (j *expirer) retire(ctx context.Context, id machine.QueueID) error {
	shard := j.p.Of(id)
	if shard == nil {
		return nil // gone already
	}
	revision, why := shard.Ending(id)
	if why == machine.EndsNot {
		return nil
	}
	how := replica.Freeing
	if def, ok := j.env.Routes.Load().QueueByID(id); ok && def.Transient {
		how = replica.Passing
	}
	a, err := j.p.First.Call(ctx, how, func(dst []byte, at machine.Instant) []byte {
		return machine.AppendRetire(dst, at, id, why, revision)
	})
	if OrderedAnew(err) {
		return nil
	}
	if err == nil && a.Code == machine.AnswerStale {
		_, err = j.p.Tell(ctx, j.env.QueueName(id))
	}
	if err != nil {
		return err
	}
	return j.p.Settled(ctx)
}

// retryRetire is the pause after a failed attempt.
const retryRetire = time.Second

func newExpirer(p *Placement) *expirer {
	j := &expirer{env: p.env, p: p}
	j.Prepare()
	return j
}

// reportAllEnding calls reportEnding for all shards, because this node may have begun to lead the catalogue.
func (p *Placement) reportAllEnding() {
	for _, s := range p.All() {
		if s != p.First {
			s.ReportEnding()
		}
	}
}

// Renew tells the shards of declared queues about the declaration, so that their Expires starts again. had is the
// topology before the declaration. If a queue in it was about to be deleted, or has been deleted since, the declaration
// may have come too late: then again is true, and it must be repeated.
func (p *Placement) Renew(ctx context.Context, had *machine.Topology, ds []machine.Declaration) (again bool, err error) {
	for _, d := range ds {
		q, ok := d.(machine.Settings)
		if !ok || q.Expires == 0 && !q.AutoDelete {
			continue
		}
		t := p.env.Routes.Load()
		def, ok := t.Queue(q.Name)
		s := p.Of(def.ID)
		if !ok || def.Transient && s == p.First {
			_, known := had.Queue(q.Name)
			again = again || known && (q.Transient || p.Separate)
			continue
		}
		if s == nil || s == p.First {
			continue // the declaration itself has renewed it
		}
		// Expires starts with the first session. An error means that another node leads the shard, and learns of the
		// declaration.
		if err := p.Mode.UnlessDegraded(ctx, s.Serves); err != nil {
			again = again || errors.Is(err, engine.ErrQueueGone)
			if ctx.Err() != nil || errors.Is(err, engine.ErrNoQuorum) {
				return false, errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, err)
			}
			continue
		}
		if t.Revision(def.ID) > 0 {
			_, err := p.Tell(ctx, q.Name)
			if errors.Is(err, engine.ErrQueueGone) {
				again = true
				continue
			}
			if err != nil {
				return false, err
			}
		}
		if _, why := s.Ending(def.ID); why == machine.EndsLeft {
			if err := p.Expirer.retire(ctx, def.ID); err != nil {
				return false, err
			}
			again = true
		}
	}
	return again, nil
}
