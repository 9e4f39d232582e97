package otelbourse

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync/atomic"

	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.44.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/boursemq/bourse"
)

// Work is bourse.Broker.Work with tracing. Each call of h runs in a "process" span, which h gets through its context. The outcome is a
// child span: "ack", "nack", "reject", "abort" if Broker.Abort removed the message, or "release" if h stopped because Work did or a Mux
// did not know the kind.
//
// The parent of "process" is the span that sent the message. A span in ctx is ignored, because it covers the whole call of Work rather
// than one message.
//
// A handler that acks, nacks or rejects its delivery itself should use the methods of Broker, with the context it received. Otherwise the
// operation gets no span, and an error that the handler returns is still recorded as "nack" or "reject".
func (b *Broker) Work(ctx context.Context, queue string, h bourse.Handler, opts bourse.WorkOptions) error {
	return b.Broker.Work(ctx, queue, h, b.traced(ctx, opts))
}

// StartWork is bourse.Broker.StartWork with the spans of Work.
func (b *Broker) StartWork(ctx context.Context, queue string, h bourse.Handler, opts bourse.WorkOptions) (*bourse.Worker, error) {
	return b.Broker.StartWork(ctx, queue, h, b.traced(ctx, opts))
}

// WorkQueues is bourse.Broker.WorkQueues with the spans of Work.
func (b *Broker) WorkQueues(ctx context.Context, weights map[string]int, h bourse.Handler, opts bourse.WorkOptions) error {
	return b.Broker.WorkQueues(ctx, weights, h, b.traced(ctx, opts))
}

// StartWorkQueues is bourse.Broker.StartWorkQueues with the spans of Work.
func (b *Broker) StartWorkQueues(
	ctx context.Context, weights map[string]int, h bourse.Handler, opts bourse.WorkOptions,
) (*bourse.Worker, error) {
	return b.Broker.StartWorkQueues(ctx, weights, h, b.traced(ctx, opts))
}

// WorkOne is bourse.Broker.WorkOne with the spans of Work. The parent of "process" is chosen as for Process.
func (b *Broker) WorkOne(ctx context.Context, queue string, h bourse.Handler, opts bourse.WorkOptions) error {
	return b.Broker.WorkOne(ctx, queue, h, b.tracedWithin(ctx, trace.SpanContextFromContext(ctx), opts))
}

// traced returns opts with tracing as the outermost middleware. The other middleware then runs inside the span, and the span records their
// result.
func (b *Broker) traced(work context.Context, opts bourse.WorkOptions) bourse.WorkOptions {
	return b.tracedWithin(work, trace.SpanContext{}, opts)
}

// tracedWithin is like traced, for handlers that run inside the span around, if that is valid.
func (b *Broker) tracedWithin(work context.Context, around trace.SpanContext, opts bourse.WorkOptions) bourse.WorkOptions {
	opts.Middleware = bourse.Chain(func(h bourse.Handler) bourse.Handler { return b.handler(work, around, h) }, opts.Middleware.Wrap)
	return opts
}

// Process calls f in a "process" span and returns its error. Use it for a delivery from Subscription.Next or Get. Process does not ack d:
// f does, by passing its context to Ack or another method of Broker. A panic is recorded and propagated.
//
// The span links to the span that sent the message. Its parent is the span in ctx if there is one, and otherwise the sending span. See
// Options.MessageAsParent and Options.LinksOnly.
func (b *Broker) Process(ctx context.Context, d *bourse.Delivery, f func(context.Context) error) error {
	ctx, span := b.process(ctx, b.infoOf(d), &d.Message)
	return within(ctx, span, f)
}

// ProcessBatch is Process for the deliveries from Subscription.NextBatch. Its span is a child of the span in ctx, and links to each
// message's trace context.
func (b *Broker) ProcessBatch(ctx context.Context, ds []*bourse.Delivery, f func(context.Context) error) error {
	op := b.batch(ds)
	op.name = "process"
	op.class = semconv.MessagingOperationTypeProcess
	op.kind = trace.SpanKindConsumer
	ctx, span := b.start(ctx, op)
	return within(ctx, span, f)
}

// deliveryInfo holds what spans record about a delivery. It is a copy, because a handler may change the delivery.
type deliveryInfo struct {
	queue      destination
	origin     trace.SpanContext
	attributes []attribute.KeyValue
}

func (b *Broker) infoOf(d *bourse.Delivery) deliveryInfo {
	all := append(b.messageAttributes(&d.Message), deliveriesKey.Int(d.Deliveries), failuresKey.Int(d.Failures))
	if len(d.Deaths) > 0 {
		all = append(all, deathQueueKey.String(d.Deaths[0].Queue), deathReasonKey.String(d.Deaths[0].Reason))
	}
	return deliveryInfo{destination{name: cleanName(d.Queue)}, b.origin(&d.Message), all[:len(all):len(all)]}
}

