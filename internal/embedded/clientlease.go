package embedded

import (
	"cmp"
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/model"
)

// grantedLease returns the lease that a consumer of a queue gets. An exclusive queue ends with the session of its client, so there is
// nothing to keep.
func (b *Broker) grantedLease(def *model.QueueDef, lease model.ClientLease) model.ClientLease {
	if lease.Length == 0 || def.Exclusive {
		return model.ClientLease{}
	}
	return lease
}

func (b *Broker) Claim(ctx context.Context, x backend.Claim, to backend.Listener) (backend.Leased, []model.TagState, error) {
	if err := x.Check(); err != nil {
		return nil, nil, err
	}
	def, r, err := b.find(ctx, x.Queue, x.QueueID)
	if err != nil {
		return nil, nil, notFoundIfGone(err)
	}
	c, states, err := r.Consumers.Claim(ctx, def, &x, to)
	if err != nil {
		return nil, nil, notFoundIfGone(err)
	}
	if overlay := b.Replicas.Overlay(def.ID); overlay != nil && x.Options.Prefetch > 0 {
		c.MergeWith(overlay.Consumers)
	}
	return c, states, nil
}

func notFoundIfGone(err error) error {
	if errors.Is(err, engine.ErrQueueGone) {
		return engine.ErrNotFound
	}
	return err
}

func (b *Broker) NewGetter(lease model.ClientLease) backend.Getter { return newGetter(b, lease) }

func (b *Broker) Identity() backend.Identity {
	id := b.identityOfEngine()
	id.Origin = cmp.Or(b.Routes.Load().VersionOf(originKey), id.ID)
	return id
}

func (b *Broker) identityOfEngine() backend.Identity {
	if local, ok := b.engine.Base().(*localengine.Engine); ok {
		return local.Identity()
	}
	if b.clusterID.Load() == 0 { // it does not change, and the node takes a lock for it
		b.clusterID.Store(b.Replicas.Node.ClusterID())
	}
	return backend.Identity{ID: b.clusterID.Load()}
}
