package server

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func init() {
	handleAction(protocol.Declare, afterPublishes, func(c *session, ctx context.Context, a protocol.Declarations) error {
		return c.declare(ctx, a.All, func(ctx context.Context) error {
			ds, access, err := c.prepare(ctx, a.All)
			if err != nil {
				return err
			}
			return access.withholdInError(c.matchingCatchUp(ctx, ds, c.backend.Declare), ds)
		})
	})
	handleAction(protocol.Update, afterPublishes, (*session).update)
	handle(protocol.Reconcile, afterPublishes, (*session).reconcile)
	handleAction(protocol.Delete, afterPublishes, (*session).delete)
	handleAction(protocol.Check, afterPublishes, (*session).check)
	handleAction(protocol.NeedSafeDefaults, atOnce, func(c *session, ctx context.Context, _ protocol.None) error {
		return c.backend.NeedSafeDefaults(ctx)
	})
	handleAction(protocol.ReleaseSchedules, atOnce, func(c *session, _ context.Context, a protocol.Schedules) error {
		if err := backend.CheckCount(len(a.Schedules)); err != nil {
			return err
		}
		c.backend.ReleaseSchedules(slices.DeleteFunc(a.Schedules, func(name string) bool {
			return c.may(Access{Action: Configure, Schedule: name}) != nil
		}))
		return nil
	})
	handleAction(protocol.ControlSchedule, afterPublishes, func(c *session, ctx context.Context, a model.ScheduleChange) error {
		if err := c.may(Access{Action: Configure, Schedule: a.Name}); err != nil {
			return err
		}
		return c.backend.ControlSchedule(ctx, a)
	})
	handle(protocol.Topology, largeResult, (*session).currentTopology)
}

func (c *session) mayDeclareAll(ctx context.Context, ds []model.Declaration, removes bool) error {
	if removes {
		return c.mayChangeAll(ctx, ds, true, model.ValidateRemovals)
	}
	return c.mayChangeAll(ctx, ds, false, model.ValidateDeclarations)
}

func (c *session) mayChangeAll(ctx context.Context, ds []model.Declaration, removes bool, validate func([]model.Declaration) error) error {
	if err := backend.CheckCount(len(ds)); err != nil {
		return err
	}
	if err := validate(ds); err != nil {
		return err
	}
	for _, d := range ds {
		if err := c.mayDeclare(d, removes); err != nil {
			return err
		}
	}
	if !removes {
		if err := c.mayDivert(ctx, ds); err != nil {
			return err
		}
	}
	return c.checkLocks(ctx, ds)
}

func (c *session) update(ctx context.Context, a protocol.Declarations) error {
	if len(a.All) == 1 {
		switch a.All[0].(type) {
		case model.Settings, model.Schedule:
			if err := c.mayChangeAll(ctx, a.All, false, model.ValidateUpdate); err != nil {
				return err
			}
			if err := c.mayRedirect(ctx, a.All); err != nil {
				return err
			}
			ds, access, err := c.prepare(ctx, a.All)
			if err != nil {
				return err
			}
			return access.withholdInError(c.backend.Update(ctx, ds[0]), ds)
		}
	}
	return engine.Invalid("Declaration", "is not one Queue or Schedule")
}

func (c *session) reconcile(ctx context.Context, a protocol.Reconciling) (done model.Reconciled, err error) {
	err = a.Options.Check()
	if err == nil && (a.Options.Prune || a.Options.Version != 0) { // both affect declarations that the call does not name
		err = c.may(Access{Action: Administer})
	}
	if err != nil {
		return done, err
	}
	err = c.declare(ctx, a.All, func(ctx context.Context) (err error) {
		if err := c.mayRedirect(ctx, a.All); err != nil {
			return err
		}
		ds, access, err := c.prepare(ctx, a.All)
		if err != nil {
			return err
		}
		done, err = c.backend.Reconcile(ctx, a.Options, ds)
		access.withholdInChanges(done.Differences, a.All)
		return access.withholdInError(err, ds)
	})
	return done, err
}

// prepare returns a copy of ds with all that the client cannot see of them, and what the client may see in the outcome of its call.
func (c *session) prepare(ctx context.Context, ds []model.Declaration) (_ []model.Declaration, access scheduleAccess, err error) {
	ds, err = c.restoreMessages(ctx, ds)
	if err == nil {
		ds, err = c.complete(ctx, ds)
	}
	if err == nil {
		access, err = c.currentScheduleAccess(ctx)
	}
	return ds, access, err
}

