package embedded

import (
	"context"
	"hash/maphash"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// routeCache caches the routes of the default exchange. Most publishes go to a few queues, and a lookup by name takes longer than encoding
// the message. It is lock-free.
type routeCache struct {
	seed  maphash.Seed
	slots [64]atomic.Pointer[cachedRoute]
}

// forget drops all entries, and with them the references to earlier topologies.
func (c *routeCache) forget() {
	for i := range c.slots {
		c.slots[i].Store(nil)
	}
}

func (c *routeCache) slot(key string) *atomic.Pointer[cachedRoute] {
	return &c.slots[maphash.String(c.seed, key)%uint64(len(c.slots))]
}

// cachedRoute is the queue for a key in one topology. Topologies are immutable, so it is valid while that topology is current.
type cachedRoute struct {
	topology *topology.Topology
	key      string
	queue    model.QueueID
	durable  bool // the queue is not transient
}

// is reports whether r, which may be nil, is the route of key in t.
func (r *cachedRoute) is(t *topology.Topology, key string) bool {
	return r != nil && r.topology == t && r.key == key
}

// route appends the queues that m goes to. made is the id of m if it has none. Routes to sharded queues are never cached, so a cache hit
// needs no choice of a shard.
func (b *Broker) route(m *model.Message, generatedID model.MessageID, dst []model.QueueID) (_ []model.QueueID, err error) {
	c, t := &b.routeCache, b.Routes.Load()
	if m.Exchange != "" || m.MoreKeys != nil {
		content := m.Content(nil)
		dst, err = t.RouteContent(m.Exchange, m.RoutingKey, m.MoreKeys, m.Headers, &content, dst, true)
	} else {
		place := c.slot(m.RoutingKey)
		known := place.Load()
		if known.is(t, m.RoutingKey) {
			return append(dst, known.queue), nil
		}
		dst, err = t.Route("", m.RoutingKey, nil, dst)
		if len(dst) == 1 && !topology.AnySharded(dst) && (known == nil || known.topology != t) { // two keys do not evict each other
			def, _ := t.QueueByID(dst[0])
			place.Store(&cachedRoute{topology: t, key: strings.Clone(m.RoutingKey), queue: dst[0], durable: !def.Transient})
		}
	}
	if topology.AnySharded(dst) {
		pickShards(t, m, generatedID, dst)
		dst = slices.Compact(dst) // one key may name a queue, and another its shard
	}
	return dst, err
}

// pickShards replaces each sharded queue in targets with the shard for m.
func pickShards(t *topology.Topology, m *model.Message, generatedID model.MessageID, targets []model.QueueID) {
	id := m.ID
	if id == "" && m.GroupID == "" {
		id = generatedID.String()
	}
	t.PickShards(targets, m.GroupID, id)
}

// routeCurrent is route after catching up with the metadata group, because another node may just have declared the queues of m.
func (b *Broker) routeCurrent(
	ctx context.Context, m *model.Message, generatedID model.MessageID, dst []model.QueueID,
) ([]model.QueueID, error) {
	if err := b.Mode.DiskFullErr(); err != nil { // catching up could not succeed
		return nil, err
	}
	if err := b.Replicas.AwaitCurrent(ctx); err != nil {
		return nil, err
	}
	return b.route(m, generatedID, dst)
}

// checkUnique refuses a unique job if one of its queues would run its duplicates.
func (b *Broker) checkUnique(m *model.Message, targets []model.QueueID) error {
	if m.ID == "" || !identity.IsUniqueJob(m) {
		return nil
	}
	t := b.Routes.Load()
	for _, id := range targets {
		if def, known := t.QueueByID(id); known && identity.LacksDedup(m, &def) {
			return backend.NoDedup(def.DeclaredName())
		}
	}
	return nil
}

// isFromAMQP reports whether an AMQP client publishes m. All its messages have Properties, so other publishes do not pay for the lookup.
func isFromAMQP(ctx context.Context, m *model.Message) bool {
	return len(m.Properties) > 0 && backend.IsForAMQP(ctx)
}

// unroutableError returns the error for a message that matches no queue, or nil if the message is to be dropped.
func unroutableError(m *model.Message, fromAMQP bool) error {
	missing := m.NeedsQueue() && !fromAMQP
	switch {
	case missing && m.Mandatory:
		return errtext.Errorf("%w: %w", backend.ErrUnroutable, backend.NoQueue(m.RoutingKey))
	case missing:
		return backend.NoQueue(m.RoutingKey)
	case m.Mandatory:
		return backend.ErrUnroutable
	}
	return nil
}

// countUnroutable counts a dropped message. With the default exchange the routing key is a queue name and may be a mistake, so the first
// message for each such name is logged.
func (b *Broker) countUnroutable(m *model.Message) {
	b.unroutable.Add(1)
	if m.Exchange == "" && b.missingQueues.First(strings.Clone(m.RoutingKey)) {
		b.Log.Warn("a message is dropped, since there is no queue of that name", "queue", m.RoutingKey)
	}
}
