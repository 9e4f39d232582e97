package bourse

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/internal/machine"
)

// expirer deletes queues that have expired or lost their last subscription, where the catalogue is in another shard: it
// removes them from the catalogue. That such a queue is ending is part of the state of its shard. Every replica's
// expirer hears of it, and the one whose node leads the catalogue makes the proposal.
type expirer struct {
	background[queueID]
	b *env
	p *placement
}

// expire removes a queue from the catalogue, or tries again later.
func (j *expirer) expire(id *queueID) {
	if j.p.first.elsewhere() {
		return // the node that leads the catalogue does it
	}
	if j.b.mode.enter(j.over) != nil { // its command has the time of the cluster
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
	shard := j.p.of(id)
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
	a, err := j.p.first.call(ctx, how, func(dst []byte, at instant) []byte {
		return machine.AppendRetire(dst, at, id, why, revision)
	})
	if orderedAnew(err) {
		return nil
	}
	if err == nil && a.Code == machine.AnswerStale {
		_, err = j.p.tell(ctx, j.b.queueName(id))
	}
	if err != nil {
		return err
	}
	return j.p.settled(ctx)
}

// retryRetire is the pause after a failed attempt.
const retryRetire = time.Second

func newExpirer(p *placement) *expirer {
	j := &expirer{b: p.b, p: p}
	j.prepare()
	return j
}

// reportAllEnding calls reportEnding for all shards, because this node may have begun to lead the catalogue.
func (p *placement) reportAllEnding() {
	for _, s := range p.all() {
		if s != p.first {
			s.reportEnding()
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
			again = again || known && (q.Transient || p.separate)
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
		if _, why := s.ending(def.ID); why == machine.EndsLeft {
			if err := p.expirer.retire(ctx, def.ID); err != nil {
				return false, err
			}
			again = true
		}
	}
	return again, nil
}
