package otelbourse

import (
	"context"
	"errors"
	"reflect"
	"sync/atomic"
	"time"

	semconv "go.opentelemetry.io/otel/semconv/v1.44.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/boursemq/bourse"
)

// Ack is d.Ack in an "ack" span, which is a child of the span in ctx and links to the message's trace context.
func (b *Broker) Ack(ctx context.Context, d *bourse.Delivery) error {
	return b.settleOne(ctx, "ack", d, func(context.Context) error { return d.Ack() })
}

// AckSync is d.AckSync in an "ack" span.
func (b *Broker) AckSync(ctx context.Context, d *bourse.Delivery) error {
	return b.settleOne(ctx, "ack", d, d.AckSync)
}

// Nack is d.Nack in a "nack" span.
func (b *Broker) Nack(ctx context.Context, d *bourse.Delivery) error {
	return b.settleOne(ctx, "nack", d, func(context.Context) error { return d.Nack() })
}

// NackAfter is d.NackAfter in a "nack" span.
func (b *Broker) NackAfter(ctx context.Context, d *bourse.Delivery, pause time.Duration) error {
	return b.settleOne(ctx, "nack", d, func(context.Context) error { return d.NackAfter(pause) })
}

// Reject is d.Reject in a "reject" span.
func (b *Broker) Reject(ctx context.Context, d *bourse.Delivery, reason string) error {
	return b.settleOne(ctx, "reject", d, func(context.Context) error { return d.Reject(reason) })
}

// Release is d.Release in a "release" span.
func (b *Broker) Release(ctx context.Context, d *bourse.Delivery, after time.Duration) error {
	return b.settleOne(ctx, "release", d, func(context.Context) error { return d.Release(after) })
}

// AckAndPublish is d.AckAndPublish in an "ack" span. The messages get the spans of PublishBatch as its children.
func (b *Broker) AckAndPublish(ctx context.Context, d *bourse.Delivery, ms ...bourse.Message) error {
	return b.settleOne(ctx, "ack", d, func(ctx context.Context) error {
		return b.sendAll(ctx, ms, func(ctx context.Context, ms []bourse.Message) error { return d.AckAndPublish(ctx, ms...) })
	})
}

// AckBatch acks all of ds in one "ack" span, which links to each message's trace context. It continues after an error, and returns all
// errors joined.
func (b *Broker) AckBatch(ctx context.Context, ds []*bourse.Delivery) error {
	return b.settle(ctx, "ack", b.batch(ds), func(context.Context) error {
		errs := make([]error, len(ds))
		for i, d := range ds {
			errs[i] = noteSettled(ctx, d, d.Ack())
		}
		return errors.Join(errs...)
	})
}

func (b *Broker) settleOne(ctx context.Context, name string, d *bourse.Delivery, settle func(context.Context) error) error {
	return noteSettled(ctx, d, b.settle(ctx, name, b.infoOf(d).operation(), settle))
}

func (b *Broker) settle(ctx context.Context, name string, op operation, settle func(context.Context) error) error {
	op.name = name
	op.class = semconv.MessagingOperationTypeSettle
	op.kind = trace.SpanKindClient
	ctx, span := b.start(ctx, op)
	return end(span, settle(ctx))
}

// mark records a span for a settlement that Work carries out itself.
func (b *Broker) mark(ctx context.Context, name string, f deliveryInfo) {
	_ = b.settle(ctx, name, f.operation(), func(context.Context) error { return nil })
}

// noteSettled records in ctx that d is settled, so that the handler's result gets no second span. It returns err.
func noteSettled(ctx context.Context, d *bourse.Delivery, err error) error {
	over := err == nil || errors.Is(err, bourse.ErrUnknownOutcome) || errors.Is(err, bourse.ErrStaleDelivery)
	if settled, ok := ctx.Value(handling{d}).(*atomic.Bool); ok && over {
		settled.Store(true)
	}
	return err
}

// These are the types of the errors that tell Work how to settle a delivery. Package bourse does not export them.
var (
	rejection  = reflect.TypeOf(bourse.Reject(nil))
	retryAfter = reflect.TypeOf(bourse.RetryAfter(nil, 0))
)

func isSettlementError(err error) bool {
	return reflect.TypeOf(err) == rejection || reflect.TypeOf(err) == retryAfter
}

func wraps(err error, t reflect.Type) bool { return errors.As(err, reflect.New(t).Interface()) }

// settlementName returns the name of the settlement that Work applies when a handler has not succeeded. err is nil after a panic. work is
// the context of the Work, and limit that of the handler.
func settlementName(work, limit context.Context, err error) (name string) {
	name = "nack"
	defer func() { _ = recover() }() // a method of err may panic, which Work also treats as a failure
	switch {
	case aborted(limit):
		return "abort"
	case errors.Is(limit.Err(), context.Canceled): // the grace period or the subscription has ended
		return "release"
	case errors.Is(err, bourse.ErrUnknownKind):
		return "release"
	case wraps(err, rejection):
		return "reject"
	case err == nil || wraps(err, retryAfter) || work.Err() == nil:
		return "nack"
	case errors.Is(err, context.Canceled) || errors.Is(err, work.Err()) || errors.Is(err, context.Cause(work)):
		return "release"
	}
	return "nack"
}
