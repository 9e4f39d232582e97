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
func (n *Node) Declare(ctx context.Context, ds []machine.Declaration) error {
	keepCronSpelling(n.Routes.Load(), ds)
	if err := n.CheckOpen(); err != nil {
		return err
	}
	if err := n.checkPlacement(ctx, ds); err != nil {
		return err
	}
	if err := n.checkSchedules(ds); err != nil {
		return err
	}
	limits, before := n.opts.Limits, n.Routes.Load()
	admitted, err := before.Admit(limits, ds)
	if errors.Is(err, engine.ErrTooMany) && !n.Placement.First.Leads.Load() { // other nodes may know of deletions that have not come here
		if !n.Mode.AnyNode() {
			return n.LostLog
		}
		if err := n.Placement.Current(ctx); err != nil {
			return err
		}
		before = n.Routes.Load()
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
			return machine.AppendDeclare(dst, at, n.Mode.Session(), limits, ds)
		}
		return n.declareWith(ctx, how, before.IsLong(ds, false), ds, encode, func(engine.Answer) {})
	}
	if err = send(how, ds); replica.RefusedForSpace(err) {
		_, err = n.redeclare(ctx, err, machine.Reconcile{}, ds, func(rest []machine.Declaration) error { return send(replica.Freeing, rest) })
	}
	if err != nil {
		return err
	}
	n.scheduler.wait.declared(ds)
	n.warnOfMissingDeadLetterTargets(before, ds)
	return nil
}

// Check implements backend.Declarer.
func (n *Node) Check(ds []machine.Declaration) error {
	if err := n.CheckOpen(); err != nil {
		return err
	}
	return n.Mode.Ascertain(func() error {
		t := n.Routes.Load()
		keepCronSpelling(t, ds)
		if err := t.AnyLockedFor(n.Mode.Session(), ds); err != nil {
			return err
		}
		return t.Missing(ds)
	})
}

// Delete implements backend.Declarer.
func (n *Node) Delete(ctx context.Context, only machine.RemoveOnly, ds []machine.Declaration) error {
	if err := cmp.Or(n.Routes.Load().AdmitRemoval(ds), n.CheckOpen()); err != nil {
		return err
	}
	if only != 0 && n.Placement.Separate {
		// The metadata group does not see into the queues, so the check and the delete would be two steps.
		return engine.Invalid("DeleteOnly", "is set, but the engine gives each queue a log of its own")
	}
	if only&machine.OnlyEmpty != 0 {
		if err := n.noTransientMessages(ds); err != nil {
			return err
		}
	}
	t, how := n.Routes.Load(), replica.Freeing
	if t.Passing(ds) {
		how = replica.Passing
	}
	_, err := n.changeMany(ctx, how, t.IsLong(ds, true), func(dst []byte, at machine.Instant) []byte {
		return machine.AppendRemove(dst, at, n.Mode.Session(), only, ds)
	})
	return err
}

// declareWith proposes the command of encode, which declares ds, and gives the answer to done. It does so again if one of the queues
// was about to be deleted.
func (n *Node) declareWith(
	ctx context.Context, how replica.Durability, long bool, ds []machine.Declaration, encode replica.Encoder, done func(engine.Answer),
) error {
	for again, changed := true, false; again; {
		had, grouping := n.Routes.Load(), n.Mode.Grouping()
		a, err := n.changeMany(ctx, how, long, func(dst []byte, at machine.Instant) []byte { return grouping.AppendTo(encode(dst, at)) })
		if err == nil {
			changed = true
			done(a)
			again, err = n.Placement.Renew(ctx, had, ds)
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
func (n *Node) Update(ctx context.Context, d machine.Declaration) error {
	q, isQueue := d.(machine.Settings)
	ds := []machine.Declaration{d}
	err := n.CheckOpen()
	if err == nil {
		keepCronSpelling(n.Routes.Load(), ds)
		err = n.checkSchedules(ds)
	}
	if err == nil && q.Status.Window != 0 { // the other fields that an engine may refuse cannot be changed
		err = n.checkPlacement(ctx, ds)
	}
	if err != nil {
		return err
	}
	before := n.Routes.Load()
	updated := before.QueuesOf(q.Name)
	for i, def := range updated {
		updated[i].Settings = q.WithDefaults()
		updated[i].Name, updated[i].Shards = def.Name, def.Shards
	}
	end, inSteps, err := n.Placement.PrepareUpdates(ctx, updated)
	defer end()
	send := func(how replica.Durability) error {
		_, err := n.change(ctx, how, func(dst []byte, at machine.Instant) []byte {
			return machine.AppendEvictInSteps(machine.AppendUpdate(dst, at, n.Mode.Session(), ds[0]), inSteps)
		})
		return err
	}
	if err == nil {
		err = send(replica.Durably)
	}
	if replica.RefusedForSpace(err) {
		_, err = n.redeclare(ctx, err, machine.Reconcile{}, ds, func([]machine.Declaration) error { return send(replica.Freeing) })
	}
	if err == nil {
		n.scheduler.wait.declared(ds)
	}
	if err != nil || !isQueue {
		return err
	}
	n.warnOfMissingDeadLetterTargets(before, ds)
	if err := n.awaitUpdates(ctx, n.Routes.Load().QueuesOf(q.Name)); err != nil {
		return backend.HalfDone(err)
	}
	return nil
}

// keepCronSpelling replaces each cron expression in ds by that of the existing schedule of the same name if they differ only in
// capitals or white space. Such a difference is no change of the schedule.
func keepCronSpelling(t *machine.Topology, ds []machine.Declaration) {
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

// warnOfMissingDeadLetterTargets logs which new or changed queues have a dead-letter exchange or queue that does not exist. It may be
// declared later; until then dead messages are parked.
func (n *Node) warnOfMissingDeadLetterTargets(before *machine.Topology, ds []machine.Declaration) {
	now := n.Routes.Load()
	for _, d := range ds {
		q, ok := d.(machine.Settings)
		if have, had := before.Named(q.Name); !ok || had && have.DeadLetter == q.DeadLetter || !q.DeadLetter.Leads() {
			continue
		}
		if to := q.DeadLetter.RoutingKey; q.DeadLetter.Exchange == "" {
			if _, there := now.Named(to); !there {
				n.Log.Warn("a queue was declared whose dead messages go to a queue that does not exist", "queue", q.Name, "key", to)
			}
			continue
		}
		if !now.HasExchange(q.DeadLetter.Exchange) {
			n.Log.Warn("a queue was declared whose dead-letter exchange does not exist",
				"queue", q.Name, "exchange", q.DeadLetter.Exchange)
		}
	}
}

// noTransientMessages returns an error if one of the queues in ds holds transient messages.
func (n *Node) noTransientMessages(ds []machine.Declaration) error {
	for _, d := range ds {
		d, isQueue := d.(machine.Settings)
		def, ok := n.Routes.Load().Queue(d.Name)
		if !isQueue || !ok {
			continue
		}
		if count := n.Placement.Overlay(def.ID).Messages(def.ID); count > 0 {
			return errtext.Errorf("queue %q holds %d messages: %w", d.Name, count, engine.ErrNotEmpty)
		}
	}
	return nil
}