// complete returns ds with the fields of the existing declarations that the client does not know.
func (c *session) complete(ctx context.Context, ds []model.Declaration) ([]model.Declaration, error) {
	if c.known.All() {
		return ds, nil
	}
	t, err := c.backend.CurrentTopology(ctx)
	if err != nil {
		return nil, err
	}
	return t.Complete(c.known, ds), nil
}

func (c *session) check(ctx context.Context, a protocol.Declarations) error {
	if err := model.ValidateDeclarations(a.All); err != nil {
		return err
	}
	if err := c.checkLocks(ctx, a.All); err != nil {
		return err
	}
	access, err := c.currentScheduleAccess(ctx)
	if err != nil {
		return err
	}
	if err := access.mayCompare(a.All); err != nil {
		return err
	}
	ds, err := c.restoreMessages(ctx, a.All)
	if err != nil {
		return err
	}
	return access.withholdInError(c.compare(ctx, ds), ds)
}

func (c *session) compare(ctx context.Context, ds []model.Declaration) error {
	err := c.matchingCatchUp(ctx, ds, c.backend.Check)
	mismatch := errors.Is(err, engine.ErrPrecondition) || errors.Is(err, engine.ErrNotFound)
	if !mismatch || c.known.All() { // A match needs no quorum, so it must not wait for complete.
		return err
	}
	ds, err = c.complete(ctx, ds)
	if err != nil {
		return err
	}
	return c.matchingCatchUp(ctx, ds, c.backend.Check)
}

// matchingCatchUp calls Declare or Check. While a program is being upgraded, its new processes give its schedules the default CatchUpOne.
// The old ones must still start, so their default matches that policy too.
func (c *session) matchingCatchUp(
	ctx context.Context, ds []model.Declaration, call func(context.Context, []model.Declaration) error,
) error {
	err := call(ctx, ds)
	if !c.known.SkipsByDefault || !errors.Is(err, engine.ErrPrecondition) && !errors.Is(err, engine.ErrDiskFull) {
		return err
	}
	t, unknown := c.backend.CurrentTopology(ctx)
	if unknown != nil {
		return err
	}
	matched := false
	for i, d := range ds {
		s, ok := d.(model.Schedule)
		if have, _ := t.Schedule(s.Name); ok && s.CatchUp == model.CatchUpSkip && have.CatchUp == model.CatchUpOne {
			s.CatchUp = model.CatchUpOne
			ds[i] = s
			matched = true
		}
	}
	if !matched {
		return err
	}
	return call(ctx, ds)
}

func (c *session) delete(ctx context.Context, a protocol.Deleting) error {
	if a.Only&^(model.OnlyUnused|model.OnlyEmpty) != 0 {
		return engine.Invalid("DeleteOnly", "has an unknown condition")
	}
	if err := c.mayDeclareAll(ctx, a.All, true); err != nil {
		return err
	}
	ds, err := c.complete(ctx, a.All)
	if err != nil {
		return err
	}
	return c.backend.Delete(ctx, a.Only, ds)
}

// topologyCache assigns a version to the current topology, so that a client fetches it only when it has changed.
type topologyCache struct {
	mu      sync.Mutex
	of      *topology.Topology
	version string
}

func (c *session) currentTopology(ctx context.Context, a protocol.TopologyQuery) (u protocol.TopologyUpdate, _ error) {
	read := c.backend.Topology
	if a.Current {
		read = c.backend.CurrentTopology
	}
	t, err := read(ctx)
	if err != nil {
		return u, err
	}
	cache := &c.Server.topology
	cache.mu.Lock()
	if cache.of != t {
		cache.of = t
		cache.version = rand.Text()
	}
	u.Version = cache.version
	cache.mu.Unlock()
	withheld := c.scheduleAccess(t).withheld()
	u.Version = versionWithout(u.Version, withheld)
	if u.Version != a.Have {
		u.Encoded = withoutMessages(t, withheld).AppendFor(nil, c.known)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	u.Own = slices.Sorted(maps.Keys(c.owned))
	return u, nil
}
