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
		return c.declare(ctx, a.All, func(ctx context.Context) error { return c.backend.Declare(ctx, slices.Clone(a.All)) })
	})
	handleAction(protocol.Update, afterPublishes, (*session).update)
	handle(protocol.Reconcile, afterPublishes, (*session).reconcile)
	handleAction(protocol.Delete, afterPublishes, (*session).delete)
	handleAction(protocol.Check, afterPublishes, func(c *session, _ context.Context, a protocol.Declarations) error {
		if err := model.ValidateDeclarations(a.All); err != nil {
			return err
		}
		if err := c.checkLocks(a.All); err != nil {
			return err
		}
		return c.backend.Check(a.All)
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
	handle(protocol.Topology, largeResult, (*session).currentTopology)
}

func (c *session) mayDeclareAll(ds []model.Declaration, removes bool) error {
	validate := model.ValidateDeclarations
	if removes {
		validate = model.ValidateRemovals
	}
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
	return c.checkLocks(ds)
}

func (c *session) update(ctx context.Context, a protocol.Declarations) error {
	if len(a.All) == 1 {
		switch a.All[0].(type) {
		case model.Settings, model.Schedule:
			if err := c.mayDeclareAll(a.All, false); err != nil {
				return err
			}
			if err := c.mayRedirect(ctx, a.All); err != nil {
				return err
			}
			if err := c.keepUnknownSettings(ctx, a.All); err != nil {
				return err
			}
			return c.backend.Update(ctx, a.All[0])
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
		ds := slices.Clone(a.All)
		if err := c.keepUnknownSettings(ctx, ds); err != nil {
			return err
		}
		done, err = c.backend.Reconcile(ctx, a.Options, ds)
		return err
	})
	return done, err
}

// keepUnknownSettings gives the queues in ds their present GroupMaxMessages if the client does not know that setting. Such a client can
// neither read nor send it, so each of its updates would remove the limit.
func (c *session) keepUnknownSettings(ctx context.Context, ds []model.Declaration) error {
	if c.knowsGroupMax {
		return nil
	}
	// A node of a cluster may not know the latest declarations yet. A dry run makes it catch up. A cluster that is too old for a dry run
	// cannot have the setting.
	_, err := c.backend.Reconcile(ctx, backend.ReconcileOptions{DryRun: true}, nil)
	if errors.Is(err, engine.ErrOldMember) {
		return nil
	}
	if err != nil {
		return err
	}
	t, _ := c.backend.Topology()
	for i, d := range ds {
		q, isQueue := d.(model.Settings)
		if !isQueue || q.GroupMaxMessages != 0 {
			continue
		}
		have, _ := t.Named(q.Name)
		q.GroupMaxMessages = have.GroupMaxMessages
		ds[i] = q
	}
	return nil
}

func (c *session) delete(ctx context.Context, a protocol.Deleting) error {
	if a.Only&^(model.OnlyUnused|model.OnlyEmpty) != 0 {
		return engine.Invalid("DeleteOnly", "has an unknown condition")
	}
	if err := c.mayDeclareAll(a.All, true); err != nil {
		return err
	}
	return c.backend.Delete(ctx, a.Only, a.All)
}

// topologyCache assigns a version to the current topology, so that a client fetches it only when it has changed.
type topologyCache struct {
	mu      sync.Mutex
	of      *topology.Topology
	version string
}

func (c *session) currentTopology(_ context.Context, a protocol.TopologyQuery) (u protocol.TopologyUpdate, _ error) {
	t, _ := c.backend.Topology()
	cache := &c.Server.topology
	cache.mu.Lock()
	if cache.of != t {
		cache.of = t
		cache.version = rand.Text()
	}
	u.Version = cache.version
	cache.mu.Unlock()
	if u.Version != a.Have {
		u.Encoded = t.AppendTo(nil)
		if earlier := t.AppendEarlier(nil); earlier != nil {
			u.Whole = u.Encoded
			u.Encoded = earlier
		}
		if t.NeedsTenants() {
			u.Tenants = u.Whole
			u.Whole = t.AppendWithoutTenants(nil)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	u.Own = slices.Sorted(maps.Keys(c.owned))
	return u, nil
}
