package embedded

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

const (
	// redeclareBytes is how much of the disk reserve redeclare may use until the log accepts a declaration again.
	redeclareBytes = 256 << 10
	// redeclareOverhead is the log space that one call takes in addition to its command.
	redeclareOverhead = 256
)

// redeclare completes a call that was refused on a full disk, if the durable declarations already match ds. Programs make such calls at
// every start, and could not drain the backlog if they failed. If anything durable would change, it returns refusal.
//
// Usually nothing is written. Otherwise redeclare calls send with the declarations that still need a command: queues whose lifetime a
// declaration renews, and missing transient queues. send must propose them with want.Version, without pruning, and as
// commandlog.DurablyEvenIfFull. newer is as in model.Reconciled.
func (b *Broker) redeclare(
	ctx context.Context, refusal error, want machine.Reconcile, ds []model.Declaration, send func(rest []model.Declaration) error,
) (newer uint64, err error) {
	if err := b.Replicas.AwaitCurrent(ctx); err != nil {
		return 0, err
	}
	rest, newer, err := b.missingTransient(refusal, want, ds)
	if err != nil || newer != 0 {
		return newer, err
	}
	t := b.Routes.Load()
	for _, d := range ds {
		if q, ok := d.(model.Settings); ok && (q.Expires != 0 || q.DeletedWithLastConsumer()) {
			if _, exists := t.Named(q.Name); exists {
				rest = append(rest, d)
			}
		}
	}
	raises := !t.Remembers(want.Version)
	if raises || len(rest) > 0 {
		if b.redeclared.Load() >= redeclareBytes {
			return 0, refusal
		}
		b.redeclared.Add(int64(len(want.AppendTo(nil, 0, 0, b.opts.Limits, rest)) + redeclareOverhead))
		if err := send(rest); err != nil {
			return 0, err
		}
	}
	if raises { // an older release of the program, on a node with free space, may have changed something before the version was stored
		if _, _, err := b.missingTransient(refusal, want, ds); err != nil {
			return 0, backend.UnknownOutcome(err)
		}
	}
	if b.Mode.AnyNode() { // another call may just have made the bindings
		err = b.Mode.AwaitRoutes(ctx, t.Reroutes)
	}
	return 0, err
}

// missingTransient returns the transient queues and their bindings that want would create. It returns refusal if want would do more.
func (b *Broker) missingTransient(
	refusal error, want machine.Reconcile, ds []model.Declaration,
) (missing []model.Declaration, newer uint64, err error) {
	cmd := want.AppendTo(nil, 0, b.Mode.Session(), b.opts.Limits, ds)
	planned, _, err := b.Replicas.First.Drafts.DryRun(machine.NewDraft(machine.RoleAll, cmd))
	if err != nil {
		return nil, 0, err
	}
	for _, d := range planned.Differences {
		missing = append(missing, d.Declaration)
	}
	alters := slices.ContainsFunc(planned.Differences, func(d model.Difference) bool { return d.Kind != model.Created })
	if alters || len(missing) > 0 && !b.Routes.Load().AllTransient(missing) {
		return nil, 0, refusal
	}
	return missing, planned.Newer, nil
}
