package amqp

import (
	"cmp"
	"math"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/amqpnote"
)

// declaredQueue is the content of a queue.declare.
type declaredQueue struct {
	bourse.Queue
	typ                 string
	durable, autoDelete bool          // the flags as the client sent them
	hasLimit            bool          // an argument has set MaxRetries
	timeout             time.Duration // x-consumer-timeout, or 0; as in RabbitMQ, it is not compared
}

// queueOf converts a queue.declare to a queue.
func (c *connection) queueOf(r resource, m *frame.Method) (declaredQueue, error) {
	q := declaredQueue{durable: m.Durable, autoDelete: m.AutoDelete}
	q.Name = r.name
	q.Exclusive = m.Exclusive
	// In a cluster, only a queue that is exclusive or auto-delete can be transient. Any other queue is stored as durable.
	q.Transient = m.Exclusive || !m.Durable && (m.AutoDelete || !c.vhost.clustered())
	q.DeleteOnCancel = m.AutoDelete && !q.Transient
	q.AutoDelete = m.AutoDelete && q.Transient
	args := arguments{table: m.Table, of: r}
	q.readRetries(&args, m)
	q.readLimits(&args)
	q.readGroups(&args)
	c.readDeadLetter(&q.Queue, &args)
	q.AllowGet = q.SingleActiveConsumer && q.typ == "classic" // RabbitMQ's quorum queues also refuse basic.get then
	args.note = amqpnote.Note{Type: q.typ, Durable: &m.Durable, Digest: digestOf(q.settings(&q.Queue))}
	if q.timeout >= bourse.MaxAckDeadline {
		args.note.ConsumerTimeout = q.timeout.Milliseconds()
	}
	err := args.finish(c.server)
	q.Note = args.note.String()
	return q, err
}

func (q *declaredQueue) readRetries(args *arguments, m *frame.Method) {
	q.MaxRetries = bourse.NoLimit
	typ, _ := args.text("x-queue-type")
	q.typ = cmp.Or(typ, "classic")
	switch q.typ {
	case "classic":
	case "quorum":
		q.MaxRetries = bourse.DefaultRetries
		if !m.Durable || m.Exclusive || m.AutoDelete {
			args.refuse("x-queue-type", "a quorum queue must be durable, and neither exclusive nor auto-delete")
		}
	case "stream":
		args.refuse("x-queue-type", "streams are not supported")
	default:
		args.refuse("x-queue-type", "unsupported queue type '%s'", typ)
	}
	var limit int64
	limit, q.hasLimit = args.number("x-delivery-limit", math.MinInt64, math.MaxInt32)
	switch {
	case !q.hasLimit:
	case limit < 0:
		q.MaxRetries = bourse.NoLimit
	default:
		q.MaxRetries = cmp.Or(int(limit), bourse.NoRetry)
	}
	if q.typ == "quorum" && q.MaxRetries == bourse.NoLimit {
		q.Retry = requeueAtTail
	}
	q.timeout = args.consumerTimeout()
	q.AckDeadline = min(cmp.Or(q.timeout, bourse.MaxAckDeadline), bourse.MaxAckDeadline)
}

// requeueAtTail is how RabbitMQ requeues in a quorum queue without a delivery limit. A message that always fails would otherwise stay at
// the head for ever.
var requeueAtTail = bourse.Backoff{Min: time.Nanosecond, AtTail: true}

func (q *declaredQueue) readLimits(args *arguments) {
	if ttl, ok := args.millis("x-message-ttl", 0, bourse.MaxDelay); ok {
		q.TTL = cmp.Or(ttl, bourse.NoWait)
	}
	q.Expires, _ = args.millis("x-expires", 1, bourse.MaxDelay)
	messages, hasMessages := args.number("x-max-length", 0, math.MaxInt64)
	q.MaxMessages = messages
	q.ZeroMessages = hasMessages && messages == 0
	bytes, hasBytes := args.number("x-max-length-bytes", 0, math.MaxInt64)
	q.MaxBytes = bytes
	q.ZeroBytes = hasBytes && bytes == 0
	q.StrictLimits = hasMessages || hasBytes
	highest, _ := args.number("x-max-priority", 0, bourse.MaxPriorities-1)
	q.Priorities = int(highest) + 1
	if q.typ == "quorum" && highest == 0 {
		q.Priorities = 2
		q.QuorumPriorities = true
	}
	q.SingleActiveConsumer = args.flag("x-single-active-consumer")
	switch overflow, _ := args.text("x-overflow"); overflow {
	case "", "drop-head":
		if q.StrictLimits {
			q.Overflow = bourse.DropHead
		}
	case "reject-publish":
	case "reject-publish-dlx":
		q.DeadLetterRefused = q.StrictLimits
	default:
		args.refuse("x-overflow", "'%s' is not drop-head, reject-publish or reject-publish-dlx", overflow)
	}
}

