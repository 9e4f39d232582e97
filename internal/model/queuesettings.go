package model

import (
	"bytes"
	"cmp"
	"math"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
)

// Settings are the fields of a queue, as bourse.Queue describes them.
type Settings struct {
	Name                 string
	Priorities           int           // number of levels
	Fairness             Fairness      // how lower levels get their share
	BumpOnRedelivery     bool          // a message rises by a level with each failure that it survives
	MaxMessages          int64         // the limit of the backlog in messages; 0: none
	MaxBytes             int64         // the limit of the backlog in uncompressed bytes; 0: none
	Overflow             Overflow      // what happens to a publish at one of these limits
	MaxRetries           int           // failures that a message survives; or NoRetry, NoLimit
	Retry                Backoff       // the backoff after a failure
	AckDeadline          time.Duration // a delivery that is not settled by then has failed
	TTL                  time.Duration // how long a message may wait; 0: forever; or NoWait
	GroupConcurrency     int           // how many messages with one GroupID may be unacked or in a backoff; or NoLimit
	SingleActiveConsumer bool          // only one consumer at a time gets messages
	Rate                 Rate          // how fast messages are delivered
	DeadLetter           DeadLetter    // where dead letters go
	Dedup                Dedup         // which publishes are duplicates
	Transient            bool          // queue and messages are in memory only
	Inbox                InboxMemory   // how long the queue remembers messages that consumers have ended with Inbox.Done
	Expires              time.Duration // the queue is deleted after it has been unused for this long; 0: never
	AutoDelete           bool          // the queue is deleted with its last consumer
	Exclusive            bool          // the queue belongs to the session that declared it
	AtomicSet            string        // queues with the same AtomicSet share a log
	Status               StatusMemory  // how long the queue remembers the outcomes of its messages
	Shards               int           // the number of shards; 0: the queue is not sharded
	Concurrency          int           // how many messages may be unacked at a time; 0: any number
	GroupRate            Rate          // how fast the messages of each message group are delivered
	GroupMaxMessages     int64         // the limit of the backlog of each message group; 0: none
	BackoffFreesGroup    bool          // a message in a backoff does not count against GroupConcurrency
	Replicas             int           // the least number of nodes that store the queue; 0: the cluster's default
	DeleteOnCancel       bool          // the queue is deleted when its last consumer is cancelled
	AllowGet             bool          // Get works despite SingleActiveConsumer
	StrictLimits         bool          // the length limits hold as in RabbitMQ
	ZeroMessages         bool          // the limit of the backlog is 0 messages
	ZeroBytes            bool          // the limit of the backlog is 0 bytes
	DeadLetterRefused    bool          // a message that is refused at a limit is dead-lettered too
	QuorumPriorities     bool          // two levels, served 2:1
	Note                 string        // never compared or changed
}

// QueueDef is a queue as it was declared, with its defaults applied.
type QueueDef struct {
	ID QueueID
	Settings
}

// Validate checks everything that does not depend on what else is declared.
func (d Settings) Validate() *engine.InvalidError {
	return cmp.Or(route.ValidateOwnName("Queue.Name", d.Name), d.ValidateFields())
}

