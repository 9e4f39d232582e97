package node

import (
	"context"
	"hash/maphash"
	"strings"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
)

// routeCache remembers where routing keys of the default exchange led. Most publishes go to few queues, and a lookup by
// name takes longer than encoding the message. It is read and changed without a lock.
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

// cachedRoute is the queue that a topology gives for a key. Topologies are immutable, so it holds as long as that
// topology is the current one.
type cachedRoute struct {
	topology *machine.Topology
	key      string
	queue    machine.QueueID
	durable  bool // the queue is not transient
}

// is reports whether r, which may be nil, is the route of key in t.
func (r *cachedRoute) is(t *machine.Topology, key string) bool {
	return r != nil && r.topology == t && r.key == key
}

func (p *publication) route(dst []machine.QueueID) ([]machine.QueueID, error) {
	return p.node.route(&p.message, p.id(), dst)
}

// route appends the queues that m goes to. made is its id if it has none. A remembered route is never to a whole, so it needs no more
// than the look-up.
func (n *Node) route(m *machine.Message, made machine.MessageID, dst []machine.QueueID) (_ []machine.QueueID, err error) {
	c, t := &n.routeCache, n.Routes.Load()
	if m.Exchange != "" {
		dst, err = t.Route(m.Exchange, m.RoutingKey, m.Headers, dst)
	} else {
		place := c.slot(m.RoutingKey)
		known := place.Load()
		if known.is(t, m.RoutingKey) {
			return append(dst, known.queue), nil
		}
		dst, err = t.Route("", m.RoutingKey, nil, dst)
		if len(dst) == 1 && !machine.AnyWhole(dst) && (known == nil || known.topology != t) { // two keys do not evict each other
			def, _ := t.QueueByID(dst[0])
			place.Store(&cachedRoute{topology: t, key: strings.Clone(m.RoutingKey), queue: dst[0], durable: !def.Transient})
		}
	}
	if machine.AnyWhole(dst) {
		pickShards(t, m, made, dst)
	}
	return dst, err
}

// pickShards replaces the wholes among the targets that t has given m by their partitions.
func pickShards(t *machine.Topology, m *machine.Message, made machine.MessageID, targets []machine.QueueID) {
	id := m.ID
	if id == "" && m.GroupID == "" {
		id = made.String()
	}
	t.Pick(targets, m.GroupID, id)
}

// routeCurrent is route after this node has caught up with the declarations, since another node may have declared the queues of m.
func (n *Node) routeCurrent(ctx context.Context, m *machine.Message, made machine.MessageID, dst []machine.QueueID) ([]machine.QueueID, error) {
	if err := n.Mode.Degraded(); err != nil { // it would wait in vain
		return nil, err
	}
	if err := n.Placement.Current(ctx); err != nil {
		return nil, err
	}
	return n.route(m, made, dst)
}

// unroutableError returns the error for m if no queue gets it, or nil if m is dropped.
//
// A job is recognised by its header, and not by a field that Kind.Message sets. So the rule also holds for a job that was stored in an
// outbox or delivered, and Kind.Message returns a value that a Schedule accepts.
func unroutableError(m *machine.Message) error {
	job := m.Exchange == "" && m.Kind() != ""
	switch {
	case job && m.Mandatory:
		return errtext.Errorf("%w: %w", backend.ErrUnroutable, backend.NoQueue(m.RoutingKey))
	case job:
		return backend.NoQueue(m.RoutingKey)
	case m.Mandatory:
		return backend.ErrUnroutable
	}
	return nil
}

// countUnroutable counts a message that no queue gets. With the default exchange the routing key is a queue name, so there the
// name is wrong: the first message with each wrong name is logged.
func (n *Node) countUnroutable(m *machine.Message) {
	n.unroutable.Add(1)
	if m.Exchange == "" && n.strays.First(strings.Clone(m.RoutingKey)) {
		n.Log.Warn("a message is dropped, since there is no queue of that name", "queue", m.RoutingKey)
	}
}
