package otelbourse

import (
	"cmp"
	"context"
	"slices"

	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.44.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/boursemq/bourse"
)

// Publish is bourse.Broker.Publish in a "send" span, whose trace context the message carries. If m already has a valid trace context, it
// keeps it and the span links to it, so a delivered message that is republished stays in its trace.
func (b *Broker) Publish(ctx context.Context, m bourse.Message) error {
	return via{b, b.Broker}.Publish(ctx, m)
}

// Enqueue is bourse.Broker.Enqueue, traced like Publish. The span records the message id, even a generated one.
func (b *Broker) Enqueue(ctx context.Context, queue string, m bourse.Message) (id string, err error) {
	return via{b, b.Broker}.Enqueue(ctx, queue, m)
}

// Submit is bourse.Broker.Submit, traced like Enqueue.
func (b *Broker) Submit(ctx context.Context, queue string, m bourse.Message) (bourse.Submitted, error) {
	m.Exchange = ""
	m.RoutingKey = queue
	ctx, span := b.send(ctx, &m)
	s, err := b.Broker.Submit(ctx, queue, m)
	if s.ID != "" {
		span.SetAttributes(semconv.MessagingMessageID(s.ID))
	}
	return s, end(span, err)
}

// PublishAsync is bourse.Broker.PublishAsync, traced like Publish. The span ends just after the Confirm completes. If the span is
// recording, a goroutine waits for the Confirm.
func (b *Broker) PublishAsync(ctx context.Context, m bourse.Message) *bourse.Confirm {
	ctx, span := b.send(ctx, &m)
	c := b.Broker.PublishAsync(ctx, m)
	if !span.IsRecording() {
		span.End()
		return c
	}
	go func() { // ends with the Confirm, at the latest when the broker is closed; nothing waits for it
		<-c.Done()
		_ = end(span, c.Err())
	}()
	return c
}

// PublishBatch is bourse.Broker.PublishBatch in a "send" span. Each message without a trace context gets a "create" span and carries its
// context. The "send" span links to the trace context of every message.
func (b *Broker) PublishBatch(ctx context.Context, ms []bourse.Message) error {
	return b.sendAll(ctx, ms, b.Broker.PublishBatch)
}

// SubmitBatch is bourse.Broker.SubmitBatch with the spans of PublishBatch.
func (b *Broker) SubmitBatch(ctx context.Context, ms []bourse.Message) (all []bourse.Submitted, err error) {
	err = b.sendAll(ctx, ms, func(ctx context.Context, ms []bourse.Message) (err error) {
		all, err = b.Broker.SubmitBatch(ctx, ms)
		return err
	})
	return all, err
}

// PublishAtomic is bourse.Broker.PublishAtomic with the spans of PublishBatch.
func (b *Broker) PublishAtomic(ctx context.Context, ms []bourse.Message) error {
	return b.sendAll(ctx, ms, b.Broker.PublishAtomic)
}

// destinationOf returns the exchange of m, or with the default exchange its queue.
func destinationOf(m *bourse.Message) destination {
	return destination{name: cleanName(cmp.Or(m.Exchange, m.RoutingKey)), isExchange: m.Exchange != ""}
}

// send starts the "send" span of one message.
func (b *Broker) send(ctx context.Context, m *bourse.Message) (context.Context, trace.Span) {
	op := operation{
		name: "send", class: semconv.MessagingOperationTypeSend, kind: trace.SpanKindProducer,
		destination: destinationOf(m), attributes: b.messageAttributes(m),
	}
	if origin := b.origin(m); origin.IsValid() {
		op.kind = trace.SpanKindClient
		op.links = []trace.Link{{SpanContext: origin}}
		return b.start(ctx, op)
	}
	ctx, span := b.start(ctx, op)
	b.inject(ctx, m)
	return ctx, span
}

// sendAll calls publish with a copy of ms, within the spans of a batch.
func (b *Broker) sendAll(ctx context.Context, ms []bourse.Message, publish func(context.Context, []bourse.Message) error) error {
	if len(ms) == 0 {
		return publish(ctx, ms)
	}
	ms = slices.Clone(ms)
	op := operation{
		name: "send", class: semconv.MessagingOperationTypeSend, kind: trace.SpanKindClient, destination: destinationOf(&ms[0]),
		attributes: []attribute.KeyValue{semconv.MessagingBatchMessageCount(len(ms))},
	}
	var bare []*bourse.Message // the messages that get the context of the "send" span
	for i := range ms {
		m := &ms[i]
		to, origin := destinationOf(m), b.origin(m)
		if to != op.destination {
			op.destination = destination{}
		}
		if !origin.IsValid() && b.opts.NoCreateSpans {
			op.kind = trace.SpanKindProducer
			bare = append(bare, m)
			continue
		}
		if !origin.IsValid() {
			origin = b.create(ctx, m)
		}
		link := trace.Link{SpanContext: origin, Attributes: append(b.messageAttributes(m), semconv.MessagingDestinationName(to.name))}
		op.links = append(op.links, link)
	}
	ctx, span := b.start(ctx, op)
	for _, m := range bare {
		b.inject(ctx, m)
	}
	return end(span, publish(ctx, ms))
}

// create records a "create" span for m, and injects its context into m.
func (b *Broker) create(ctx context.Context, m *bourse.Message) trace.SpanContext {
	ctx, span := b.start(ctx, operation{
		name: "create", class: semconv.MessagingOperationTypeCreate, kind: trace.SpanKindProducer,
		destination: destinationOf(m), attributes: b.messageAttributes(m),
	})
	defer span.End()
	b.inject(ctx, m)
	return span.SpanContext()
}
