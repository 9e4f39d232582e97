package embedded

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

func (b *Broker) Declare(ctx context.Context, ds []model.Declaration) error {
	keepCronSpelling(b.Routes.Load(), ds)
	if err := b.CheckOpen(); err != nil {
		return err
	}
	if err := b.checkPlacement(ctx, ds); err != nil {
		return err
	}
	if err := b.checkSchedules(ctx, ds); err != nil {
		return err
	}
	limits, before := b.opts.Limits, b.Routes.Load()
	admitted, err := before.Admit(limits, ds)
	if errors.Is(err, engine.ErrTooMany) && !b.Replicas.First.Leader.Elected() { // this node may not have seen recent deletions
		if !b.Mode.AnyNode() {
			return b.LostLog
		}
		if err := b.Replicas.AwaitCurrent(ctx); err != nil {
			return err
		}
		before = b.Routes.Load()
		admitted, err = before.Admit(limits, ds)
	}
	if err != nil {
		return err
	}
	ds = admitted
	how := commandlog.Durably
	if before.AllTransient(ds) {
		how = commandlog.Lazily
	}
	send := func(how commandlog.Durability, ds []model.Declaration) error {
		encode := func(dst []byte, at model.Instant) []byte {
			return machine.AppendDeclare(dst, at, b.Mode.Session(), limits, ds)
		}
		return b.declareWith(ctx, how, before.IsLong(ds, false), ds, encode, func(logapi.Answer) {})
	}
	err = send(how, ds)
	if commandlog.RefusedForSpace(err) {
		_, err = b.redeclare(ctx, err, machine.Reconcile{}, ds, func(rest []model.Declaration) error {
			return send(commandlog.DurablyEvenIfFull, rest)
		})
	}
	if err != nil {
		return err
	}
	b.scheduler.wait.declared(ds)
	b.warnOfMissingDeadLetterTargets(before, ds)
	return nil
}

func (b *Broker) Check(ctx context.Context, ds []model.Declaration) error {
	if err := cmp.Or(ctx.Err(), b.CheckOpen()); err != nil {
		return err
	}
	return b.Mode.LookUpCurrent(ctx, func() error {
		t := b.Routes.Load()
		keepCronSpelling(t, ds)
		if err := t.AnyLockedFor(b.Mode.Session(), ds); err != nil {
			return err
		}
		return t.Missing(ds)
	})
}

func (b *Broker) NeedSafeDefaults(ctx context.Context) error {
	return b.Mode.Need(ctx, engine.FeatureSafeDefaults, "Schedule.CatchUp")
}

func (b *Broker) Delete(ctx context.Context, only model.RemoveOnly, ds []model.Declaration) error {
	if err := cmp.Or(b.Routes.Load().AdmitRemoval(ds), b.CheckOpen()); err != nil {
		return err
	}
	if err := b.early.awaitDeclared(ctx, ds); err != nil {
		return err
	}
	if only&model.OnlyEmpty != 0 {
		if err := b.noTransientMessages(ds); err != nil {
			return err
		}
	}
	if only != 0 && (b.Replicas.SeparateLogs || len(b.Routes.Load().Seals(ds, false)) > 0) {
		return b.deleteSealed(ctx, only, ds)
	}
	t, how := b.Routes.Load(), commandlog.DurablyEvenIfFull
	if t.AllTransient(ds) {
		how = commandlog.LazilyEvenIfFull
	}
	_, err := b.changeMany(ctx, how, t.IsLong(ds, true), func(dst []byte, at model.Instant) []byte {
		return machine.AppendRemove(dst, at, b.Mode.Session(), only, ds)
	})
	return err
}

