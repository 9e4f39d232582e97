package model

import (
	"math"
	"time"
)

// Limits that hold for every broker. Where Options can lower one, its documentation says so.
const (
	MaxBodyBytes    = 128 << 20 // of a body; Options.MaxBodyBytes defaults to 16 MiB
	MaxPriorities   = 256       // levels of a queue
	MaxPrefetch     = 65535     // unacked deliveries of a subscription
	MaxQueues       = 10_000    // of a broker
	MaxAckDeadline  = 7 * 24 * time.Hour
	MaxDelay        = 10 * 365 * 24 * time.Hour
	DefaultRetries  = 20               // failures a message survives
	DefaultDeadline = 30 * time.Minute // of an unacked delivery
)

// Values for Settings.MaxRetries. NoLimit is also one for Settings.GroupConcurrency.
const (
	NoRetry = -2 // the first failure dead-letters the message
	NoLimit = -1 // no limit on failures, or on the unacked messages of a message group
)

// NoWait is the TTL of a message that must not wait: it is delivered on arrival if a consumer has room, and expires otherwise.
const NoWait time.Duration = -1

// MaxConsumerPriority is the highest SubscribeOptions.Priority. The lowest is its negative.
const MaxConsumerPriority = 1000

// MaxGroupConcurrency is the limit of Settings.GroupConcurrency, apart from NoLimit.
const MaxGroupConcurrency = MaxPrefetch

// MaxConcurrency is the limit of Settings.Concurrency.
const MaxConcurrency = math.MaxInt32

// MaxNodes is the highest number of nodes with a session.
const MaxNodes = 255

// The limits of WorkOptions.AutoPrefetch.
const (
	MaxLookahead = 1024 // jobs that a Work plans to have beyond its handlers
	// MaxLookaheadBytes limits the unacked messages of a consumer that gets one beyond its prefetch. Logs depend on this value.
	MaxLookaheadBytes = 4 << 20
)
