package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse"
)

// consumerCalls has the rows of apiCalls for the methods of Subscription and Delivery.
var consumerCalls = []apiCall{
	// Subscriptions.
	{method: "Subscription.Next", rule: outlasts, do: func(ctx context.Context, x *cell) (any, error) {
		return idOfDelivery(x.sub.Next(ctx))
	}},
	{method: "Subscription.NextBatch", rule: outlasts, do: func(ctx context.Context, x *cell) (any, error) {
		all, err := x.sub.NextBatch(ctx, 1)
		return len(all), err
	}},
	{method: "Subscription.All", rule: outlasts, do: func(ctx context.Context, x *cell) (any, error) {
		for d, err := range x.sub.All(ctx) {
			return idOfDelivery(d, err)
		}
		return nil, bourse.ErrClosed // All ends silently for that
	}},
	{method: "Subscription.Err", rule: outlasts, do: func(_ context.Context, x *cell) (any, error) {
		return nil, x.sub.Err()
	}},
	{method: "Subscription.Done", rule: outlasts, do: func(_ context.Context, x *cell) (any, error) {
		select {
		case <-x.sub.Done():
			return "done", x.sub.Err()
		default:
			return "open", nil
		}
	}},
	{method: "Subscription.Active", rule: outlasts, do: func(_ context.Context, x *cell) (any, error) {
		_, active := x.sub.Active()
		return active, x.sub.Err()
	}},
	{method: "Subscription.ID", rule: reads, do: func(_ context.Context, x *cell) (any, error) {
		return x.sub.ID() != "", nil
	}},
	{method: "Subscription.SetPrefetch", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.sub.SetPrefetch(ctx, 1)
	}},
	{method: "Subscription.Cancel", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.sub.Cancel(ctx)
	}},
	{method: "Subscription.Drain", rule: settles, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, errors.Join(x.d.Ack(), x.sub.Drain(ctx))
	}},
	{method: "Subscription.Close", rule: settles, do: func(_ context.Context, x *cell) (any, error) {
		return nil, x.sub.Close()
	}},
	{method: "Subscription.CloseContext", rule: settles, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.sub.CloseContext(ctx)
	}},
	{method: "Subscription.AckUpTo", rule: settles, do: func(_ context.Context, x *cell) (any, error) {
		return nil, x.sub.AckUpTo(x.d.Tag)
	}},
	{method: "Subscription.AckUpToContext", rule: settles, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.sub.AckUpToContext(ctx, x.d.Tag)
	}},

	// Deliveries.
	{method: "Delivery.Ack", rule: settles, do: func(_ context.Context, x *cell) (any, error) {
		return nil, x.d.Ack()
	}},
	{method: "Delivery.AckContext", rule: settles, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.d.AckContext(ctx)
	}},
	{method: "Delivery.Nack", rule: settles, do: func(_ context.Context, x *cell) (any, error) {
		return nil, x.d.Nack()
	}},
	{method: "Delivery.NackContext", rule: settles, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.d.NackContext(ctx)
	}},
	{method: "Delivery.NackAfter", rule: settles, do: func(_ context.Context, x *cell) (any, error) {
		return nil, x.d.NackAfter(time.Hour)
	}},
	{method: "Delivery.NackAfterContext", rule: settles, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.d.NackAfterContext(ctx, time.Hour)
	}},
	{method: "Delivery.Reject", rule: settles, do: func(_ context.Context, x *cell) (any, error) {
		return nil, x.d.Reject("bad")
	}},
	{method: "Delivery.RejectContext", rule: settles, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.d.RejectContext(ctx, "bad")
	}},
	{method: "Delivery.Release", rule: settles, do: func(_ context.Context, x *cell) (any, error) {
		return nil, x.d.Release(time.Hour)
	}},
	{method: "Delivery.ReleaseContext", rule: settles, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.d.ReleaseContext(ctx, time.Hour)
	}},
	{method: "Delivery.Extend", rule: settles, do: func(_ context.Context, x *cell) (any, error) {
		return nil, x.d.Extend(time.Hour)
	}},
	{method: "Delivery.ExtendContext", rule: settles, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.d.ExtendContext(ctx, time.Hour)
	}},
	{method: "Delivery.AckSync", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.d.AckSync(ctx)
	}},
	{method: "Delivery.AckAndPublish", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.d.AckAndPublish(ctx, jobFor(x.queue, "more"))
	}},
	{method: "Delivery.SaveProgress", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.d.SaveProgress(ctx, bourse.Progress{Done: 1})
	}},
	{method: "Delivery.Progress", rule: reads, do: func(ctx context.Context, x *cell) (any, error) {
		return x.d.Progress(ctx)
	}},
	{method: "Delivery.SetResult", rule: reads, do: func(_ context.Context, x *cell) (any, error) {
		return nil, x.d.SetResult([]byte("result"))
	}},
	{method: "Delivery.Deadline", rule: reads, do: func(_ context.Context, x *cell) (any, error) {
		return x.d.Deadline().After(time.Now()), nil
	}},
	{method: "Delivery.Epoch", rule: reads, do: func(_ context.Context, x *cell) (any, error) {
		return x.d.Epoch(), nil
	}},
	{method: "Delivery.LastAttempt", rule: reads, do: func(_ context.Context, x *cell) (any, error) {
		return x.d.LastAttempt(), nil
	}},
	{method: "Delivery.Redelivered", rule: reads, do: func(_ context.Context, x *cell) (any, error) {
		return x.d.Redelivered(), nil
	}},
	{method: "Delivery.Suspended", rule: reads, do: func(_ context.Context, x *cell) (any, error) {
		return x.d.Suspended(), nil
	}},
	{method: "Delivery.Kind", rule: reads, do: func(_ context.Context, x *cell) (any, error) {
		return x.d.Kind(), nil
	}},
}
