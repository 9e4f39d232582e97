package amqpargs

import (
	"cmp"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// Declaration is a queue as RabbitMQ describes it, with the two facts about the server that its settings depend on.
type Declaration struct {
	Name                           string
	Durable, AutoDelete, Exclusive bool
	Arguments                      Arguments

	Cluster bool // the broker is a node of a cluster
	Discard bool // amqp.Options.Discard
}

// Type returns the type of the queue.
func (d Declaration) Type() string { return cmp.Or(d.Arguments.Text(model.ArgQueueType), "classic") }

// Timeout returns the consumer timeout, or 0.
func (d Declaration) Timeout() time.Duration {
	return amqpnote.Timeout(d.Arguments.Number(model.ArgConsumerTimeout))
}

// NotedTimeout returns the value for Note.ConsumerTimeout.
func (d Declaration) NotedTimeout() int64 {
	if d.Timeout() < bourse.MaxAckDeadline {
		return 0
	}
	return d.Timeout().Milliseconds()
}

// Check returns an argument that a client may not send, and the reason. Both are empty if there is none.
func (d Declaration) Check() (argument, reason string) {
	args := d.Arguments
	for _, a := range Known {
		if args.Has(a.Name) && a.check(args[a.Name]) != "" {
			return a.Name, a.check(args[a.Name])
		}
	}
	switch typ, overflow := d.Type(), args.Text(model.ArgOverflow); {
	case typ == "stream":
		return model.ArgQueueType, "streams are not supported"
	case typ != "classic" && typ != "quorum":
		return model.ArgQueueType, fmt.Sprintf("unsupported queue type '%s'", typ)
	case typ == "quorum" && (!d.Durable || d.Exclusive || d.AutoDelete):
		return model.ArgQueueType, "a quorum queue must be durable, and neither exclusive nor auto-delete"
	case overflow != "" && !IsOverflow(overflow):
		return model.ArgOverflow, fmt.Sprintf("'%s' is not drop-head, reject-publish or reject-publish-dlx", overflow)
	case args[model.ArgGroupConcurrency] == int64(0):
		return model.ArgGroupConcurrency, "0 would deliver nothing; -1 means no limit"
	case args.Has(model.ArgGroupRatePeriod) && !args.Has(model.ArgGroupRate):
		return model.ArgGroupRatePeriod, "it needs " + model.ArgGroupRate
	case args.Has(model.ArgDeadLetterRoutingKey) && !args.Has(model.ArgDeadLetterExchange):
		return model.ArgDeadLetterRoutingKey, "routing_key_but_no_dlx_defined"
	}
	return "", ""
}

// RequeueAtTail is how RabbitMQ requeues in a quorum queue without a delivery limit. A message that always fails would otherwise stay at
// the head for ever.
var RequeueAtTail = bourse.Backoff{Min: time.Nanosecond, AtTail: true}

// Convert returns the queue that behaves as d does in RabbitMQ, without a Note. The arguments must be within the ranges of Known.
// A quorum queue gets the two priorities of RabbitMQ 4.2; see WithStrictPriorities.
func Convert(d Declaration) bourse.Queue {
	args, quorum := d.Arguments, d.Type() == "quorum"
	q := bourse.Queue{
		Name:                 d.Name,
		Exclusive:            d.Exclusive,
		MaxRetries:           d.maxRetries(),
		AckDeadline:          min(cmp.Or(d.Timeout(), bourse.MaxAckDeadline), bourse.MaxAckDeadline),
		Expires:              args.millis(model.ArgExpires),
		Priorities:           int(args.Number(model.ArgMaxPriority)) + 1,
		SingleActiveConsumer: args[model.ArgSingleActiveConsumer] == true,
		DeadLetter:           d.deadLetter(),
		GroupConcurrency:     int(args.Number(model.ArgGroupConcurrency)),
		GroupRate:            bourse.Rate{Deliveries: int(args.Number(model.ArgGroupRate)), Per: args.millis(model.ArgGroupRatePeriod)},
	}
	// In a cluster, only a queue that is exclusive or auto-delete can be transient. Any other queue is stored as durable.
	q.Transient = d.Exclusive || !d.Durable && (d.AutoDelete || !d.Cluster)
	q.DeleteOnCancel = d.AutoDelete && !q.Transient
	q.AutoDelete = d.AutoDelete && q.Transient
	q.AllowGet = q.SingleActiveConsumer && !quorum // RabbitMQ's quorum queues also refuse basic.get then
	if backoff, delays := args.DelayedRetry(); delays {
		q.Retry = backoff
	} else if quorum && q.MaxRetries == bourse.NoLimit {
		q.Retry = RequeueAtTail
	}
	if quorum && q.Priorities == 1 {
		q.Priorities = 2
		q.QuorumPriorities = true
	}
	if args.Has(model.ArgMessageTTL) {
		q.TTL = cmp.Or(args.millis(model.ArgMessageTTL), bourse.NoWait)
	}
	if args.Has(model.ArgMaxLength) || args.Has(model.ArgMaxLengthBytes) {
		setLengthLimits(&q, args)
	}
	for _, a := range Known {
		if a.Setting != nil && args.Has(a.Name) {
			a.set(&q, args)
		}
	}
	return q
}

// WithStrictPriorities gives a queue with QuorumPriorities the priorities of RabbitMQ 4.3 in their place, and marks its Note. No argument
// stands for the difference, so a redeclaration matches both.
func WithStrictPriorities(q bourse.Queue) bourse.Queue {
	note := amqpnote.Parse(q.Note)
	note.StrictPriorities = true
	q.Note = note.Within(bourse.MaxNoteBytes)
	q.QuorumPriorities = false
	q.Priorities = model.StrictQuorumLevels
	return q
}

// HasTypePriorities reports whether q has the priorities of a quorum queue without x-max-priority, of either kind.
func HasTypePriorities(q *bourse.Queue) bool {
	return q.QuorumPriorities || q.Priorities == model.StrictQuorumLevels && model.IsStrictQuorum(q.Note)
}

// OnDisk returns q as a durable queue that ends with its last consumer if q does.
func OnDisk(q bourse.Queue) bourse.Queue {
	q.DeleteOnCancel = q.DeleteOnCancel || q.AutoDelete
	q.AutoDelete = false
	q.Transient = false
	return q
}

func (d Declaration) maxRetries() int {
	limit, given := d.Arguments[model.ArgDeliveryLimit].(int64)
	switch {
	case !given && d.Type() == "quorum":
		return bourse.DefaultRetries
	case !given, limit < 0:
		return bourse.NoLimit
	}
	return cmp.Or(int(limit), bourse.NoRetry)
}

func (d Declaration) deadLetter() bourse.DeadLetter {
	exchange, hasExchange := d.Arguments[model.ArgDeadLetterExchange].(string)
	key, hasKey := d.Arguments[model.ArgDeadLetterRoutingKey].(string)
	return bourse.DeadLetter{
		Exchange: exchange, RoutingKey: key, Discard: d.Discard && !hasExchange, DiscardUnroutable: d.Discard && hasExchange,
		EmptyKey: hasKey && key == "", DefaultExchange: hasExchange && exchange == "" && key == "",
	}
}

func setLengthLimits(q *bourse.Queue, args Arguments) {
	q.StrictLimits = true
	q.MaxMessages = args.Number(model.ArgMaxLength)
	q.ZeroMessages = args[model.ArgMaxLength] == int64(0)
	q.MaxBytes = args.Number(model.ArgMaxLengthBytes)
	q.ZeroBytes = args[model.ArgMaxLengthBytes] == int64(0)
	switch args.Text(model.ArgOverflow) {
	case "", "drop-head":
		q.Overflow = bourse.DropHead
	case "reject-publish-dlx":
		q.DeadLetterRefused = true
	}
}

// TypeOf returns the type of a queue with its parsed note. It is "" unless a client or an import for clients has created the queue.
func TypeOf(q *bourse.Queue, note *amqpnote.Note) string {
	if typ := cmp.Or(note.Type, note.ImportedType); typ != "" || !note.Imported {
		return typ
	}
	// The note of an old import lacks the type, which shows in the defaults that the queue got.
	switch {
	case q.QuorumPriorities:
		return "quorum"
	case q.MaxRetries == bourse.NoLimit:
		return "classic"
	}
	return ""
}
