package bourse

import "time"

// Limits of every broker. Options can lower some of them, as noted there.
const (
	MaxNameBytes     = 255       // of a name, routing key, binding key or message id
	MaxHeaders       = 64        // per message
	MaxHeaderBytes   = 64 << 10  // of a message's headers, encoded
	MaxBodyBytes     = 128 << 20 // of a body; Options.MaxBodyBytes defaults to 16 MiB
	MaxPriorities    = 256       // levels of a queue
	MaxPrefetch      = 65535     // unacked deliveries of a subscription
	MaxExchangeHops  = 64        // exchanges that one publish may visit, over bindings and alternates
	MaxQueues        = 10_000    // of a broker
	MaxExchanges     = 10_000    // of a broker
	MaxBindings      = 100_000   // of a broker
	MaxBindingBytes  = 64 << 20  // of all bindings of a broker: names, keys and headers, encoded
	MaxDeclarations  = 250_000   // in one Declare or Delete
	MaxWeight        = 100       // of a binding to a ConsistentHash exchange
	MaxAckDeadline   = 7 * 24 * time.Hour
	MaxDelay         = 10 * 365 * 24 * time.Hour
	DefaultRetries   = 20               // failures a message survives
	DefaultDeadline  = 30 * time.Minute // for a delivery to be settled
	DefaultBodyBytes = 16 << 20
)

// MaxGroupConcurrency is the maximum of Queue.GroupConcurrency, apart from NoLimit.
const MaxGroupConcurrency = MaxPrefetch

// MaxConsumerPriority is the highest SubscribeOptions.Priority. The lowest is -MaxConsumerPriority.
const MaxConsumerPriority = 1000