// ValidateFields checks all fields except the name. The queues that the broker declares itself have reserved names.
func (d Settings) ValidateFields() *engine.InvalidError {
	switch {
	case d.Priorities < 0 || d.Priorities > MaxPriorities:
		return engine.Invalid("Queue.Priorities", "is %d, want 0 to %d", d.Priorities, MaxPriorities)
	case d.MaxRetries < NoRetry || d.MaxRetries > math.MaxInt32:
		return engine.Invalid("Queue.MaxRetries", "is %d, want 0 to %d, NoLimit or NoRetry", d.MaxRetries, math.MaxInt32)
	case d.AckDeadline < 0 || d.AckDeadline > MaxAckDeadline:
		return engine.Invalid("Queue.AckDeadline", "is %v, want 0 to %v", d.AckDeadline, MaxAckDeadline)
	case d.TTL < NoWait || d.TTL > MaxDelay:
		return engine.Invalid("Queue.TTL", "is %v, want 0 to %v, or NoWait", d.TTL, time.Duration(MaxDelay))
	case d.GroupConcurrency < NoLimit || d.GroupConcurrency > MaxGroupConcurrency:
		return engine.Invalid("Queue.GroupConcurrency", "is %d, want 0 to %d, or NoLimit", d.GroupConcurrency, MaxGroupConcurrency)
	case d.Expires < 0 || d.Expires > MaxDelay:
		return engine.Invalid("Queue.Expires", "is %v, want 0 to %v", d.Expires, time.Duration(MaxDelay))
	case d.Replicas != 0 && d.Replicas != 1 && d.Replicas != 3 && d.Replicas != 5:
		return engine.Invalid("Queue.Replicas", "is %d, want 1, 3 or 5, or 0 for the cluster's default", d.Replicas)
	case d.Exclusive && !d.Transient:
		return engine.Invalid("Queue.Exclusive", "is set, but the queue is not Transient: a durable queue would outlive its owner")
	case d.AutoDelete && !d.Transient:
		return engine.Invalid("Queue.AutoDelete", "is set, but the queue is not Transient: unacked messages would be lost with it; "+
			"see DeleteOnCancel")
	case d.DeadLetter.Discard && d.DeadLetter.Exchange != "":
		return engine.Invalid("Queue.DeadLetter.Discard", "is set together with Exchange")
	case d.DeadLetter.Discard && d.DeadLetter.RoutingKey != "":
		return engine.Invalid("Queue.DeadLetter.Discard", "is set together with RoutingKey")
	}
	return cmp.Or(
		route.ValidateKey("Queue.DeadLetter.Exchange", d.DeadLetter.Exchange),
		route.ValidateKey("Queue.AtomicSet", d.AtomicSet),
		d.validateShards(),
		d.validateFairness(),
		d.Retry.Validate(),
		d.Rate.Validate(),
		d.validateJobLimits(),
		d.validateAMQP(),
		d.validateParity(),
		d.Dedup.Validate(),
		d.Inbox.Validate(),
		d.Status.Validate(),
		d.validateLimits(),
		route.ValidateKey("Queue.DeadLetter.RoutingKey", d.DeadLetter.RoutingKey),
	)
}

// WithDefaults returns d with the default in each field that is not set.
func (d Settings) WithDefaults() Settings {
	d.Priorities = cmp.Or(d.Priorities, QuorumLevels*int(bit(d.QuorumPriorities)), 1)
	d.MaxRetries = cmp.Or(d.MaxRetries, DefaultRetries)
	d.Retry = d.Retry.WithDefaults()
	d.Rate = d.Rate.withDefaults()
	d.GroupRate = d.GroupRate.withDefaults()
	d.Dedup = d.Dedup.WithDefaults()
	d.Inbox = d.Inbox.WithDefaults()
	d.Status = d.Status.WithDefaults(d.Shards)
	d.AckDeadline = cmp.Or(d.AckDeadline, DefaultDeadline)
	d.GroupConcurrency = cmp.Or(d.GroupConcurrency, 1)
	return d
}

// Equal reports whether d and o are equal in every field that is stored.
func (d Settings) Equal(o Settings) bool { return bytes.Equal(d.AppendTo(nil), o.AppendTo(nil)) }

// DeletedWithLastConsumer reports whether the queue is deleted when its last consumer leaves.
func (d *Settings) DeletedWithLastConsumer() bool { return d.AutoDelete || d.DeleteOnCancel }

// RefusesGet reports whether only the active consumer may take messages.
func (d *Settings) RefusesGet() bool { return d.SingleActiveConsumer && !d.AllowGet }

// GroupLimit returns how many messages with one GroupID may be unacked or in a backoff at a time.
func (d *Settings) GroupLimit() int {
	if d.GroupConcurrency == NoLimit {
		return math.MaxInt
	}
	return d.GroupConcurrency
}
