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
	MaxCrashes           int           // crashes in a row that dead-letter a suspect; 0 or NoLimit: none do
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
	History              History       // how long it keeps the records of its finished jobs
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
	TTLGeneration        int           // an update that changes it, not to 0, applies its TTL only to later messages
}

// QueueSettings has a row for each field of Settings except Name, in the order in which errors list them. Comparison, updates, the gates of
// a cluster, the view of an older client, the HTTP API and the reference derive from it. A new row goes last, and has the next Tag.
var QueueSettings = []Setting{
	{Name: "Priorities", JSON: "max_priority", field: func(d *Settings) any { return &d.Priorities },
		Default: 1, DefaultRule: "2 with QuorumPriorities", AMQP: ArgMaxPriority},
	{Name: "Fairness.LowerOneIn", JSON: "fairness.lower_one_in", field: func(d *Settings) any { return &d.Fairness.LowerOneIn },
		NoAMQP: noFairness},
	{Name: "Fairness.Aging", JSON: "fairness.aging_ms", field: func(d *Settings) any { return &d.Fairness.Aging }, NoAMQP: noFairness},
	{Name: "BumpOnRedelivery", JSON: "bump_on_redelivery", field: func(d *Settings) any { return &d.BumpOnRedelivery },
		NoAMQP: "in RabbitMQ a message keeps its priority"},
	{Name: "MaxMessages", JSON: "max_length", field: func(d *Settings) any { return &d.MaxMessages }, AMQP: ArgMaxLength},
	{Name: "MaxBytes", JSON: "max_length_bytes", field: func(d *Settings) any { return &d.MaxBytes }, AMQP: ArgMaxLengthBytes},
	{Name: "GroupMaxMessages", JSON: "group_max_length", field: func(d *Settings) any { return &d.GroupMaxMessages },
		AMQP: ArgGroupMaxLength, NoAMQP: noGroups},
	{Name: "Overflow", JSON: "overflow", field: func(d *Settings) any { return &d.Overflow }, AMQP: ArgOverflow},
	{Name: "MaxRetries", JSON: "max_retries", field: func(d *Settings) any { return &d.MaxRetries },
		Default: DefaultRetries, AMQP: ArgDeliveryLimit},
	{Name: "Retry.Min", JSON: "retry.min_ms", field: func(d *Settings) any { return &d.Retry.Min }, NoAMQP: noBackoff},
	{Name: "Retry.Max", JSON: "retry.max_ms", field: func(d *Settings) any { return &d.Retry.Max },
		DefaultRule: "Retry.Min", NoAMQP: noBackoff},
	{Name: "Retry.Factor", JSON: "retry.factor", field: func(d *Settings) any { return &d.Retry.Factor },
		DefaultRule: "2 with Retry.Min", NoAMQP: noBackoff},
	{Name: "Retry.Pauses", JSON: "retry.pauses_ms", field: func(d *Settings) any { return &d.Retry.Pauses }, NoAMQP: noBackoff},
	{Name: "Retry.Jitter", JSON: "retry.jitter", field: func(d *Settings) any { return &d.Retry.Jitter }, NoAMQP: noBackoff},
	{Name: "Retry.AtTail", JSON: "retry.at_tail", field: func(d *Settings) any { return &d.Retry.AtTail }, NoAMQP: noBackoff},
	{Name: "TTL", JSON: "message_ttl_ms", field: func(d *Settings) any { return &d.TTL }, AMQP: ArgMessageTTL},
	{Name: "GroupConcurrency", JSON: "group_concurrency", field: func(d *Settings) any { return &d.GroupConcurrency },
		Default: 1, AMQP: ArgGroupConcurrency, NoAMQP: noGroups},
	// This is fixed because several consumers might have unacked messages when it is switched on.
	{Name: "SingleActiveConsumer", JSON: "single_active_consumer", field: func(d *Settings) any { return &d.SingleActiveConsumer },
		Fixed: true, AMQP: ArgSingleActiveConsumer},
	{Name: "Rate.Deliveries", JSON: "rate.deliveries", field: func(d *Settings) any { return &d.Rate.Deliveries }, NoAMQP: noRate},
	{Name: "Rate.Per", JSON: "rate.per_ms", field: func(d *Settings) any { return &d.Rate.Per },
		DefaultRule: "1s with Rate.Deliveries", NoAMQP: noRate},
	{Name: "Rate.Burst", JSON: "rate.burst", field: func(d *Settings) any { return &d.Rate.Burst },
		DefaultRule: "Rate.Deliveries", NoAMQP: noRate},
	{Name: "Concurrency", JSON: "concurrency", field: func(d *Settings) any { return &d.Concurrency },
		NoAMQP: "RabbitMQ limits unacked messages per consumer, not per queue"},
	{Name: "GroupRate.Deliveries", JSON: "group_rate.deliveries", field: func(d *Settings) any { return &d.GroupRate.Deliveries },
		AMQP: ArgGroupRate, NoAMQP: noGroups},
	{Name: "GroupRate.Per", JSON: "group_rate.per_ms", field: func(d *Settings) any { return &d.GroupRate.Per },
		DefaultRule: "1s with GroupRate.Deliveries", AMQP: ArgGroupRatePeriod, NoAMQP: noGroups},
	{Name: "GroupRate.Burst", JSON: "group_rate.burst", field: func(d *Settings) any { return &d.GroupRate.Burst },
		DefaultRule: "GroupRate.Deliveries", NoAMQP: noGroups},
	{Name: "BackoffFreesGroup", JSON: "backoff_frees_group", field: func(d *Settings) any { return &d.BackoffFreesGroup },
		NoAMQP: noGroups},
	{Name: "AckDeadline", JSON: "ack_deadline_ms", field: func(d *Settings) any { return &d.AckDeadline },
		Default: DefaultDeadline, AMQP: ArgConsumerTimeout},
	{Name: "Transient", JSON: "durable", field: func(d *Settings) any { return &d.Transient }, Fixed: true},
	{Name: "DeadLetter.Exchange", JSON: "dead_letter_exchange", field: func(d *Settings) any { return &d.DeadLetter.Exchange },
		AMQP: ArgDeadLetterExchange},
	{Name: "DeadLetter.RoutingKey", JSON: "dead_letter_routing_key", field: func(d *Settings) any { return &d.DeadLetter.RoutingKey },
		AMQP: ArgDeadLetterRoutingKey},
	{Name: "DeadLetter.Discard", JSON: "dead_letter_discard", field: func(d *Settings) any { return &d.DeadLetter.Discard }},
	{Name: "Dedup.Window", JSON: "dedup.window_ms", field: func(d *Settings) any { return &d.Dedup.Window }, NoAMQP: noDedup},
	{Name: "Dedup.UntilDone", JSON: "dedup.until_done", field: func(d *Settings) any { return &d.Dedup.UntilDone }, NoAMQP: noDedup},
	{Name: "Dedup.UntilStarted", JSON: "dedup.until_started", field: func(d *Settings) any { return &d.Dedup.UntilStarted },
		NoAMQP: noDedup},
	{Name: "Dedup.OnDuplicate", JSON: "dedup.on_duplicate", field: func(d *Settings) any { return &d.Dedup.OnDuplicate }, NoAMQP: noDedup},
	{Name: "Dedup.MaxIDs", JSON: "dedup.max_ids", field: func(d *Settings) any { return &d.Dedup.MaxIDs },
		DefaultRule: "DefaultDedupIDs while Dedup is on", NoAMQP: noDedup},
	{Name: "Inbox.Window", JSON: "inbox.window_ms", field: func(d *Settings) any { return &d.Inbox.Window }, NoAMQP: noInbox},
	{Name: "Inbox.MaxIDs", JSON: "inbox.max_ids", field: func(d *Settings) any { return &d.Inbox.MaxIDs },
		DefaultRule: "DefaultDedupIDs with Inbox.Window", NoAMQP: noInbox},
	{Name: "Status.Window", JSON: "status.window_ms", field: func(d *Settings) any { return &d.Status.Window },
		NoAMQP: noStatus},
	{Name: "Status.MaxBytes", JSON: "status.max_bytes", field: func(d *Settings) any { return &d.Status.MaxBytes },
		DefaultRule: "DefaultStatusBytes / Shards with Status.Window", NoAMQP: noStatus},
	{Name: "Status.List", JSON: "status.list", field: func(d *Settings) any { return &d.Status.List },
		NoAMQP: noStatus},
	{Name: "Expires", JSON: "expires_ms", field: func(d *Settings) any { return &d.Expires }, AMQP: ArgExpires},
	{Name: "Exclusive", JSON: "exclusive", field: func(d *Settings) any { return &d.Exclusive }, Fixed: true},
	{Name: "AutoDelete", JSON: "auto_delete", field: func(d *Settings) any { return &d.AutoDelete }, Fixed: true},
	{Name: "AtomicSet", JSON: "atomic_set", field: func(d *Settings) any { return &d.AtomicSet },
		Fixed: true, NoAMQP: "RabbitMQ has no atomic commit across queues"},
	{Name: "Shards", JSON: "shards", field: func(d *Settings) any { return &d.Shards },
		Fixed: true, NoAMQP: "in RabbitMQ this takes a consistent-hash exchange, and a queue for each shard"},
	{Name: "Replicas", JSON: "replicas", field: func(d *Settings) any { return &d.Replicas },
		AMQP: ArgInitialGroupSize},
	{Name: "DeleteOnCancel", JSON: "delete_on_cancel", field: func(d *Settings) any { return &d.DeleteOnCancel },
		Fixed: true},
	{Name: "AllowGet", JSON: "allow_get", field: func(d *Settings) any { return &d.AllowGet }, Fixed: true},
	{Name: "DeadLetter.EmptyKey", JSON: "dead_letter_empty_key", field: func(d *Settings) any { return &d.DeadLetter.EmptyKey },
		AMQP: ArgDeadLetterRoutingKey},
	{Name: "DeadLetter.DefaultExchange", JSON: "dead_letter_default_exchange",
		field: func(d *Settings) any { return &d.DeadLetter.DefaultExchange }, AMQP: ArgDeadLetterExchange},
	{Name: "StrictLimits", JSON: "strict_limits", field: func(d *Settings) any { return &d.StrictLimits }},
	{Name: "ZeroMessages", JSON: "zero_messages", field: func(d *Settings) any { return &d.ZeroMessages },
		AMQP: ArgMaxLength},
	{Name: "ZeroBytes", JSON: "zero_bytes", field: func(d *Settings) any { return &d.ZeroBytes },
		AMQP: ArgMaxLengthBytes},
	{Name: "DeadLetterRefused", JSON: "dead_letter_refused", field: func(d *Settings) any { return &d.DeadLetterRefused },
		AMQP: ArgOverflow},
	{Name: "QuorumPriorities", JSON: "quorum_priorities", field: func(d *Settings) any { return &d.QuorumPriorities },
		AMQP: ArgQueueType},
	{Name: "Note", JSON: "note", field: func(d *Settings) any { return &d.Note }, Fixed: true},
	{Name: "MaxCrashes", JSON: "max_crashes", field: func(d *Settings) any { return &d.MaxCrashes },
		Tag: 1, JobQueue: JobQueueCrashes, Off: NoLimit, NoAMQP: "RabbitMQ does not count crashes"},
	{Name: "TTLGeneration", JSON: "ttl_generation", field: func(d *Settings) any { return &d.TTLGeneration },
		Tag: 2, AMQP: ArgMessageTTL},
	{Name: "DeadLetter.DiscardUnroutable", JSON: "dead_letter_discard_unroutable",
		field: func(d *Settings) any { return &d.DeadLetter.DiscardUnroutable },
		Tag:   3, AMQP: ArgDeadLetterExchange},
	{Name: "History.Window", JSON: "history.window_ms", field: func(d *Settings) any { return &d.History.Window },
		Tag: 4, JobQueue: JobQueueHistory, Off: NoHistory, NoAMQP: noHistory},
	{Name: "History.MaxBytes", JSON: "history.max_bytes", field: func(d *Settings) any { return &d.History.MaxBytes },
		DefaultRule: "64 MiB with History.Window", Tag: 5, JobQueue: int64(DefaultHistoryBytes),
		NoAMQP: noHistory},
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
	case d.TTLGeneration < 0 || d.TTLGeneration > math.MaxInt32:
		return engine.Invalid("Queue.TTLGeneration", "is %d, want 0 to %d", d.TTLGeneration, math.MaxInt32)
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
		d.validateMaxCrashes(),
		d.Retry.Validate(),
		d.Rate.Validate(),
		d.validateJobLimits(),
		d.validateAMQP(),
		d.validateRabbitMQLimits(),
		d.Dedup.Validate(),
		d.Inbox.Validate(),
		d.Status.Validate(),
		d.validateHistory(),
		d.validateLimits(),
		route.ValidateKey("Queue.DeadLetter.RoutingKey", d.DeadLetter.RoutingKey),
	)
}

// WithDefaults returns d with the default in each field that is not set.
func (d Settings) WithDefaults() Settings {
	if d.QuorumPriorities {
		d.Priorities = cmp.Or(d.Priorities, QuorumLevels)
	}
	if d.Name == ParkingQueue { // A message in it has died already, and must not die of failures again.
		d.MaxRetries = cmp.Or(d.MaxRetries, NoLimit)
	}
	for s := range allSettings {
		if s.Default != nil && !s.isSet(&d) {
			s.set(&d, s.Default)
		}
	}
	d.Retry = d.Retry.WithDefaults()
	d.Rate = d.Rate.withDefaults()
	d.GroupRate = d.GroupRate.withDefaults()
	d.Dedup = d.Dedup.WithDefaults()
	d.Inbox = d.Inbox.WithDefaults()
	d.Status = d.Status.WithDefaults(d.Shards)
	d.History = d.History.withDefaults()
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