// declareWith proposes the command from encode, which declares ds, and passes the answer to done. It repeats the command if one of the
// queues was about to be deleted.
func (b *Broker) declareWith(
	ctx context.Context, how commandlog.Durability, long bool, ds []model.Declaration, encode commandlog.Encoder, done func(logapi.Answer),
) error {
	for again, changed := true, false; again; {
		had, grouping := b.Routes.Load(), b.Mode.Grouping()
		a, err := b.changeMany(ctx, how, long, func(dst []byte, at model.Instant) []byte { return grouping.AppendTo(encode(dst, at)) })
		if err == nil {
			changed = true
			done(a)
			again, err = b.Replicas.Renew(ctx, had, ds)
		}
		if err != nil && changed {
			return backend.UnknownOutcome(err)
		} else if err != nil {
			return err
		}
	}
	return b.Replicas.AwaitReplicas(ctx, ds)
}

func (b *Broker) Update(ctx context.Context, d model.Declaration) error {
	ds := []model.Declaration{d}
	err := b.CheckOpen()
	if err == nil {
		keepCronSpelling(b.Routes.Load(), ds)
		err = b.checkSchedules(ctx, ds)
	}
	if err == nil {
		err = b.needSettings(ctx, ds)
	}
	if err == nil {
		err = b.early.awaitDeclared(ctx, ds) // a new limit must not refuse them
	}
	if err != nil {
		return err
	}
	b.keepCountingBodies(ds)
	q, isQueue := ds[0].(model.Settings)
	before := b.Routes.Load()
	updated := before.QueuesOf(q.Name)
	for i, def := range updated {
		updated[i].Settings = q.WithDefaults()
		updated[i].Name = def.Name
		updated[i].Shards = def.Shards
		updated[i].Note = def.Note
	}
	if err := b.noteEndOfHistory(ctx, before, updated); err != nil {
		return err
	}
	end, inSteps, err := b.Replicas.PrepareUpdates(ctx, updated)
	defer end()
	send := func(how commandlog.Durability) error {
		_, err := b.change(ctx, how, func(dst []byte, at model.Instant) []byte {
			return machine.AppendEvictInSteps(machine.AppendUpdate(dst, at, b.Mode.Session(), ds[0]), inSteps)
		})
		return err
	}
	if err == nil {
		err = send(commandlog.Durably)
	}
	if commandlog.RefusedForSpace(err) {
		_, err = b.redeclare(ctx, err, machine.Reconcile{}, ds, func([]model.Declaration) error {
			return send(commandlog.DurablyEvenIfFull)
		})
	}
	if err == nil {
		b.scheduler.wait.declared(ds)
	}
	if err != nil || !isQueue {
		return err
	}
	b.warnOfMissingDeadLetterTargets(before, ds)
	if err := b.awaitUpdates(ctx, b.Routes.Load().QueuesOf(q.Name)); err != nil {
		return backend.UnknownOutcome(err)
	}
	if err := b.noteEndOfHistory(ctx, before, updated); err != nil {
		return backend.UnknownOutcome(err)
	}
	return b.Replicas.AwaitReplicas(ctx, ds)
}

// keepCronSpelling replaces each cron expression in ds with that of the existing schedule if the two differ only in case or white space, so
// that such a difference does not count as a change.
func keepCronSpelling(t *topology.Topology, ds []model.Declaration) {
	for i, d := range ds {
		s, ok := d.(model.Schedule)
		if !ok {
			continue
		}
		if have, ok := t.Schedule(s.Name); ok && strings.EqualFold(strings.Join(strings.Fields(have.Cron), " "), s.Cron) {
			s.Cron = have.Cron
			ds[i] = s
		}
	}
}

