package otelbourse

import (
	"context"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.44.0" // later versions rename messaging.system, which backends look for
	"go.opentelemetry.io/otel/trace"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// Attributes that the conventions leave to each system.
const (
	routingKeyKey  = attribute.Key("messaging.bourse.destination.routing_key")
	kindKey        = attribute.Key("messaging.bourse.message.kind")
	deliveriesKey  = attribute.Key("messaging.bourse.message.deliveries")
	failuresKey    = attribute.Key("messaging.bourse.message.failures")
	deathQueueKey  = attribute.Key("messaging.bourse.message.death.queue")
	deathReasonKey = attribute.Key("messaging.bourse.message.death.reason")
	droppedKey     = attribute.Key("messaging.bourse.context_dropped")
)

// destination is the queue or the exchange of a span. The zero value means that there is none, or that there are several.
type destination struct {
	name       string
	isExchange bool
}

// operation describes a span.
type operation struct {
	name        string
	class       attribute.KeyValue // messaging.operation.type
	kind        trace.SpanKind
	destination destination
	attributes  []attribute.KeyValue
	links       []trace.Link
}

func (b *Broker) start(ctx context.Context, op operation) (context.Context, trace.Span) {
	name := op.name
	all := append(op.attributes, semconv.MessagingSystemKey.String("bourse"), semconv.MessagingOperationName(op.name), op.class)
	if to := op.destination; to.name != "" {
		all = append(all, semconv.MessagingDestinationName(to.name))
		// Backends index span names, and temporary queues often have generated ones. A queue that does not exist may have been temporary.
		switch known, temporary := b.lookUp(to); {
		case temporary:
			all = append(all, semconv.MessagingDestinationTemporary(true))
		case known:
			name += " " + to.name
		}
	}
	return b.tracer.Start(ctx, name, trace.WithSpanKind(op.kind), trace.WithAttributes(all...), trace.WithLinks(op.links...))
}

// lookUp reports whether the destination is known to exist, and whether the broker deletes it automatically. An exchange always counts as
// known and not temporary.
func (b *Broker) lookUp(to destination) (known, temporary bool) {
	if to.isExchange {
		return true, false
	}
	parts := backend.PartsOf(b.Broker)
	q, ok := backend.LatestTopology(parts.Backend, parts.Log).Named(to.name) // QueueContext would cost a round trip, or wait out an outage
	return ok, q.Exclusive || q.AutoDelete || q.DeleteOnCancel || q.Expires > 0
}

// messageAttributes returns the attributes of one message.
func (b *Broker) messageAttributes(m *bourse.Message) []attribute.KeyValue {
	all := make([]attribute.KeyValue, 0, 12)
	if b.opts.BodySize {
		all = append(all, semconv.MessagingMessageBodySize(len(m.Body)))
	}
	if kind := m.Kind(); kind != "" {
		all = append(all, kindKey.String(cleanName(kind)))
	}
	if m.ID != "" {
		all = append(all, semconv.MessagingMessageID(cleanName(m.ID)))
	}
	if m.RoutingKey != "" {
		all = append(all, routingKeyKey.String(cleanName(m.RoutingKey)))
	}
	return all
}

// cleanName truncates a name and makes it valid UTF-8, even one that the broker is about to refuse. Exporters reject a whole batch of spans
// for one invalid string.
func cleanName(s string) string { return clean(s, bourse.MaxNameBytes) }

func clean(s string, most int) string { return strings.ToValidUTF8(s[:min(len(s), most)], "\uFFFD") }