func (f deliveryInfo) operation() operation {
	op := operation{destination: f.queue, attributes: f.attributes}
	if f.origin.IsValid() {
		op.links = []trace.Link{{SpanContext: f.origin}}
	}
	return op
}

// batch describes a span of several deliveries.
func (b *Broker) batch(ds []*bourse.Delivery) operation {
	op := operation{attributes: []attribute.KeyValue{semconv.MessagingBatchMessageCount(len(ds))}}
	for i, d := range ds {
		f := b.infoOf(d)
		if i == 0 {
			op.destination = f.queue
		} else if f.queue != op.destination {
			op.destination = destination{}
		}
		if f.origin.IsValid() {
			link := trace.Link{SpanContext: f.origin, Attributes: append(f.attributes, semconv.MessagingDestinationName(f.queue.name))}
			op.links = append(op.links, link)
		}
	}
	return op
}

// process starts the "process" span of one message. If the span becomes a child of the message's trace context, it links to the span in
// ctx.
func (b *Broker) process(ctx context.Context, f deliveryInfo, m *bourse.Message) (context.Context, trace.Span) {
	op, around := f.operation(), trace.SpanFromContext(ctx)
	op.name = "process"
	op.class = semconv.MessagingOperationTypeProcess
	op.kind = trace.SpanKindConsumer
	ctx, origin := b.extract(ctx, m)
	switch {
	case b.opts.LinksOnly, !origin.IsValid(), around.SpanContext().IsValid() && !b.opts.MessageAsParent:
		ctx = trace.ContextWithSpan(ctx, around)
	case around.SpanContext().IsValid():
		op.links = append(op.links, trace.Link{SpanContext: around.SpanContext()})
	}
	return b.start(ctx, op)
}

// within calls f, and ends the span whether f returns, panics or calls runtime.Goexit.
func within(ctx context.Context, span trace.Span, f func(context.Context) error) error {
	returned := false
	defer func() {
		if returned {
			return
		}
		p := recover()
		if p == nil {
			fail(span, "goexit", "the handler called runtime.Goexit")
			span.End()
			return
		}
		text := printed(p)
		span.AddEvent(semconv.ExceptionEventName, trace.WithAttributes(semconv.ExceptionType(fmt.Sprintf("%T", p)),
			semconv.ExceptionMessage(clean(text, maxErrorBytes)), semconv.ExceptionStacktrace(string(debug.Stack()))))
		fail(span, "panic", "panic: "+text)
		span.End()
		panic(p) // the stack still has the frames of the original panic
	}()
	err := f(ctx)
	returned = true
	if err != nil && aborted(ctx) { // err is most often ctx.Err(), which would show as "canceled"
		_ = end(span, bourse.ErrAborted)
		return err
	}
	return end(span, err)
}

// aborted reports whether the context of a handler has ended because its message was aborted.
func aborted(ctx context.Context) bool { return context.Cause(ctx) == bourse.ErrAborted } //nolint:errorlint // calls no user's Is method

func printed(p any) (text string) {
	text = fmt.Sprintf("a %T", p)
	defer func() { _ = recover() }() // package fmt re-panics if printing a panic value panics too
	return fmt.Sprint(p)
}

// handling is a key in the context of a handler. Its value is an *atomic.Bool that is set once the delivery is settled through Broker.
type handling struct{ d *bourse.Delivery }

// handler returns h with spans. work is the context of its Work.
func (b *Broker) handler(work context.Context, around trace.SpanContext, h bourse.Handler) bourse.Handler {
	return func(limit context.Context, d *bourse.Delivery) (err error) {
		f, settled := b.infoOf(d), new(atomic.Bool)
		ctx, span := b.process(trace.ContextWithSpanContext(limit, around), f, &d.Message)
		returned := false
		defer func() {
			switch {
			case settled.Load():
			case returned && err == nil:
				// Ack here, so that the span can record the result. Work then finds the delivery settled, or gets the same error.
				switch failed := d.Ack(); {
				case errors.Is(failed, bourse.ErrAborted):
					b.mark(ctx, "abort", f)
				case !errors.Is(failed, bourse.ErrUnknownDelivery):
					_ = b.settle(ctx, "ack", f.operation(), func(context.Context) error { return failed })
				}
			default: // let Work settle it, which alone keeps the error for the dead-letter history
				b.mark(ctx, settlementName(work, limit, err), f)
			}
		}()
		err = within(context.WithValue(ctx, handling{d}, settled), span, func(ctx context.Context) error { return h(ctx, d) })
		returned = true
		return err
	}
}
