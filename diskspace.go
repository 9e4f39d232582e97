package bourse

import (
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

// scarce reports whether publishes get ErrDiskFull now.
func (s *shard) scarce() bool {
	if log, ok := s.log.(*localShard); ok {
		return log.e.store.Scarce()
	}
	node, ok := s.b.members.node.(engine.Limited)
	return ok && !s.inMemory && node.Scarce()
}

// degraded returns an ErrDiskFull while full disks keep this node from following the cluster, and else nil.
func (m *membership) degraded() error {
	if node, ok := m.node.(engine.Limited); ok {
		return node.Degraded()
	}
	return nil
}

// unlessDegraded calls wait, which waits for this node to follow the cluster until its context ends. A degraded node may not do so until
// somebody enlarges a volume, so after a lease the error is ErrNoQuorum and ErrDiskFull. wait may be called more than once.
func (m *membership) unlessDegraded(ctx context.Context, wait func(context.Context) error) error {
	if _, limited := m.node.(engine.Limited); !limited {
		return wait(ctx)
	}
	for ctx = m.b.shield(ctx); ; {
		try, cancel := context.WithCancel(ctx)
		stop := m.b.clock.AfterFunc(m.node.Lease(), cancel)
		err := wait(try)
		late := try.Err() != nil
		stop()
		cancel()
		if err == nil || !late || ctx.Err() != nil {
			return err
		}
		if full := m.degraded(); full != nil {
			return errorf("%w: %w", ErrNoQuorum, full)
		}
	}
}

const (
	// redeclareBytes is how much of the disk's reserve a broker spends on redeclare, until the log accepts a declaration again.
	redeclareBytes = 256 << 10
	// redeclareOverhead is what the records of one call take beyond its command.
	redeclareOverhead = 256
)

// refusedForSpace reports whether err says that a call has changed nothing, because the disk is full.
func refusedForSpace(err error) bool {
	return errors.Is(err, ErrDiskFull) && !errors.Is(err, ErrUnknownOutcome) && !errors.Is(err, ErrNoQuorum)
}

// redeclare completes a call whose command was refused on a full disk, if the durable declarations already match ds. A program makes such
// calls at each start, and could not drain the backlog if they failed. If something durable would change, it returns refusal.
//
// Mostly nothing is written. Otherwise send must propose, as freeing, a command that prunes nothing, with want.Version and the declarations
// in rest: queues whose lifetime a declaration renews, and missing transient ones. newer is that of machine.Reconciled.
func (b *Broker) redeclare(
	ctx context.Context, refusal error, want machine.Reconcile, ds []machine.Declaration, send func(rest []machine.Declaration) error,
) (newer uint64, err error) {
	if err := b.placement.current(ctx); err != nil {
		return 0, err
	}
	rest, newer, err := b.missingTransient(refusal, want, ds)
	if err != nil || newer != 0 {
		return newer, err
	}
	t := b.topology.Load()
	for _, d := range ds {
		if q, ok := d.(machine.Settings); ok && (q.Expires != 0 || q.AutoDelete) {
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
		b.redeclared.Add(int64(len(want.AppendTo(nil, 0, 0, b.topologyLimits(), rest)) + redeclareOverhead))
		if err := send(rest); err != nil {
			return 0, err
		}
	}
	if raises { // an older release, at a node with space, may have changed something before the version was stored
		if _, _, err := b.missingTransient(refusal, want, ds); err != nil {
			return 0, halfDone(err)
		}
	}
	if b.members.shared.Load() { // another call may just have made the bindings
		err = b.members.awaitRoutes(ctx, t.Reroutes)
	}
	return 0, err
}

// missingTransient returns the transient queues and their bindings that want would create. It returns refusal if want would do more.
func (b *Broker) missingTransient(
	refusal error, want machine.Reconcile, ds []machine.Declaration,
) (missing []machine.Declaration, newer uint64, err error) {
	cmd := want.AppendTo(nil, 0, b.session(), b.topologyLimits(), ds)
	planned, _, err := b.placement.first.rehearse(machine.NewDraft(machine.RoleAll, cmd))
	if err != nil {
		return nil, 0, err
	}
	for _, d := range planned.Differences {
		missing = append(missing, d.Declaration)
	}
	alters := slices.ContainsFunc(planned.Differences, func(d machine.Difference) bool { return d.Kind != machine.Created })
	if alters || len(missing) > 0 && !b.topology.Load().Passing(missing) {
		return nil, 0, refusal
	}
	return missing, planned.Newer, nil
}
