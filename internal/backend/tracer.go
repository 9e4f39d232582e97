package backend

import (
	"context"

	"github.com/boursemq/bourse/internal/model"
)

// Tracer tells a test which process holds a message. The API shows neither a prefetch nor a delivery to a process that has died.
// Its methods may be called concurrently and under locks, so they must not block.
type Tracer interface {
	// Traces reports whether the other methods are to be called for a queue.
	Traces(queue string) bool
	// Attaches is called before a consumer of this broker is proposed. client is zero if the consumer serves this process.
	Attaches(queue string, consumer model.ConsumerID, client ClientStats)
	// Delivers is called on each replica that applies a delivery and can read the message, also when it replays its log.
	Delivers(TracedDelivery)
}

// TracedDelivery is a delivery as its queue has recorded it.
type TracedDelivery struct {
	model.Message
	Queue                string
	Log                  uint64 // in a cluster, the Raft group
	Consumer             model.ConsumerID
	Deliveries, Failures uint32
}

type tracerKey struct{}

// WithTracer returns a context that gives a Tracer, which may be nil, to the broker that is opened with it.
func WithTracer(ctx context.Context, t Tracer) context.Context {
	return context.WithValue(ctx, tracerKey{}, t)
}

// TracerOf returns the Tracer of ctx, or nil.
func TracerOf(ctx context.Context) Tracer {
	t, _ := ctx.Value(tracerKey{}).(Tracer)
	return t
}
