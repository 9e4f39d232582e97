package embedded

import (
	"cmp"
	"context"
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

func (b *Broker) Reconcile(ctx context.Context, opts backend.ReconcileOptions, ds []model.Declaration) (done model.Reconciled, _ error) {
	ds, err := b.checkReconcile(ctx, opts, ds)
	if err != nil {
		return done, err
	}
	cmd := machine.Reconcile{
		Pruning: model.Pruning{On: opts.Prune, Prefix: opts.PrunePrefix},
		Version: model.Version{Key: cmp.Or(opts.VersionKey, opts.PrunePrefix), Number: opts.Version},
	}
	encode := func(dst []byte, at model.Instant) []byte {
		return cmd.AppendTo(dst, at, b.Mode.Session(), b.opts.Limits, ds)
	}
	// The dry run finds the long queues that need a preparation. The command compares the declarations again, and does itself whatever was
	// not prepared.
	planned, updated, err := b.Replicas.First.Drafts.DryRun(machine.NewDraft(machine.RoleAll, encode(nil, 0)))
	for i := 0; i < len(updated) && err == nil; i++ {
		err = b.early.await(ctx, updated[i].Name) // a new limit must not refuse them
	}
	if err != nil || opts.DryRun {
		return planned, err
	}
	if err := b.noteEndOfHistory(ctx, b.Routes.Load(), updated); err != nil {
		return done, err
	}
	end, inSteps, err := b.Replicas.PrepareUpdates(ctx, updated)
	defer end()
	if err != nil {
		return done, err
	}
	cmd.InSteps = inSteps
	before := b.Routes.Load()
	long := before.IsLong(ds, false) || opts.Prune && before.PruningIsLong()
	answered := func(a logapi.Answer) {
		result, err := model.DecodeReconciled(a.Data)
		invariant.Check(err == nil, "decode the changes of a reconcile: %v", err)
		done.Differences = append(done.Differences, result.Differences...)
		done.Newer = result.Newer
	}
	err = b.declareWith(ctx, commandlog.Durably, long, ds, encode, answered)
	if commandlog.RefusedForSpace(err) {
		var newer uint64
		newer, err = b.redeclare(ctx, err, cmd, ds, func(rest []model.Declaration) error {
			return b.declareWith(ctx, commandlog.DurablyEvenIfFull, false, rest, func(dst []byte, at model.Instant) []byte {
				return machine.Reconcile{Version: cmd.Version}.AppendTo(dst, at, b.Mode.Session(), b.opts.Limits, rest)
			}, answered)
		})
		done.Newer = max(done.Newer, newer)
	}
	if err != nil || done.Newer != 0 {
		return done, err
	}
	b.scheduler.wait.declared(ds)
	b.warnOfMissingDeadLetterTargets(before, ds)
	if err := b.awaitUpdates(ctx, everUpdated(b.Routes.Load(), ds)); err != nil {
		return done, backend.UnknownOutcome(err)
	}
	if err := b.noteEndOfHistory(ctx, before, updated); err != nil {
		return done, backend.UnknownOutcome(err)
	}
	return done, nil
}

// checkReconcile validates the call and returns the declarations for the command. It also brings this node's topology up to date.
func (b *Broker) checkReconcile(ctx context.Context, opts backend.ReconcileOptions, ds []model.Declaration) ([]model.Declaration, error) {
	err := b.CheckOpen()
	if err == nil {
		err = ctx.Err()
	}
	if err == nil {
		err = b.Replicas.AwaitCurrent(ctx)
	}
	if err == nil {
		err = b.checkPlacement(ctx, ds)
	}
	if err != nil {
		return nil, err
	}
	t := b.Routes.Load()
	keepCronSpelling(t, ds)
	if err := b.checkSchedules(ctx, ds); err != nil {
		return nil, err
	}
	ds, err = t.Distinct(ds)
	keepImplied(t, ds)
	b.keepCountingBodies(ds)
	return ds, err
}

// keepImplied gives the queues in ds the settings that they match without having them. The update of another field would otherwise clear
// those, and not report it.
func keepImplied(t *topology.Topology, ds []model.Declaration) {
	for i, d := range ds {
		if q, ok := d.(model.Settings); ok {
			have, _ := t.Named(q.Name)
			ds[i] = q.KeepImplied(have.Settings)
		}
	}
}

// everUpdated returns the queues in ds that have ever been updated. A concurrent call may just have done that, and their replicas may not
// have the new settings yet.
func everUpdated(t *topology.Topology, ds []model.Declaration) (all []model.QueueDef) {
	for _, d := range ds {
		if q, ok := d.(model.Settings); ok {
			all = append(all, t.QueuesOf(q.Name)...)
		}
	}
	return slices.DeleteFunc(all, func(def model.QueueDef) bool { return t.Revision(def.ID) == 0 })
}
