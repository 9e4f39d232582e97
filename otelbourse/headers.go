package otelbourse

import (
	"context"
	"maps"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
)

// The headers of W3C Trace Context.
const (
	traceParent = "traceparent"
	traceState  = "tracestate"
)

// headers lets a propagator read the headers of a message.
type headers map[string]any

// Get implements propagation.TextMapCarrier. Bridges from other brokers may write bytes.
func (h headers) Get(name string) string {
	switch v := h[name].(type) {
	case string:
		return v
	case []byte:
		return string(v)
	}
	return ""
}

// Set implements propagation.TextMapCarrier. It does nothing, since the map is the caller's.
func (headers) Set(string, string) {}

// Keys implements propagation.TextMapCarrier.
func (h headers) Keys() []string {
	names := make([]string, 0, len(h))
	for name := range h {
		names = append(names, name)
	}
	return names
}

// extract returns ctx with the trace context of m in place of ctx's own span. The span context is invalid if m has none.
func (b *Broker) extract(ctx context.Context, m *bourse.Message) (context.Context, trace.SpanContext) {
	ctx = b.opts.Propagator.Extract(trace.ContextWithSpanContext(ctx, trace.SpanContext{}), headers(m.Headers))
	return ctx, trace.SpanContextFromContext(ctx)
}

// origin returns the span context in which m was created. It is invalid if m has none.
func (b *Broker) origin(m *bourse.Message) trace.SpanContext {
	if len(m.Headers) == 0 {
		return trace.SpanContext{}
	}
	_, origin := b.extract(context.Background(), m)
	return origin
}

// inject gives m a copy of its headers with the trace context of ctx added. If that would exceed the limits on headers, m gets only
// traceparent, or else nothing: the message matters more than its trace.
func (b *Broker) inject(ctx context.Context, m *bourse.Message) {
	fields := propagation.MapCarrier{}
	b.opts.Propagator.Inject(ctx, fields)
	if len(fields) == 0 || add(m, fields) {
		return
	}
	if parent, ok := fields[traceParent]; !ok || !add(m, propagation.MapCarrier{traceParent: parent}) {
		trace.SpanFromContext(ctx).SetAttributes(droppedKey.Bool(true))
	}
}

// add adds fields to the headers of m, and reports whether they fit.
func add(m *bourse.Message, fields propagation.MapCarrier) bool {
	all := make(map[string]any, len(m.Headers)+len(fields))
	maps.Copy(all, m.Headers)
	if _, ok := fields[traceParent]; ok {
		delete(all, traceState) // it belonged to a traceparent that was not valid
	}
	for name, v := range fields {
		all[name] = v
	}
	if (&model.Message{Headers: all, Timeout: m.Timeout}).ValidateHeaders("") != nil {
		return false
	}
	m.Headers = all
	return true
}
