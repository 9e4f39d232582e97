package model

import (
	"math"
	"time"
)

// Limits that hold for every broker. Those that Options can lower say so there.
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
	NoRetry = -2 // the first failure is death
	NoLimit = -1 // no number of failures is too high; a message group may have any number of unacked messages
)

// NoWait is the TTL of messages that must not wait: they go to a consumer that has room when they arrive, or die.
const NoWait time.Duration = -1

// MaxConsumerPriority is the highest SubscribeOptions.Priority; the lowest is as far below zero.
const MaxConsumerPriority = 1000

// MaxGroupConcurrency is the most that Settings.GroupConcurrency can say, apart from NoLimit.
const MaxGroupConcurrency = MaxPrefetch

// MaxConcurrency is the limit of Settings.Concurrency.
const MaxConcurrency = math.MaxInt32

// MaxNodes is the highest number of nodes with a session.
const MaxNodes = 255
