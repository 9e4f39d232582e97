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
	MaxMessages          int64         // how many messages may wait; 0: any number
	MaxBytes             int64         // bytes of these, as if nothing were compressed; 0: any number
	Overflow             Overflow      // what happens to a publish at one of these limits
	MaxRetries           int           // failures that a message survives; or NoRetry, NoLimit
	Retry                Backoff       // the pause after a failure
	AckDeadline          time.Duration // a delivery that is not settled by then has failed
	TTL                  time.Duration // how long a message may wait; 0: for ever; or NoWait
	GroupConcurrency     int           // how many messages with one GroupID may be unacked, or pause after a failure, at a time; or NoLimit
	SingleActiveConsumer bool          // one consumer at a time gets messages, see singleActive
	Rate                 Rate          // how fast messages are delivered
	DeadLetter           DeadLetter    // where dead messages go
	Dedup                Dedup         // which publishes are duplicates
	Transient            bool          // queue and messages are in memory only
	Inbox                InboxMemory   // how long the queue remembers messages that consumers have ended with Inbox.Done
	Expires              time.Duration // the queue is deleted when it was unused for so long; 0: never
	AutoDelete           bool          // the queue is deleted with its last consumer
	Exclusive            bool          // the queue belongs to the session that declared it
	AtomicSet            string        // queues with the same one share a log
	Status               StatusMemory  // how long the queue remembers how its messages have ended
	Shards               int           // the number of partitions, see partitions.go
	Concurrency          int           // how many messages may be unacked at a time; 0: any number
	GroupRate            Rate          // how fast the messages of each message group are delivered, see grouprate.go
	BackoffFreesGroup    bool          // a message that pauses does not count against GroupConcurrency
	Replicas             int           // how many nodes of a cluster store the queue at least; 0: the cluster's default
	DeleteOnCancel       bool          // the queue is deleted when its last consumer is cancelled, see consumercancel.go
	AllowGet             bool          // Get works despite SingleActiveConsumer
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

// ValidateFields checks all fields but the name, for the queues that the broker declares itself.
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
		d.Dedup.Validate(),
		d.Inbox.Validate(),
		d.Status.Validate(),
		d.validateLimits(),
		route.ValidateKey("Queue.DeadLetter.RoutingKey", d.DeadLetter.RoutingKey),
	)
}

// WithDefaults returns d with the default in each field that is not set.
func (d Settings) WithDefaults() Settings {
	d.Priorities = cmp.Or(d.Priorities, 1)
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

// Equal reports whether d and o are the same in each field that is stored.
func (d Settings) Equal(o Settings) bool { return bytes.Equal(d.AppendTo(nil), o.AppendTo(nil)) }

// DeletedWithLastConsumer reports whether the queue is deleted when its last consumer leaves.
func (d *Settings) DeletedWithLastConsumer() bool { return d.AutoDelete || d.DeleteOnCancel }

// RefusesGet reports whether only the active consumer may take messages.
func (d *Settings) RefusesGet() bool { return d.SingleActiveConsumer && !d.AllowGet }

// GroupLimit is how many messages with one GroupID may be unacked, or pause after a failure.
func (d *Settings) GroupLimit() int {
	if d.GroupConcurrency == NoLimit {
		return math.MaxInt
	}
	return d.GroupConcurrency
}
