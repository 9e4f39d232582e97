package otelbourse

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.44.0" // later versions rename messaging.system, which backends look for
	"go.opentelemetry.io/otel/trace"

	"github.com/boursemq/bourse"
)

// Options configures Wrap. The zero value is ready to use.
type Options struct {
	// TracerProvider creates the spans. Default: the global provider, even if it is set after Wrap.
	TracerProvider trace.TracerProvider
	// Propagator injects and extracts the headers. Default: W3C Trace Context only. The global propagator is not used, because it could
	// store baggage with every message.
	Propagator propagation.TextMapPropagator
	// LinksOnly keeps consumer spans out of the publisher's trace; they only link to it. Use it for messages that wait for hours. By
	// default the "process" span of a single message is also a child of the sending span, unless Process or WorkOne is called inside
	// another span, which is then the parent.
	LinksOnly bool
	// MessageAsParent makes the sending span the parent of "process" even inside another span; "process" then links to that other span.
	// It has no effect with LinksOnly.
	MessageAsParent bool
	// BodySize adds the attribute messaging.message.body.size, which the conventions make opt-in.
	BodySize bool
	// NoCreateSpans omits the "create" span for each message of a batch. All messages then carry the context of the "send" span.
	NoCreateSpans bool
}

// Broker is a bourse.Broker with tracing. A method named like one of bourse.Broker or bourse.Delivery has the same contract. The promoted
// methods of bourse.Broker create no spans. All methods may be called concurrently.
//
// The caller's messages and header maps are never modified.
type Broker struct {
	*bourse.Broker
	opts   Options
	tracer trace.Tracer
}

// Wrap returns a traced view of b. Calls made directly on b are not traced.
func Wrap(b *bourse.Broker, opts Options) *Broker {
	if opts.TracerProvider == nil {
		opts.TracerProvider = otel.GetTracerProvider()
	}
	if opts.Propagator == nil {
		opts.Propagator = propagation.TraceContext{}
	}
	return &Broker{b, opts, opts.TracerProvider.Tracer("github.com/boursemq/bourse/otelbourse", trace.WithSchemaURL(semconv.SchemaURL))}
}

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
	q, ok := b.Queue(to.name)
	return ok, q.Exclusive || q.AutoDelete || q.DeleteOnCancel || q.Expires > 0
}

// about returns the attributes of one message.
func (b *Broker) about(m *bourse.Message) []attribute.KeyValue {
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

const mostErrorBytes = 4096

// end ends a span with the result of its operation, and returns err.
func end(span trace.Span, err error) error {
	if err != nil && span.IsRecording() && !unknownKind(err) {
		class, text := describe(err)
		fail(span, class, text)
	}
	span.End()
	return err
}

// unknownKind reports whether a Mux has requeued a message of an unknown kind, which is not a failure.
func unknownKind(err error) (is bool) {
	defer func() { _ = recover() }() // a method of err may panic
	return errors.Is(err, bourse.ErrUnknownKind)
}

func fail(span trace.Span, class, text string) {
	span.SetAttributes(semconv.ErrorTypeKey.String(class))
	span.SetStatus(codes.Error, clean(text, mostErrorBytes))
}

// errorTypes are the values of error.type for the errors of a broker. The first that matches counts.
var errorTypes = []struct {
	err  error
	name string
}{
	{bourse.ErrAborted, "aborted"}, // before ErrStaleDelivery, which comes with it
	{bourse.ErrUnknownOutcome, "unknown_outcome"}, {bourse.ErrInvalid, "invalid"}, {bourse.ErrUnroutable, "unroutable"},
	{bourse.ErrNotFound, "not_found"}, {bourse.ErrNoExchange, "no_exchange"}, {bourse.ErrQueueFull, "queue_full"},
	{bourse.ErrMemoryFull, "memory_full"}, {bourse.ErrDiskFull, "disk_full"}, {bourse.ErrQueueGone, "queue_gone"},
	{bourse.ErrStaleDelivery, "stale_delivery"}, {bourse.ErrUnknownDelivery, "unknown_delivery"}, {bourse.ErrAutoAck, "auto_ack"},
	{bourse.ErrNotAtomic, "not_atomic"}, {bourse.ErrTooMany, "too_many"}, {bourse.ErrNoQuorum, "no_quorum"},
	{bourse.ErrNotLeader, "not_leader"}, {bourse.ErrStorage, "storage"}, {bourse.ErrClosed, "closed"},
	{context.DeadlineExceeded, "timeout"}, {context.Canceled, "canceled"},
}

// describe returns the error.type and the text of err. If a method of err panics, both are its Go type.
func describe(err error) (class, text string) {
	class = fmt.Sprintf("%T", err)
	text = class
	defer func() { _ = recover() }() // Work runs into the same panic, and logs it
	text = err.Error()
	for _, known := range errorTypes {
		if errors.Is(err, known.err) {
			return known.name, text
		}
	}
	for isVerdict(err) {
		err = errors.Unwrap(err)
	}
	return semconv.ErrorType(err).Value.AsString(), text
}
