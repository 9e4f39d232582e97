package node

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// Declare implements backend.Declarer.
func (b *Node) Declare(ctx context.Context, ds []machine.Declaration) error {
	spell(b.Routes.Load(), ds)
	if err := b.CheckOpen(); err != nil {
		return err
	}
	if err := b.checkPlacement(ctx, ds); err != nil {
		return err
	}
	if err := b.checkSchedules(ds); err != nil {
		return err
	}
	limits, before := b.opts.Limits, b.Routes.Load()
	admitted, err := before.Admit(limits, ds)
	if errors.Is(err, engine.ErrTooMany) && !b.Placement.First.Leads.Load() { // other nodes may know of deletions that have not come here
		if !b.Mode.AnyNode() {
			return b.LostLog
		}
		if err := b.Placement.Current(ctx); err != nil {
			return err
		}
		before = b.Routes.Load()
		admitted, err = before.Admit(limits, ds)
	}
	if err != nil {
		return err
	}
	ds = admitted
	how := replica.Durably
	if before.Passing(ds) {
		how = replica.Lazily
	}
	send := func(how replica.Durability, ds []machine.Declaration) error {
		encode := func(dst []byte, at machine.Instant) []byte {
			return machine.AppendDeclare(dst, at, b.Mode.Session(), limits, ds)
		}
		return b.declareWith(ctx, how, before.IsLong(ds, false), ds, encode, func(engine.Answer) {})
	}
	if err = send(how, ds); replica.RefusedForSpace(err) {
		_, err = b.redeclare(ctx, err, machine.Reconcile{}, ds, func(rest []machine.Declaration) error { return send(replica.Freeing, rest) })
	}
	if err != nil {
		return err
	}
	b.scheduler.wait.declared(ds)
	b.warnOfDeadEnds(before, ds)
	return nil
}

// Check implements backend.Declarer.
func (b *Node) Check(ds []machine.Declaration) error {
	if err := b.CheckOpen(); err != nil {
		return err
	}
	return b.Mode.Ascertain(func() error {
		t := b.Routes.Load()
		spell(t, ds)
		if err := t.AnyLockedFor(b.Mode.Session(), ds); err != nil {
			return err
		}
		return t.Missing(ds)
	})
}

// Delete implements backend.Declarer.
func (b *Node) Delete(ctx context.Context, only machine.RemoveOnly, ds []machine.Declaration) error {
	if err := cmp.Or(b.Routes.Load().AdmitRemoval(ds), b.CheckOpen()); err != nil {
		return err
	}
	if only != 0 && b.Placement.Separate {
		// The metadata group does not see into the queues, so the check and the delete would be two steps.
		return engine.Invalid("DeleteOnly", "is set, but the engine gives each queue a log of its own")
	}
	if only&machine.OnlyEmpty != 0 {
		if err := b.noTransientMessages(ds); err != nil {
			return err
		}
	}
	t, how := b.Routes.Load(), replica.Freeing
	if t.Passing(ds) {
		how = replica.Passing
	}
	_, err := b.changeMany(ctx, how, t.IsLong(ds, true), func(dst []byte, at machine.Instant) []byte {
		return machine.AppendRemove(dst, at, b.Mode.Session(), only, ds)
	})
	return err
}

// declareWith proposes the command of encode, which declares ds, and gives the answer to done. It does so again if one of the queues
// was about to be deleted.
func (b *Node) declareWith(
	ctx context.Context, how replica.Durability, long bool, ds []machine.Declaration, encode replica.Encoder, done func(engine.Answer),
) error {
	for again, changed := true, false; again; {
		had, grouping := b.Routes.Load(), b.Mode.Grouping()
		a, err := b.changeMany(ctx, how, long, func(dst []byte, at machine.Instant) []byte { return grouping.AppendTo(encode(dst, at)) })
		if err == nil {
			changed = true
			done(a)
			again, err = b.Placement.Renew(ctx, had, ds)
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
func (b *Node) Update(ctx context.Context, d machine.Declaration) error {
	q, isQueue := d.(machine.Settings)
	ds := []machine.Declaration{d}
	err := b.CheckOpen()
	if err == nil {
		spell(b.Routes.Load(), ds)
		err = b.checkSchedules(ds)
	}
	if err == nil && q.Status.Window != 0 { // the other fields that an engine may refuse cannot be changed
		err = b.checkPlacement(ctx, ds)
	}
	if err != nil {
		return err
	}
	before := b.Routes.Load()
	updated := before.QueuesOf(q.Name)
	for i, def := range updated {
		updated[i].Settings = q.WithDefaults()
		updated[i].Name, updated[i].Shards = def.Name, def.Shards
	}
	end, inSteps, err := b.Placement.PrepareUpdates(ctx, updated)
	defer end()
	send := func(how replica.Durability) error {
		_, err := b.change(ctx, how, func(dst []byte, at machine.Instant) []byte {
			return machine.AppendEvictInSteps(machine.AppendUpdate(dst, at, b.Mode.Session(), ds[0]), inSteps)
		})
		return err
	}
	if err == nil {
		err = send(replica.Durably)
	}
	if replica.RefusedForSpace(err) {
		_, err = b.redeclare(ctx, err, machine.Reconcile{}, ds, func([]machine.Declaration) error { return send(replica.Freeing) })
	}
	if err == nil {
		b.scheduler.wait.declared(ds)
	}
	if err != nil || !isQueue {
		return err
	}
	b.warnOfDeadEnds(before, ds)
	if err := b.awaitUpdates(ctx, b.Routes.Load().QueuesOf(q.Name)); err != nil {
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
func (b *Node) warnOfDeadEnds(before *machine.Topology, ds []machine.Declaration) {
	now := b.Routes.Load()
	for _, d := range ds {
		q, ok := d.(machine.Settings)
		if have, had := before.Named(q.Name); !ok || had && have.DeadLetter == q.DeadLetter || !q.DeadLetter.Leads() {
			continue
		}
		if to := q.DeadLetter.RoutingKey; q.DeadLetter.Exchange == "" {
			if _, there := now.Named(to); !there {
				b.Log.Warn("a queue was declared whose dead messages go to a queue that does not exist", "queue", q.Name, "key", to)
			}
			continue
		}
		if !now.HasExchange(q.DeadLetter.Exchange) {
			b.Log.Warn("a queue was declared whose dead-letter exchange does not exist",
				"queue", q.Name, "exchange", q.DeadLetter.Exchange)
		}
	}
}

// noTransientMessages returns an error if one of the queues in ds holds transient messages.
func (b *Node) noTransientMessages(ds []machine.Declaration) error {
	for _, d := range ds {
		d, isQueue := d.(machine.Settings)
		def, ok := b.Routes.Load().Queue(d.Name)
		if !isQueue || !ok {
			continue
		}
		if n := b.Placement.Overlay(def.ID).Messages(def.ID); n > 0 {
			return errtext.Errorf("queue %q holds %d messages: %w", d.Name, n, engine.ErrNotEmpty)
		}
	}
	return nil
}
