package bourse

// This file has exchanges and their bindings, which decide to which queues a message goes. The routing is in internal/route, from
// routemessage.go on. internal/embedded/route.go calls it for each publish.

import (
	"context"

	"github.com/boursemq/bourse/internal/route"
)

// Exchange routes published messages by its bindings. The default exchange has the empty name. The prefix "bourse." is reserved.
type Exchange struct {
	Name string
	Kind ExchangeKind // default Direct
	// Alternate names the exchange that receives the messages which this one routes to no queue, whether they were published here or came
	// through a binding. It need not exist yet; until it does, those messages are unroutable.
	Alternate string
	// AutoDelete deletes the exchange when its last outgoing binding is removed, even if that happens because a queue expires. An exchange
	// that never had a binding stays.
	AutoDelete bool
	// Internal refuses publishes with an *InvalidError. The exchange still gets messages from other exchanges, dead letters and schedules.
	Internal bool
	// Transient deletes the exchange and its bindings when the broker closes or crashes. A cluster keeps it until you delete it.
	Transient bool
	// Note is like Queue.Note.
	Note string
	// HashHeader makes a ConsistentHash exchange hash this header instead of the routing key, so that other exchanges can still route by
	// the key. An integer is hashed like its decimal text, and GroupHeader stands for Message.GroupID. Messages without the header all go
	// to one target.
	HashHeader string
	// HashProperty is like HashHeader, for HashMessageID, HashCorrelationID or HashTimestamp. Set at most one of the two fields.
	HashProperty string
	// Delayed makes the exchange hold each message that has a positive DelayHeader, however the message has reached it. When the delay is
	// over, the exchange negates the header, and routes the message by its bindings of that moment. An unroutable message then goes to
	// ParkingQueue, and one for a full queue waits for room. A held message counts as routed, for Mandatory and for Alternate.
	//
	// The messages wait in the durable queue DelayQueueName(Name), where Browse, Promote, Cancel and Purge reach them. That queue outlives
	// the exchange until it is empty. Reconcile can change this setting, but an exchange with a Note stays Delayed, and matches a
	// declaration without the setting.
	Delayed bool
}

// ExchangeKind is the type of an exchange, which determines the bindings that a message is routed to.
type ExchangeKind uint8

const (
	Direct         ExchangeKind = iota // bindings whose key equals the routing key
	Fanout                             // all bindings
	Topic                              // bindings whose key is a pattern that matches the routing key
	HeadersMatch                       // bindings whose Headers match those of the message
	ConsistentHash                     // one target, chosen by a hash of the routing key, a header or a property
)

func (k ExchangeKind) String() string { return route.ExchangeKind(k).String() }

// The values of Exchange.HashProperty.
const (
	HashMessageID     = "message_id"     // Message.ID; one that the broker generates at the publish counts as missing
	HashCorrelationID = "correlation_id" // see amqp.WithProperties
	HashTimestamp     = "timestamp"      // Message.Timestamp, in whole seconds
)

const (
	// DelayHeader is the header with the delay of a message at a Delayed exchange: a number of milliseconds, up to MaxDelay.
	DelayHeader = "x-delay"
	// GroupHeader is the header in which AMQP clients send and receive Message.GroupID.
	GroupHeader = "bourse.group"
	// MaxWeightFactor is the limit of Binding.WeightFactor.
	MaxWeightFactor = 1 << 24
)

// DelayQueueName returns the name of the queue in which a Delayed exchange holds its messages.
func DelayQueueName(exchange string) string { return route.DelayQueueName(exchange) }

// Binding connects an exchange to a queue or to another exchange. Set exactly one of Queue and Destination. Two bindings are the same if
// all fields but Note are equal after defaults are applied. A queue receives one copy of a message, however many bindings match.
type Binding struct {
	Exchange    string
	Queue       string // the target, if it is a queue
	Destination string // the target, if it is an exchange
	// Key is matched against the routing key. Direct requires equality. For Topic it is a pattern of dot-separated words, in which *
	// matches one word and # matches zero or more. The other kinds of exchange ignore it.
	Key string
	// Headers are the criteria for a HeadersMatch exchange, with the value types of Message.Headers. The entry "x-match" is all (the
	// default), any, all-with-x or any-with-x; all and any ignore criteria that start with "x-". A nil value only requires the header to be
	// present. Numbers are compared exactly by value, regardless of type, and other values by type and value. A dead letter also
	// has the headers x-first-death-queue, -reason and -exchange here, and likewise x-last-death-*.
	//
	// At a Direct, Topic or Fanout exchange, the only entry allowed is a string named "bourse.arguments". It has no effect on routing, and
	// tells apart the bindings that AMQP clients make with different arguments.
	Headers map[string]any
	// Weight is the target's share of the keys at a ConsistentHash exchange: 1 (the default) to MaxWeight. The weights of several bindings
	// to one target add up. A negative weight drains the target: it gets no keys while that binding exists.
	Weight int
	// Note is like Queue.Note.
	Note string
	// WeightFactor multiplies Weight, for shares beyond MaxWeight: 1 (the default) to MaxWeightFactor.
	WeightFactor int
}

// ExchangeContext returns the declaration of an exchange. It waits as DeclarationsContext does. Errors: ErrNoExchange, and those of
// DeclarationsContext.
func (b *Broker) ExchangeContext(ctx context.Context, name string) (Exchange, error) {
	t, err := b.askTopology(ctx)
	if err == nil {
		if d, ok := t.Exchange(name); ok {
			return exchangeOf(d), nil
		}
		err = ErrNoExchange
	}
	return Exchange{}, errorf("exchange %.255q: %w", name, err)
}

func (x Exchange) settings() route.Exchange {
	return route.Exchange{
		Name: x.Name, Kind: route.ExchangeKind(x.Kind), Alternate: x.Alternate,
		AutoDelete: x.AutoDelete, Internal: x.Internal, Transient: x.Transient, Note: x.Note,
		HashHeader: x.HashHeader, HashProperty: x.HashProperty, Delayed: x.Delayed,
	}
}

// exchangeOf is the inverse of Exchange.settings.
func exchangeOf(d route.Exchange) Exchange {
	return Exchange{
		Name: d.Name, Kind: ExchangeKind(d.Kind), Alternate: d.Alternate,
		AutoDelete: d.AutoDelete, Internal: d.Internal, Transient: d.Transient, Note: d.Note,
		HashHeader: d.HashHeader, HashProperty: d.HashProperty, Delayed: d.Delayed,
	}
}
