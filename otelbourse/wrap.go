package otelbourse

import (
	"go.opentelemetry.io/otel"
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
