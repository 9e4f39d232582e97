package otelbourse

import (
	"context"

	semconv "go.opentelemetry.io/otel/semconv/v1.44.0"

	"github.com/boursemq/bourse"
)

// Sender is something other than the broker that takes messages, such as the Tx of package outbox. It is a bourse.Enqueuer.
type Sender interface {
	bourse.Enqueuer
	Publish(ctx context.Context, m bourse.Message) error
}

// Via returns s with the spans of Enqueue and Publish. A job that goes through an outbox thus stays in the trace of its request:
//
//	id, err := welcome.Enqueue(ctx, traced.Via(box.Tx(tx)), user)
//
// The "send" span then covers the insert, and exists even if the transaction is rolled back.
func (b *Broker) Via(s Sender) Sender { return via{b, s} }

type via struct {
	b  *Broker
	to Sender
}

func (v via) Publish(ctx context.Context, m bourse.Message) error {
	ctx, span := v.b.send(ctx, &m)
	return end(span, v.to.Publish(ctx, m))
}

func (v via) Enqueue(ctx context.Context, queue string, m bourse.Message) (id string, err error) {
	m.Exchange = ""
	m.RoutingKey = queue
	ctx, span := v.b.send(ctx, &m)
	id, err = v.to.Enqueue(ctx, queue, m)
	if id != "" {
		span.SetAttributes(semconv.MessagingMessageID(id))
	}
	return id, end(span, err)
}
