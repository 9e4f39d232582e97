package bourse

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// Declare implements backend.Declarer.
func (b *node) Declare(ctx context.Context, ds []machine.Declaration) error {
	spell(b.topology.Load(), ds)
	if err := b.open(); err != nil {
		return err
	}
	if err := b.checkPlacement(ctx, ds); err != nil {
		return err
	}
	if err := b.checkSchedules(ds); err != nil {
		return err
	}
	limits, before := b.opts.limits, b.topology.Load()
	admitted, err := before.Admit(limits, ds)
	if errors.Is(err, ErrTooMany) && !b.placement.first.leads.Load() { // other nodes may know of deletions that have not come here
		if !b.mode.anyNode() {
			return b.lostLog
		}
		if err := b.placement.current(ctx); err != nil {
			return err
		}
		before = b.topology.Load()
		admitted, err = before.Admit(limits, ds)
	}
	if err != nil {
		return err
	}
	ds = admitted
	how := durably
	if before.Passing(ds) {
		how = lazily
	}
	send := func(how durability, ds []machine.Declaration) error {
		encode := func(dst []byte, at instant) []byte {
			return machine.AppendDeclare(dst, at, b.mode.session(), limits, ds)
		}
		return b.declareWith(ctx, how, before.IsLong(ds, false), ds, encode, func(Answer) {})
	}
	if err = send(how, ds); refusedForSpace(err) {
		_, err = b.redeclare(ctx, err, machine.Reconcile{}, ds, func(rest []machine.Declaration) error { return send(freeing, rest) })
	}
	if err != nil {
		return err
	}
	b.scheduler.wait.declared(ds)
	b.warnOfDeadEnds(before, ds)
	return nil
}

// Check implements backend.Declarer.
func (b *node) Check(ds []machine.Declaration) error {
	if err := b.open(); err != nil {
		return err
	}
	return b.mode.ascertain(func() error {
		t := b.topology.Load()
		spell(t, ds)
		if err := t.AnyLockedFor(b.mode.session(), ds); err != nil {
			return err
		}
		return t.Missing(ds)
	})
}

// Delete implements backend.Declarer.
func (b *node) Delete(ctx context.Context, only machine.RemoveOnly, ds []machine.Declaration) error {
	if err := cmp.Or(b.topology.Load().AdmitRemoval(ds), b.open()); err != nil {
		return err
	}
	if only != 0 && b.placement.separate {
		// The metadata group does not see into the queues, so the check and the delete would be two steps.
		return engine.Invalid("DeleteOnly", "is set, but the engine gives each queue a log of its own")
	}
	if only&machine.OnlyEmpty != 0 {
		if err := b.noTransientMessages(ds); err != nil {
			return err
		}
	}
	t, how := b.topology.Load(), freeing
	if t.Passing(ds) {
		how = passing
	}
	_, err := b.changeMany(ctx, how, t.IsLong(ds, true), func(dst []byte, at instant) []byte {
		return machine.AppendRemove(dst, at, b.mode.session(), only, ds)
	})
	return err
}

// declareWith proposes the command of encode, which declares ds, and gives the answer to done. It does so again if one of the queues
// was about to be deleted.
func (b *node) declareWith(
	ctx context.Context, how durability, long bool, ds []machine.Declaration, encode encoder, done func(Answer),
) error {
	for again, changed := true, false; again; {
		had, grouping := b.topology.Load(), b.mode.grouping()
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

// Update implements backend.Declarer.
func (b *node) Update(ctx context.Context, d machine.Declaration) error {
	q, isQueue := d.(machine.Settings)
	ds := []machine.Declaration{d}
	err := b.open()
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
		updated[i].Settings = q.WithDefaults()
		updated[i].Name, updated[i].Shards = def.Name, def.Shards
	}
	end, inSteps, err := b.placement.prepareUpdates(ctx, updated)
	defer end()
	send := func(how durability) error {
		_, err := b.change(ctx, how, func(dst []byte, at instant) []byte {
			return machine.AppendEvictInSteps(machine.AppendUpdate(dst, at, b.mode.session(), ds[0]), inSteps)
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
	if err := b.awaitUpdates(ctx, b.topology.Load().QueuesOf(q.Name)); err != nil {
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

// noTransientMessages returns an error if one of the queues in ds holds transient messages.
func (b *node) noTransientMessages(ds []machine.Declaration) error {
	for _, d := range ds {
		d, isQueue := d.(machine.Settings)
		def, ok := b.topology.Load().Queue(d.Name)
		if !isQueue || !ok {
			continue
		}
		if n := b.placement.transientPart(def.ID).messages(def.ID); n > 0 {
			return errorf("queue %q holds %d messages: %w", d.Name, n, ErrNotEmpty)
		}
	}
	return nil
}