// warnOfMissingDeadLetterTargets logs the new or changed queues whose dead-letter exchange or queue does not exist. That is no error: the
// target may be declared later, and dead letters are parked until then.
func (b *Broker) warnOfMissingDeadLetterTargets(before *topology.Topology, ds []model.Declaration) {
	now := b.Routes.Load()
	for _, d := range ds {
		q, ok := d.(model.Settings)
		if have, had := before.Named(q.Name); !ok || had && have.DeadLetter == q.DeadLetter || !q.DeadLetter.HasTarget() {
			continue
		}
		if to := q.DeadLetter.RoutingKey; q.DeadLetter.Exchange == "" {
			if _, there := now.Named(to); !there && !q.DeadLetter.DefaultExchange {
				b.Log.Warn("a queue was declared whose dead-letter queue does not exist", "queue", q.Name, "key", to)
			}
			continue
		}
		if !now.HasExchange(q.DeadLetter.Exchange) {
			b.Log.Warn("a queue was declared whose dead-letter exchange does not exist",
				"queue", q.Name, "exchange", q.DeadLetter.Exchange)
		}
	}
}

// noTransientMessages returns ErrNotEmpty if the overlay of a queue in ds holds messages.
func (b *Broker) noTransientMessages(ds []model.Declaration) error {
	for _, d := range ds {
		d, isQueue := d.(model.Settings)
		def, ok := b.Routes.Load().Queue(d.Name)
		if !isQueue || !ok {
			continue
		}
		overlay := b.Replicas.Overlay(def.ID)
		if overlay == nil {
			continue
		}
		if count := overlay.Stats.Messages(def.ID); count > 0 {
			return errtext.Errorf("queue %q holds %d messages: %w", d.Name, count, engine.ErrNotEmpty)
		}
	}
	return nil
}

// changeMany is change for a declaration or a deletion. A long command is prepared in steps first, so that messages are delivered
// meanwhile. Other calls of changeMany wait for it, because they would make the preparation start over.
func (b *Broker) changeMany(ctx context.Context, how commandlog.Durability, long bool, encode commandlog.Encoder) (logapi.Answer, error) {
	r, safe := b.Replicas.First, b.Guard.Shield(ctx)
	if err := b.Mode.AwaitReadyUnlessFull(safe); err != nil {
		return logapi.Answer{}, err
	}
	// A cluster with full disks skips the draft, since it would log the draft's events and then refuse the command itself.
	encode, end, err := r.Drafts.Prepare(safe, long && (r.Alone() || how != commandlog.Durably || !r.Log.LowOnSpace()), encode)
	defer end()
	switch {
	case err == nil:
		return b.change(ctx, how, encode)
	case r.Alone():
		return logapi.Answer{}, err
	}
	return logapi.Answer{}, errtext.Errorf("%w: %w", engine.ErrNoQuorum, err) // the same error as from Mode.Enter
}

// change proposes a topology change, and waits until publishes are routed by it.
func (b *Broker) change(ctx context.Context, how commandlog.Durability, encode commandlog.Encoder) (logapi.Answer, error) {
	if err := b.Mode.AwaitReadyUnlessFull(b.Guard.Shield(ctx)); err != nil {
		return logapi.Answer{}, err
	}
	a, err := b.Replicas.First.Log.Call(ctx, how, encode)
	if err == nil && how == commandlog.Durably {
		b.redeclared.Store(0)
	}
	if err == nil && a.Code == machine.AnswerError {
		err = machine.DecodeError(a.Data)
	}
	if err == nil && a.Code > machine.AnswerNumber {
		err = b.Mode.AwaitRoutes(ctx, a.Code-machine.AnswerNumber)
	}
	if err != nil {
		return a, err
	}
	return a, b.Replicas.AwaitRouting(ctx)
}

// awaitUpdates returns when the replicas and overlays of the queues have the settings that the metadata group has.
func (b *Broker) awaitUpdates(ctx context.Context, defs []model.QueueDef) error {
	return cmp.Or(b.inParallel(ctx, len(defs), func(ctx context.Context, i int) error {
		if b.Replicas.SeparateLogs || defs[i].Transient {
			if _, err := b.Replicas.SendUpdate(ctx, defs[i].Name); err != nil {
				return err
			}
		}
		b.Replicas.SyncOverlay(defs[i].ID)
		return nil
	})...)
}
