package bourse

import "github.com/boursemq/bourse/internal/route"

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
