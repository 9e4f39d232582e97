package amqp

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// declaredQueue is a queue.declare, with the queue that it stands for.
type declaredQueue struct {
	bourse.Queue
	sent amqpargs.Declaration
}

// queueOf converts a queue.declare to a queue.
func (c *connection) queueOf(r resource, m *frame.Method) (declaredQueue, error) {
	args := arguments{table: m.Table, of: r}
	d := amqpargs.Declaration{
		Name: r.name, Durable: m.Durable, AutoDelete: m.AutoDelete, Exclusive: m.Exclusive, Arguments: args.ofQueue(),
		Cluster: c.vhost.clustered(), Discard: c.server.opts.Discard,
	}
	if argument, reason := d.Check(); argument != "" {
		args.refuse(argument, "%s", unescape(reason))
		return declaredQueue{}, args.err
	}
	args.note = amqpnote.Note{Type: d.Type(), Durable: &m.Durable, Digest: d.Digest(), ConsumerTimeout: d.NotedTimeout()}
	d.Arguments.NoteDelayedRetry(&args.note)
	err := args.finish(c.server)
	q := declaredQueue{Queue: amqpargs.Convert(d), sent: d}
	q.Note = args.note.String()
	return q, err
}

// ofQueue reads the arguments that the converter knows.
func (a *arguments) ofQueue() amqpargs.Arguments {
	all := amqpargs.Arguments{}
	if timeout := a.consumerTimeout(); timeout > 0 {
		all[model.ArgConsumerTimeout] = timeout.Milliseconds()
	}
	for _, known := range amqpargs.Known {
		if v, _ := a.table.Get(known.Name); known.Name == model.ArgConsumerTimeout || known.Ignores(scalarOf(v)) {
			continue
		}
		if v, ok := a.get(known.Name); ok && v.Type == 'S' {
			all[known.Name] = escape(v.Text())
		} else if ok {
			all[known.Name] = scalarOf(v)
		}
	}
	return all
}

// lacksDelayedRetry reports whether q asks for a delayed retry that the existing queue does not have.
func (q *declaredQueue) lacksDelayedRetry(have bourse.Queue) bool {
	return amqpargs.IsDelayedRetry(&q.Retry) && !slices.Equal(q.Retry.Pauses, have.Retry.Pauses)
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
	typ := note.Type
	if q.sent.Arguments.Has(model.ArgQueueType) {
		typ = cmp.Or(typ, note.ImportedType)
	}
	switch autoDelete := have.AutoDelete || have.DeleteOnCancel; {
	case q.Exclusive != have.Exclusive:
		return r.locked()
	case q.sent.Durable != durable && !q.Exclusive: // an exclusive queue is never durable
		return r.inequivalent("durable", q.sent.Durable, durable)
	case q.sent.AutoDelete != autoDelete:
		return r.inequivalent("auto_delete", q.sent.AutoDelete, autoDelete)
	case typ != "" && q.sent.Type() != typ:
		return r.inequivalent(model.ArgQueueType, q.sent.Type(), typ)
	}
	want := q.sent.Values(q.Queue)
	// As in RabbitMQ, the timeout is not compared. The digest in an old note includes it.
	timeout := amqpargs.Value{Name: model.ArgConsumerTimeout, Value: q.sent.Timeout().Milliseconds()}
	if q.sent.Timeout() != 0 && note.Digest == amqpargs.Digest(append(want, timeout)) {
		return nil
	}
	return compareSettings(r, note, want, q.sent.Values(have))
}
