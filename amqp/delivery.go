package amqp

import (
	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/outbound"
)

// outgoing is a delivery that is ready for the write buffer.
type outgoing struct {
	delivery   *bourse.Delivery
	properties []byte
	body       *outbound.Body // replaces delivery.Body if the body is large; otherwise nil
}

// prepare encodes the properties of d. A large body moves from account, which was charged when d was read, to the broker's budget.
// Properties cannot span frames, so if they do not fit into one, prepare nacks d and returns an error.
func (ch *channel) prepare(d *bourse.Delivery, account *outbound.Account) (outgoing, error) {
	out := outgoing{delivery: d, properties: encodeProperties(&d.Message, visibleDeaths(d))}
	if limit := ch.conn.frameMax; len(out.properties)+frame.HeaderOverhead > limit {
		_ = d.Nack() // an error means that the broker has requeued it
		return out, refuse(contentTooLarge, "a message has properties of %d bytes, which exceed frame_max %d", len(out.properties), limit)
	}
	out.body = account.Claim(d.Body)
	if out.body != nil {
		d.Body = nil
	}
	return out, nil
}

// requeue returns a delivery that will not be sent to its queue.
func (o *outgoing) requeue() {
	o.body.Release()
	_ = o.delivery.Release(0) // an error means that the broker has already requeued it
}

// deliverLocked completes and sends m, which is basic.deliver or basic.get-ok, and records the delivery.
func (ch *channel) deliverLocked(m *frame.Method, out *outgoing, from *source, noAck bool) {
	c, d := ch.conn, out.delivery
	ch.unacked.lastTag++
	m.Redelivered = d.Redelivered()
	m.DeliveryTag = ch.unacked.lastTag
	m.Exchange = d.Exchange
	m.RoutingKey = d.RoutingKey
	offset := c.out.queued
	if out.body == nil {
		c.out.appendContentLocked(ch.id, m, out.properties, d.Body, c.frameMax)
	} else {
		c.out.appendLargeContentLocked(ch.id, m, out.properties, out.body, c.frameMax)
	}
	// Free the message's memory, since the client may leave the delivery unacked for days.
	d.Message = bourse.Message{Transient: d.Transient}
	d.Deaths = nil
	if noAck {
		c.out.batch.noAck = append(c.out.batch.noAck, d)
		return
	}
	ch.unacked.entries = append(ch.unacked.entries, unacked{tag: m.DeliveryTag, delivery: d, source: from, offset: offset})
	ch.watchDeadlineLocked(backend.UnackedOf(d).Deadline)
	c.unacked++
	if from != nil {
		from.unacked++
		from.consumer.unacked++
		ch.consumed++
	}
}
