//go:build ci || long

package differential

import (
	"maps"
	"slices"
	"strings"

	"github.com/boursemq/bourse/amqp/internal/frame"
)

// A tolerated difference ends the comparison, and the rest of its sequence is lost to it. So most sequences are careful: they draw again in
// place of an operation that probably leads to one. The others draw everything, and so show that the rules still fit.

// carefulPercent is the share of careful sequences.
const carefulPercent = 90

// next returns the operation of a step.
func (g *generator) next(draw func() operation) operation {
	o := draw()
	for tries := 0; g.careful && g.isRisky(&o); tries++ {
		if tries >= 10 {
			draw = g.publish
		}
		o = draw()
	}
	return o
}

// isRisky reports whether o probably leads to a tolerated difference.
func (g *generator) isRisky(o *operation) bool {
	ch := g.client.peek(o.channel)
	target := g.client.queueNamed(o.Queue)
	if o.Queue == "" {
		target = g.client.queueNamed(ch.lastQueue)
	}
	_, uncommitted := g.channelWith(func(ch *channel) bool { return ch.tx != nil && ch.tx.firstPublish > 0 })
	if uncommitted && (&step{operation: *o}).changesRoutes() || strings.Contains(o.String(), "=d:") {
		return true
	}
	switch o.ID {
	case frame.ExchangeDeclare:
		return g.restarts && !o.Durable
	case frame.QueueDeclare:
		return !o.Passive && g.isRiskyQueue(&queue{name: o.Queue, declaration: *o, policy: g.policy.Table}, target)
	case frame.QueueDelete:
		return (o.IfEmpty || o.IfUnused) && target.quorum() || o.IfEmpty && count(g.unacked(), target) > 0
	case setPolicy:
		return slices.ContainsFunc(g.client.queues, func(q *queue) bool { return exceedsPolicy(q, o.Table) })
	case frame.TxSelect:
		return slices.ContainsFunc(g.client.queues, func(q *queue) bool { return strings.HasPrefix(q.overflow(), "reject-publish") })
	case frame.BasicQos:
		return o.Global
	case frame.BasicConsume, frame.BasicGet:
		if target.quorum() { // the messages of several holders would be requeued in another order
			return o.Exclusive || !o.NoAck && count(g.unacked(), target) > 0
		}
		return o.ID == frame.BasicConsume && !o.NoAck && g.drops(target)
	case frame.BasicPublish:
		return g.isRiskyPublish(o)
	case frame.BasicNack, frame.BasicReject:
		return o.Requeue && o.pick > 0 && g.overtakes(ch, o)
	}
	return false
}

func (g *generator) isRiskyQueue(q, existing *queue) bool {
	if q.hasForeignArgument() || q.quorum() && (q.name == "" || strings.HasPrefix(q.overflow(), "reject-publish")) {
		return true
	}
	if existing == nil {
		return false
	}
	existing = &queue{declaration: existing.declaration, policy: q.policy}
	return maps.Equal(q.effect(), existing.effect()) && !slices.Equal(q.declaration.Table, existing.declaration.Table)
}

func (g *generator) isRiskyPublish(o *operation) bool {
	sortsAndDrops := func(q *queue) bool { return (q.quorum() || q.has("x-max-priority")) && g.drops(q) }
	return g.restarts && o.properties.Number(frame.DeliveryMode) != 2 ||
		o.properties.Number(frame.Priority) > 0 && slices.ContainsFunc(g.client.queues, sortsAndDrops)
}

// exceedsPolicy reports whether a policy with reject-publish would find more messages in q than it allows.
func exceedsPolicy(q *queue, policy frame.Table) bool {
	ruled := &queue{declaration: q.declaration, policy: policy}
	limit, limited := ruled.argument("x-max-length").Int()
	return limited && ruled.overflow() == "reject-publish" && int64(q.counts.ready) > limit
}

// drops reports whether q drops its head, or may come to by the policy.
func (g *generator) drops(q *queue) bool {
	return q != nil && (&queue{declaration: q.declaration, policy: g.policy.Table}).overflow() == "drop-head"
}

// overtakes reports whether o requeues a message of a quorum queue while another is unacked, so that their order may change.
func (g *generator) overtakes(ch *channel, o *operation) bool {
	from := ch.unacked[o.pick-1].queue
	return from.quorum() && count(g.unacked(), from) > 1
}

func (g *generator) unacked() (all []delivery) {
	for i := range channels {
		all = append(all, g.client.peek(i).holds()...)
	}
	return all
}
