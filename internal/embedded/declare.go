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
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

func (n *Node) Declare(ctx context.Context, ds []model.Declaration) error {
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
	if errors.Is(err, engine.ErrTooMany) && !n.Placement.First.Leader.Elected() { // this node may not have seen recent deletions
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
	how := commandlog.Durably
	if before.AllTransient(ds) {
		how = commandlog.Lazily
	}
	send := func(how commandlog.Durability, ds []model.Declaration) error {
		encode := func(dst []byte, at model.Instant) []byte {
			return machine.AppendDeclare(dst, at, n.Mode.Session(), limits, ds)
		}
		return n.declareWith(ctx, how, before.IsLong(ds, false), ds, encode, func(engine.Answer) {})
	}
	err = send(how, ds)
	if commandlog.RefusedForSpace(err) {
		_, err = n.redeclare(ctx, err, machine.Reconcile{}, ds, func(rest []model.Declaration) error {
			return send(commandlog.DurablyEvenIfFull, rest)
		})
	}
	if err != nil {
		return err
	}
	n.scheduler.wait.declared(ds)
	n.warnOfMissingDeadLetterTargets(before, ds)
	return nil
}

func (n *Node) Check(ds []model.Declaration) error {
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

func (n *Node) Delete(ctx context.Context, only model.RemoveOnly, ds []model.Declaration) error {
	if err := cmp.Or(n.Routes.Load().AdmitRemoval(ds), n.CheckOpen()); err != nil {
		return err
	}
	if only&model.OnlyEmpty != 0 {
		if err := n.noTransientMessages(ds); err != nil {
			return err
		}
	}
	if only != 0 && (n.Placement.Separate || len(n.Routes.Load().Seals(ds, false)) > 0) {
		return n.deleteSealed(ctx, only, ds)
	}
	t, how := n.Routes.Load(), commandlog.DurablyEvenIfFull
	if t.AllTransient(ds) {
		how = commandlog.LazilyEvenIfFull
	}
	_, err := n.changeMany(ctx, how, t.IsLong(ds, true), func(dst []byte, at model.Instant) []byte {
		return machine.AppendRemove(dst, at, n.Mode.Session(), only, ds)
	})
	return err
}

// declareWith proposes the command from encode, which declares ds, and passes the answer to done. It repeats the command if one of the
// queues was about to be deleted.
func (n *Node) declareWith(
	ctx context.Context, how commandlog.Durability, long bool, ds []model.Declaration, encode commandlog.Encoder, done func(engine.Answer),
) error {
	for again, changed := true, false; again; {
		had, grouping := n.Routes.Load(), n.Mode.Grouping()
		a, err := n.changeMany(ctx, how, long, func(dst []byte, at model.Instant) []byte { return grouping.AppendTo(encode(dst, at)) })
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
	return n.Placement.AwaitReplicas(ctx, ds)
}

func (n *Node) Update(ctx context.Context, d model.Declaration) error {
	q, isQueue := d.(model.Settings)
	ds := []model.Declaration{d}
	err := n.CheckOpen()
	if err == nil {
		keepCronSpelling(n.Routes.Load(), ds)
		err = n.checkSchedules(ds)
	}
	// The other settings that an engine may refuse are immutable.
	s, _ := d.(model.Schedule)
	newer := q.Replicas != 0 || q.WorkflowField() != "" || s.Message.OwnRetries() || model.AMQPField(d) != ""
	if err == nil && (q.Status.Window != 0 || newer) {
		err = n.checkPlacement(ctx, ds)
	}
	if err != nil {
		return err
	}
	before := n.Routes.Load()
	updated := before.QueuesOf(q.Name)
	for i, def := range updated {
		updated[i].Settings = q.WithDefaults()
		updated[i].Name = def.Name
		updated[i].Shards = def.Shards
		updated[i].Note = def.Note
	}
	end, inSteps, err := n.Placement.PrepareUpdates(ctx, updated)
	defer end()
	send := func(how commandlog.Durability) error {
		_, err := n.change(ctx, how, func(dst []byte, at model.Instant) []byte {
			return machine.AppendEvictInSteps(machine.AppendUpdate(dst, at, n.Mode.Session(), ds[0]), inSteps)
		})
		return err
	}
	if err == nil {
		err = send(commandlog.Durably)
	}
	if commandlog.RefusedForSpace(err) {
		_, err = n.redeclare(ctx, err, machine.Reconcile{}, ds, func([]model.Declaration) error {
			return send(commandlog.DurablyEvenIfFull)
		})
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
	return n.Placement.AwaitReplicas(ctx, ds)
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
func (n *Node) warnOfMissingDeadLetterTargets(before *topology.Topology, ds []model.Declaration) {
	now := n.Routes.Load()
	for _, d := range ds {
		q, ok := d.(model.Settings)
		if have, had := before.Named(q.Name); !ok || had && have.DeadLetter == q.DeadLetter || !q.DeadLetter.HasTarget() {
			continue
		}
		if to := q.DeadLetter.RoutingKey; q.DeadLetter.Exchange == "" {
			if _, there := now.Named(to); !there && !q.DeadLetter.DefaultExchange {
				n.Log.Warn("a queue was declared whose dead-letter queue does not exist", "queue", q.Name, "key", to)
			}
			continue
		}
		if !now.HasExchange(q.DeadLetter.Exchange) {
			n.Log.Warn("a queue was declared whose dead-letter exchange does not exist",
				"queue", q.Name, "exchange", q.DeadLetter.Exchange)
		}
	}
}

// noTransientMessages returns ErrNotEmpty if the overlay of a queue in ds holds messages.
func (n *Node) noTransientMessages(ds []model.Declaration) error {
	for _, d := range ds {
		d, isQueue := d.(model.Settings)
		def, ok := n.Routes.Load().Queue(d.Name)
		if !isQueue || !ok {
			continue
		}
		overlay := n.Placement.Overlay(def.ID)
		if overlay == nil {
			continue
		}
		if count := overlay.Stats.Messages(def.ID); count > 0 {
			return errtext.Errorf("queue %q holds %d messages: %w", d.Name, count, engine.ErrNotEmpty)
		}
	}
	return nil
}

// changeMany is change for a declaration or a deletion. A long command is prepared in steps first, so that messages keep flowing. Other
// calls of changeMany wait meanwhile, because they would make the preparation start over.
func (n *Node) changeMany(ctx context.Context, how commandlog.Durability, long bool, encode commandlog.Encoder) (engine.Answer, error) {
	r, safe := n.Placement.First, n.Guard.Shield(ctx)
	if err := n.Mode.Enter(safe); err != nil {
		return engine.Answer{}, err
	}
	// A cluster with full disks would log the preparation of a draft and then refuse the command itself.
	encode, end, err := r.Drafts.Prepare(safe, long && (r.Alone() || how != commandlog.Durably || !r.Log.LowOnSpace()), encode)
	defer end()
	switch {
	case err == nil:
		return n.change(ctx, how, encode)
	case r.Alone():
		return engine.Answer{}, err
	}
	return engine.Answer{}, errtext.Errorf("%w: %w", engine.ErrNoQuorum, err) // the same error as from Mode.Enter
}

// change proposes a topology change, and waits until publishes are routed by it.
func (n *Node) change(ctx context.Context, how commandlog.Durability, encode commandlog.Encoder) (engine.Answer, error) {
	if err := n.Mode.Enter(n.Guard.Shield(ctx)); err != nil {
		return engine.Answer{}, err
	}
	a, err := n.Placement.First.Log.Call(ctx, how, encode)
	if err == nil && how == commandlog.Durably {
		n.redeclared.Store(0)
	}
	if err == nil && a.Code == machine.AnswerError {
		err = machine.DecodeError(a.Data)
	}
	if err == nil && a.Code > machine.AnswerNumber {
		err = n.Mode.AwaitRoutes(ctx, a.Code-machine.AnswerNumber)
	}
	if err != nil {
		return a, err
	}
	return a, n.Placement.Settled(ctx)
}

// awaitUpdates returns when the replicas and overlays of the queues have the settings that the metadata group has.
func (n *Node) awaitUpdates(ctx context.Context, defs []model.QueueDef) error {
	return cmp.Or(n.inParallel(ctx, len(defs), func(ctx context.Context, i int) error {
		if n.Placement.Separate || defs[i].Transient {
			if _, err := n.Placement.SendUpdate(ctx, defs[i].Name); err != nil {
				return err
			}
		}
		n.Placement.SyncOverlay(defs[i].ID)
		return nil
	})...)
}