func (c *connection) readDeadLetter(q *bourse.Queue, args *arguments) {
	const exchangeArg, keyArg = "x-dead-letter-exchange", "x-dead-letter-routing-key"
	exchange, hasExchange := args.text(exchangeArg)
	key, hasKey := args.text(keyArg)
	if hasKey && !hasExchange {
		args.refuse(keyArg, "routing_key_but_no_dlx_defined")
	}
	q.DeadLetter = bourse.DeadLetter{
		Exchange: escape(exchange), RoutingKey: escape(key), Discard: c.server.opts.Discard && !hasExchange,
		EmptyKey: hasKey && key == "", DefaultExchange: hasExchange && exchange == "" && key == "",
	}
}

// setting is an argument with its value, in the form in which it is compared and shown in errors.
type setting struct {
	arg   string
	value any
}

// settings converts the settings of a queue to arguments. An argument that has a default is included only if the client has sent it, or
// if the queue differs. The names, order and formats must not change, because the stored Note.Digest is computed from them.
func (q *declaredQueue) settings(of *bourse.Queue) []setting {
	only := func(given bool, value any) any {
		if given {
			return value
		}
		return absent{}
	}
	overflow := "reject-publish"
	if of.Overflow == bourse.DropHead || of.Overflow == bourse.DeadLetterHead {
		overflow = "drop-head"
	}
	if of.DeadLetterRefused {
		overflow = "reject-publish-dlx"
	}
	return append([]setting{
		{"x-message-ttl", shownMillis(of.TTL)},
		{"x-expires", shownMillis(of.Expires)},
		{"x-max-length", only(of.MaxMessages > 0 || of.ZeroMessages, of.MaxMessages)},
		{"x-max-length-bytes", only(of.MaxBytes > 0 || of.ZeroBytes, of.MaxBytes)},
		{"x-overflow", only(q.StrictLimits, overflow)},
		{"x-max-priority", only(!of.QuorumPriorities, shown(of.Priorities-1))},
		{"x-single-active-consumer", shown(of.SingleActiveConsumer)},
		{"x-dead-letter-exchange", shownExchange(of.DeadLetter)},
		{"x-dead-letter-routing-key", shownKey(of.DeadLetter)},
		{"x-delivery-limit", only(q.hasLimit || of.MaxRetries != q.MaxRetries, shownLimit(of.MaxRetries))},
	}, q.groupSettings(of)...)
}

// compare returns an error if the existing queue differs from q in a setting that AMQP can express. Other settings are ignored, so a queue
// that was declared in Go keeps them.
func (q *declaredQueue) compare(r resource, have bourse.Queue) error {
	note := amqpnote.Parse(have.Note)
	durable := !have.Transient
	// Queue.Transient does not always reflect the client's flag: in a cluster, a queue that is not auto-delete is durable.
	if note.Durable != nil {
		durable = *note.Durable
	}
	switch autoDelete := have.AutoDelete || have.DeleteOnCancel; {
	case q.Exclusive != have.Exclusive:
		return r.locked()
	case q.durable != durable && !q.Exclusive: // an exclusive queue is never durable
		return r.inequivalent("durable", q.durable, durable)
	case q.autoDelete != autoDelete:
		return r.inequivalent("auto_delete", q.autoDelete, autoDelete)
	case note.Type != "" && q.typ != note.Type:
		return r.inequivalent("x-queue-type", q.typ, note.Type)
	}
	// Earlier releases have stored a digest that includes the timeout.
	if q.timeout != 0 && note.Digest == digestOf(append(q.settings(&q.Queue), setting{"x-consumer-timeout", q.timeout.Milliseconds()})) {
		return nil
	}
	return compareSettings(r, note, q.settings(&q.Queue), q.settings(&have))
}

// absent is how errors show an argument that is not set. It equals no string.
type absent struct{}

func (absent) String() string { return "none" }

func shown[T comparable](v T) any {
	if v == *new(T) {
		return absent{}
	}
	return v
}

func shownExchange(to bourse.DeadLetter) any {
	if to.DefaultExchange || to.RoutingKey != "" {
		return to.Exchange
	}
	return shown(to.Exchange)
}

func shownKey(to bourse.DeadLetter) any {
	if to.EmptyKey {
		return ""
	}
	return shown(to.RoutingKey)
}

func shownMillis(d time.Duration) any {
	if d == 0 {
		return absent{}
	}
	return d.Milliseconds() // 0 for NoWait
}

func shownLimit(maxRetries int) int {
	if maxRetries == bourse.NoRetry {
		return 0
	}
	return maxRetries
}
