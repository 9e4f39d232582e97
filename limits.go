package bourse

import "time"

// Limits and defaults. Options can lower some of the limits. docs/reference/limits.md lists all of them, including those of a cluster.
const (
	MaxNameBytes     = 255       // of a name, routing key, binding key or message ID
	MaxHeaders       = 64        // per message
	MaxHeaderBytes   = 64 << 10  // encoded size of a message's headers
	MaxPropertyBytes = 129 << 10 // of Message.Properties
	MaxMoreKeys      = 256       // of Message.MoreKeys
	MaxNoteBytes     = 4 << 10   // of the Note of a declaration
	MaxBodyBytes     = 128 << 20 // upper bound for Options.MaxBodyBytes
	MaxPriorities    = 256       // priority levels per queue
	MaxPrefetch      = 65535     // unacked deliveries per subscription
	MaxExchangeHops  = 64        // exchanges that one publish may pass through, by bindings and alternates
	MaxQueues        = 10_000    // per broker
	MaxExchanges     = 10_000    // per broker
	MaxBindings      = 100_000   // per broker
	MaxBindingBytes  = 64 << 20  // encoded size of the names, keys and headers of all bindings
	MaxDeclarations  = 250_000   // per Declare, Reconcile or Delete
	MaxWeight        = 100       // of a binding to a ConsistentHash exchange
	MaxAckDeadline   = 7 * 24 * time.Hour
	MaxDelay         = 10 * 365 * 24 * time.Hour
	DefaultRetries   = 20               // for Queue.MaxRetries
	DefaultDeadline  = 30 * time.Minute // for Queue.AckDeadline
	DefaultBodyBytes = 16 << 20         // for Options.MaxBodyBytes
)

// MaxGroupConcurrency is the maximum of Queue.GroupConcurrency, apart from NoLimit.
const MaxGroupConcurrency = MaxPrefetch

// MaxConsumerPriority is the highest SubscribeOptions.Priority. The lowest is -MaxConsumerPriority.
const MaxConsumerPriority = 1000
