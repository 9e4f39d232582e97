package amqp

import (
	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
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
