package amqp

import (
	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/outbound"
)

// outgoing is a delivery that is ready for the write buffer.
type outgoing struct {
	delivery   *bourse.Delivery
	terms      terms
	properties []byte
	body       *outbound.Body // replaces delivery.Body if the body is large; otherwise nil
}

// prepare encodes the properties of d, into buffer if they fit. A large body moves from account, which was charged when d was read, to the
// broker's budget.
//
// Properties cannot span frames. If they exceed the client's frame_max they are sent all the same, as RabbitMQ does: most clients take
// them. oversized.go deals with the others.
func (c *connection) prepare(d *bourse.Delivery, t terms, account *outbound.Account, buffer []byte) outgoing {
	out := outgoing{delivery: d, terms: t, properties: encodeProperties(buffer, &d.Message, visibleDeaths(d))}
	if t.showsCount && d.Redelivered() {
		out.properties = withDeliveryCount(out.properties, d.Deliveries-1)
	}
	if c.exceedsFrame(&out) {
		c.server.warnOnce("a message has a header beyond the frame_max of its AMQP consumer, which some clients cannot read", d.Queue,
			c.vhost.queue(d.Queue))
	}
	out.body = account.Claim(d.Body)
	if out.body != nil {
		d.Body = nil
	}
	return out
}

// withDeliveryCount sets the header x-delivery-count, in place of any that the publisher has sent.
func withDeliveryCount(encoded []byte, earlier int) []byte {
	const name = "x-delivery-count"
	var p frame.Properties
	if p.Parse(encoded) != nil {
		return encoded
	}
	p[frame.Headers] = without(p[frame.Headers], name).With(name, frame.Int(int64(earlier)))
	return p.Append(nil)
}

// requeue returns a delivery that will not be sent to its queue.
func (o *outgoing) requeue() {
	o.body.Release()
	backend.UnackedOf(o.delivery).Undo()
}

// deliverLocked completes and sends m, which is basic.deliver or basic.get-ok, and records the delivery.
func (ch *channel) deliverLocked(m *frame.Method, out *outgoing, from *source, noAck bool) {
	c, d := ch.conn, out.delivery
	ch.unacked.lastTag++
	m.Redelivered = d.Redelivered()
	m.DeliveryTag = ch.unacked.lastTag
	m.Exchange = unescape(d.Exchange)
	m.RoutingKey = unescape(d.RoutingKey)
	ch.unacked.noteOutput(c.out.queued, c.out.started)
	if out.body == nil {
		c.out.appendContentLocked(ch.id, m, out.properties, d.Body, c.frameMax)
	} else {
		c.out.appendLargeContentLocked(ch.id, m, out.properties, out.body, c.frameMax)
	}
	if !noAck && c.exceedsFrame(out) {
		c.oversized.noteSent(ch, m.DeliveryTag, out)
	}
	// Free the message's memory, since the client may leave the delivery unacked for days.
	d.Message = bourse.Message{Transient: d.Transient, Priority: min(d.Priority, out.terms.topLevel)}
	d.Deaths = nil
	if noAck {
		c.out.batch.noAck = append(c.out.batch.noAck, d)
		return
	}
	u := unacked{
		tag: m.DeliveryTag, delivery: d, source: from, limited: out.terms.limited, delays: out.terms.delays, quorum: out.terms.quorum,
	}
	if out.terms.timeout != 0 {
		u.due = ch.timeout.clock.Now() + model.Instant(out.terms.timeout)
	}
	ch.unacked.add(u)
	ch.watchDeadlineLocked(u.nextCheck())
	c.unacked++
	if from != nil {
		from.unacked++
		from.consumer.unacked++
		ch.consumed++
	}
}
