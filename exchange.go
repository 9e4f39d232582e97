package bourse

import (
	"hash/maphash"
	"strings"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/route"
)

// ExchangeKind says how an exchange selects bindings for a message.
type ExchangeKind uint8

const (
	Direct         ExchangeKind = iota // bindings whose key equals the routing key
	Fanout                             // all bindings
	Topic                              // bindings whose key, a pattern of words with * and #, matches the routing key
	HeadersMatch                       // bindings whose Headers match those of the message
	ConsistentHash                     // one target, chosen by a hash of the routing key
)

func (k ExchangeKind) String() string { return route.ExchangeKind(k).String() }

// Exchange receives published messages and routes them by its bindings. Names that start with "bourse." are reserved.
// The default exchange is the one without a name.
type Exchange struct {
	Name string
	Kind ExchangeKind // default Direct
	// Alternate names an exchange that gets the messages which this one routes to no queue, whether they were published
	// to it or came over a binding. It need not exist yet; as long as it does not, such messages are unroutable.
	Alternate string
}

// Binding connects an exchange to a queue or to another exchange. Exactly one of Queue and Destination is set. Two
// bindings are the same if all their fields are equal after defaults are applied. A queue gets one copy of a message,
// however many bindings match.
type Binding struct {
	Exchange    string
	Queue       string // the target, if it is a queue
	Destination string // the target, if it is an exchange
	// Key is compared with the routing key. For Direct they must be equal. For Topic it is a pattern of words between
	// dots, in which * is one word and # is zero or more. Fanout, HeadersMatch and ConsistentHash ignore it.
	Key string
	// Headers are the criteria of a HeadersMatch exchange, with the same value types as Message.Headers. The criterion
	// "x-match" is all (default), any, all-with-x or any-with-x; all and any ignore criteria that start with "x-". A
	// nil value only requires that the header is present. Numbers are compared exactly by value, whatever their types;
	// other values by type and value.
	Headers map[string]any
	// Weight is the target's share at a ConsistentHash exchange: 1 to MaxWeight, default 1. The weights of several
	// bindings to one target add up. A negative weight drains the target: it gets no keys as long as such a binding
	// exists, whatever its other bindings say.
	Weight int
}

// routeCache remembers where routing keys of the default exchange led. Most publishes go to few queues, and a lookup by
// name takes longer than encoding the message. It is read and changed without a lock.
type routeCache struct {
	seed   maphash.Seed
	places [64]atomic.Pointer[cachedRoute]
}

// forget drops all entries, and with them the references to earlier topologies.
func (s *routeCache) forget() {
	for i := range s.places {
		s.places[i].Store(nil)
	}
}

// cachedRoute is the queue that a topology gives for a key. Topologies are immutable, so it holds as long as that
// topology is the current one.
type cachedRoute struct {
	topology *machine.Topology
	key      string
	queue    queueID
	durable  bool // the queue is not transient
}

func (s *routeCache) place(key string) *atomic.Pointer[cachedRoute] {
	return &s.places[maphash.String(s.seed, key)%uint64(len(s.places))]
}

// is reports whether r, which may be nil, is the route of key in t.
func (r *cachedRoute) is(t *machine.Topology, key string) bool {
	return r != nil && r.topology == t && r.key == key
}

func (p *publication) route(dst []queueID) ([]queueID, error) {
	return p.b.route(&p.message, p.id(), dst)
}

// route appends the queues that m goes to. made is its id if it has none. A remembered route is never to a whole, so it needs no more
// than the look-up.
func (b *node) route(m *Message, made machine.MessageID, dst []queueID) (_ []queueID, err error) {
	s, t := &b.routeCache, b.topology.Load()
	if m.Exchange != "" {
		dst, err = t.Route(m.Exchange, m.RoutingKey, m.Headers, dst)
	} else {
		place := s.place(m.RoutingKey)
		known := place.Load()
		if known.is(t, m.RoutingKey) {
			return append(dst, known.queue), nil
		}
		dst, err = t.Route("", m.RoutingKey, nil, dst)
		if len(dst) == 1 && !machine.AnyWhole(dst) && (known == nil || known.topology != t) { // two keys do not take turns in a place
			def, _ := t.QueueByID(dst[0])
			place.Store(&cachedRoute{topology: t, key: strings.Clone(m.RoutingKey), queue: dst[0], durable: !def.Transient})
		}
	}
	if machine.AnyWhole(dst) {
		pick(t, m, made, dst)
	}
	return dst, err
}

// unrouted returns the error for m if no queue gets it, or nil if m is dropped.
//
// A job is recognised by its header, and not by a field that Kind.Message sets. So the rule also holds for a job that was stored in an
// outbox or delivered, and Kind.Message returns a value that a Schedule accepts.
func (m *Message) unrouted() error {
	job := m.Exchange == "" && m.Kind() != ""
	switch {
	case job && m.Mandatory:
		return errorf("%w: %w", ErrUnroutable, noQueue(m.RoutingKey))
	case job:
		return noQueue(m.RoutingKey)
	case m.Mandatory:
		return ErrUnroutable
	}
	return nil
}

func noQueue(name string) error { return errorf("queue %.255q: %w", name, ErrNotFound) }
