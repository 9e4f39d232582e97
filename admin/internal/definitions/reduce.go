package definitions

import (
	"cmp"
	"math"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// Only a new queue that is imported for AMQP clients gets all that the converter gives it. A queue for Go programs keeps the defaults of
// Go. And the same file must import over stored queues that lack some of it, so an existing queue gains no setting. Neither does the
// result of Read, which programs declare over queues that Read cannot see.

// forClients reports whether new objects are to equal those that AMQP clients declare.
func (c *importer) forClients() bool { return c.amqp && c.target.b != nil && !c.exported }

// isLikeClient reports whether a queue gets the limits, priorities and message groups that the queue of an AMQP client has.
func (c *importer) isLikeClient(name string) bool {
	have, exists := c.target.queues[name]
	if !exists {
		return c.forClients()
	}
	note := amqpnote.Parse(have.Note)
	grouped := have.GroupConcurrency != 1 || have.GroupRate != bourse.Rate{} || have.GroupMaxMessages != 0
	complete := have.StrictLimits || amqpargs.HasTypePriorities(&have) || grouped
	return note.ImportedType != "" || (note.Imported || note.Type != "") && complete
}

// hasStrictPriorities reports whether a quorum queue that is like a client's has the priorities of RabbitMQ 4.3.
func (c *importer) hasStrictPriorities(name string) bool {
	if have, exists := c.target.queues[name]; exists {
		return model.IsStrictQuorum(have.Note)
	}
	return c.target.safeDefaults && !c.before(4, 3)
}

// adaptArguments changes the arguments that the stored queue has in another form, or lacks, so that its file still imports.
func (c *importer) adaptArguments(d amqpargs.Declaration) {
	have, exists := c.target.queues[d.Name]
	if have.GroupRate.Per.Milliseconds() == math.MaxInt32 && d.Arguments.Number(model.ArgGroupRatePeriod) > math.MaxInt32 {
		d.Arguments[model.ArgGroupRatePeriod] = int64(math.MaxInt32)
		c.omit("queue", d.Name, model.ArgGroupRatePeriod, "the queue exists with %v; update it to change that", have.GroupRate.Per)
	}
	if _, delays := d.Arguments.DelayedRetry(); delays && !amqpargs.IsDelayedRetry(&have.Retry) && (exists || c.target.b == nil) {
		delete(d.Arguments, model.ArgDelayedRetryType)
		c.omit("queue", d.Name, "delayed-retry-type", "left out: only an import that creates the queue sets Queue.Retry")
	}
	for _, a := range amqpargs.Known {
		if a.Setting == nil || a.Setting.Tag == 0 || !d.Arguments.Has(a.Name) {
			continue
		}
		if _, has := a.Of(&have); !has && (exists || c.target.b == nil) {
			delete(d.Arguments, a.Name)
			c.omit("queue", d.Name, a.Name, "left out: only an import that creates the queue sets Queue.%s", a.Setting.Name)
		}
	}
}

// withoutClientDefaults clears the settings that no argument has asked for, and whose default in Go is another.
func (c *importer) withoutClientDefaults(q bourse.Queue, d amqpargs.Declaration) bourse.Queue {
	if !d.Arguments.Has(model.ArgDeliveryLimit) {
		q.MaxRetries = 0
	}
	if q.Priorities == 1 {
		q.Priorities = 0
	}
	if d.Timeout() == 0 {
		q.AckDeadline = 0
	}
	if d.Timeout() > bourse.MaxAckDeadline && d.NotedTimeout() != amqpnote.Parse(c.target.queues[q.Name].Note).ConsumerTimeout {
		c.omit("queue", q.Name, "consumer-timeout", "imported as %v, which is the limit", bourse.MaxAckDeadline)
	}
	return q
}

// adaptRequeue keeps amqpargs.RequeueAtTail only for a new queue. For an existing one, any backoff at the tail will do.
func (c *importer) adaptRequeue(q *bourse.Queue) {
	switch have, exists := c.target.queues[q.Name]; {
	case !q.Retry.AtTail, c.target.b != nil && !exists:
	case have.Retry.AtTail:
		q.Retry = have.Retry
	default:
		q.Retry = bourse.Backoff{}
		c.omit("queue", q.Name, "delivery-limit", "imported as NoLimit, but a message that always fails stays at the head of the queue; "+
			"update the queue with Retry.Min and Retry.AtTail to change that")
	}
}

// loosenLimits replaces StrictLimits, and the settings that need it, by the nearest ones.
func (c *importer) loosenLimits(q *bourse.Queue, typ string) {
	const one = "imported as 1: a limit of 0 would mean unlimited"
	if q.ZeroMessages {
		q.MaxMessages = 1
		c.omit("queue", q.Name, "max-length", one)
	}
	if q.ZeroBytes {
		q.MaxBytes = 1
		c.omit("queue", q.Name, "max-length-bytes", one)
	}
	if q.MaxBytes > 0 {
		c.omit("queue", q.Name, "max-length-bytes", "imported, but MaxBytes counts headers and names too, so fewer messages fit")
	}
	if q.DeadLetterRefused && typ == "quorum" {
		q.Overflow = bourse.DropHead
		c.omit("queue", q.Name, "overflow", "imported as DropHead, which is what a quorum queue makes of reject-publish-dlx")
	} else if q.DeadLetterRefused {
		c.omit("queue", q.Name, "overflow", "imported as RejectPublish: a refused message is not dead-lettered")
	}
	q.StrictLimits = false
	q.ZeroMessages = false
	q.ZeroBytes = false
	q.DeadLetterRefused = false
}

func (c *importer) dropQuorumPriorities(q *bourse.Queue) {
	if !q.QuorumPriorities {
		return
	}
	q.QuorumPriorities = false
	q.Priorities = 0
	if !c.before(4, 0) && !c.exported { // A quorum queue has had priorities since RabbitMQ 4.0.
		c.prioritized++
	}
}

// defaultTimeout gives a queue without a consumer timeout the same timeout as a queue that an AMQP client declares. RabbitMQ's default is
// in its configuration and not in the file, and users of Celery raise it there. The same file must still import over a stored
// queue that has bourse.DefaultDeadline.
func (c *importer) defaultTimeout(q *bourse.Queue, t table) {
	if c.target.b == nil && !c.amqp {
		return // Go programs declare the result of Read over existing queues, which Read cannot see.
	}
	// An export omits the default of a queue that was declared in Go, and states any other value in its exactField.
	if c.exported {
		exact, err := decodeExactQueue(q.Name, t.values[exactField])
		if err != nil || exact.AckDeadline != bourse.MaxAckDeadline {
			return
		}
	}
	switch have, exists := c.target.queues[q.Name]; {
	case !exists, have.AckDeadline == bourse.MaxAckDeadline:
		q.AckDeadline = bourse.MaxAckDeadline
	case c.amqp && cmp.Or(have.AckDeadline, bourse.DefaultDeadline) == bourse.DefaultDeadline && amqpnote.Parse(have.Note).Type == "":
		c.omit("queue", q.Name, "consumer-timeout", "the queue exists with a timeout of 30 minutes, and a new one would get 7 days; "+
			"update its AckDeadline to change that")
	}
}

// adaptQueue is like adaptExchange, for a queue. DeadLetter can be updated, so an existing queue may have any one of its flags without the
// others.
func (c *importer) adaptQueue(q *bourse.Queue) {
	have, exists := c.target.queues[q.Name]
	if exists {
		q.Note = have.Note
	}
	to := &q.DeadLetter
	if note := amqpnote.Parse(have.Note); note.Type != "" || note.Imported { // The queue has the listener's defaults.
		q.MaxRetries = cmp.Or(q.MaxRetries, have.MaxRetries)
		q.AckDeadline = cmp.Or(q.AckDeadline, have.AckDeadline)
		*to = cmp.Or(*to, bourse.DeadLetter{Discard: have.DeadLetter.Discard})
		q.AtomicSet = cmp.Or(q.AtomicSet, have.AtomicSet) // A cluster's listener puts its temporary queues into one set.
		if q.MaxRetries == bourse.NoLimit && have.Retry.AtTail && !c.exported {
			q.Retry = have.Retry
		}
	}
	if c.keepsFlags() && (!exists || have.DeleteOnCancel || have.AllowGet || have.Note != "") {
		return
	}
	why := c.whyNoFlag("queue", exists)
	leaveOut := func(flag *bool, has bool, setting, effect string) {
		if *flag && !has {
			*flag = false
			c.omit("queue", q.Name, setting, "%s: %s", effect, why)
		}
	}
	leaveOut(&q.DeleteOnCancel, have.DeleteOnCancel, "auto_delete", "left out")
	leaveOut(&q.AllowGet, have.AllowGet, "x-single-active-consumer", "imported without AllowGet")
	if exists {
		why = "the queue exists without it; update the queue to change that"
	}
	leaveOut(&to.DefaultExchange, have.DeadLetter.DefaultExchange, "dead-letter-exchange",
		"left out, so dead letters go to "+bourse.ParkingQueue)
	if to.Exchange == "" && !to.DefaultExchange {
		to.EmptyKey = false
	}
	leaveOut(&to.EmptyKey, have.DeadLetter.EmptyKey, "dead-letter-routing-key", "left out, so dead letters keep their routing key")
}
