package bourse

import (
	"context"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// declareWith proposes the command of encode, which declares ds, and gives the answer to done. It does so again if one of the queues
// was about to be deleted.
func (b *node) declareWith(
	ctx context.Context, how durability, long bool, ds []machine.Declaration, encode func([]byte, instant) []byte, done func(Answer),
) error {
	for again, changed := true, false; again; {
		had, grouping := b.topology.Load(), b.placement.grouping()
		a, err := b.changeMany(ctx, how, long, func(dst []byte, at instant) []byte { return grouping.AppendTo(encode(dst, at)) })
		if err == nil {
			changed = true
			done(a)
			again, err = b.placement.renew(ctx, had, ds)
		}
		if err != nil && changed {
			return backend.HalfDone(err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (b *node) update(ctx context.Context, d Declaration) error {
	q, isQueue := d.(Queue)
	if _, isSchedule := d.(Schedule); !isQueue && !isSchedule {
		return engine.Invalid("Declaration", "is of type %T, want a Queue or Schedule value", d)
	}
	ds, err := declared([]Declaration{d})
	if err == nil {
		err = b.open()
	}
	if err == nil {
		spell(b.topology.Load(), ds)
		err = b.checkSchedules(ds)
	}
	if err == nil && q.Status.Window != 0 { // the other fields that an engine may refuse cannot be changed
		err = b.checkPlacement(ctx, ds)
	}
	if err != nil {
		return err
	}
	before := b.topology.Load()
	updated := before.QueuesOf(q.Name)
	for i, def := range updated {
		updated[i].Settings = q.settings().WithDefaults()
		updated[i].Name, updated[i].Shards = def.Name, def.Shards
	}
	end, inSteps, err := b.placement.prepareUpdates(ctx, updated)
	defer end()
	send := func(how durability) error {
		_, err := b.change(ctx, how, func(dst []byte, at instant) []byte {
			return machine.AppendEvictInSteps(machine.AppendUpdate(dst, at, b.session(), ds[0]), inSteps)
		})
		return err
	}
	if err == nil {
		err = send(durably)
	}
	if refusedForSpace(err) {
		_, err = b.redeclare(ctx, err, machine.Reconcile{}, ds, func([]machine.Declaration) error { return send(freeing) })
	}
	if err == nil {
		b.scheduler.wait.declared(ds)
	}
	if err != nil || !isQueue {
		return err
	}
	b.warnOfDeadEnds(before, ds)
	if err := b.placement.awaitUpdates(ctx, b.topology.Load().QueuesOf(q.Name)); err != nil {
		return backend.HalfDone(err)
	}
	return nil
}

// spell replaces each cron expression in ds by that of the existing schedule of the same name if they differ only in
// capitals or white space. Such a difference is no change of the schedule.
func spell(t *machine.Topology, ds []machine.Declaration) {
	for i, d := range ds {
		s, ok := d.(machine.Schedule)
		if !ok {
			continue
		}
		if have, ok := t.Schedule(s.Name); ok && strings.EqualFold(strings.Join(strings.Fields(have.Cron), " "), s.Cron) {
			s.Cron = have.Cron
			ds[i] = s
		}
	}
}

// warnOfDeadEnds logs which new or changed queues have a dead-letter exchange or queue that does not exist. It may be
// declared later; until then dead messages are parked.
func (b *node) warnOfDeadEnds(before *machine.Topology, ds []machine.Declaration) {
	now := b.topology.Load()
	for _, d := range ds {
		q, ok := d.(machine.Settings)
		if have, had := before.Named(q.Name); !ok || had && have.DeadLetter == q.DeadLetter || !q.DeadLetter.Leads() {
			continue
		}
		if to := q.DeadLetter.RoutingKey; q.DeadLetter.Exchange == "" {
			if _, there := now.Named(to); !there {
				b.log.Warn("a queue was declared whose dead messages go to a queue that does not exist", "queue", q.Name, "key", to)
			}
			continue
		}
		if !now.HasExchange(q.DeadLetter.Exchange) {
			b.log.Warn("a queue was declared whose dead-letter exchange does not exist",
				"queue", q.Name, "exchange", q.DeadLetter.Exchange)
		}
	}
}
