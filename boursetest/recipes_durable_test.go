package boursetest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/boursetest"
	"github.com/boursemq/bourse/durable"
)

// Goal: the recipes of docs/durable.md do what its text says, and days of waiting take no time. Method: as in recipes_test.go.
func TestRecipeDurableOrder(t *testing.T) {
	broker := boursetest.New(t)
	ctx, b, start := t.Context(), recipeBroker{broker}, broker.Clock.Now()
	charges, refunds := map[string]int{}, 0
	charge := func(_ context.Context, _ int, key string) (string, error) {
		charges[key]++
		return "ch_1", nil
	}
	refund := func(_ context.Context, payment, _ string) error {
		require.Equal(t, "ch_1", payment)
		refunds++
		return nil
	}
	recipe(t, func() (err error) {
		queue := bourse.JobQueue("orders")
		queue.Status = bourse.StatusMemory{Window: 7 * 24 * time.Hour} // signals need it
		if _, err := b.Reconcile(ctx, bourse.ReconcileOptions{Prune: true, PrunePrefix: "orders"}, queue); err != nil {
			return err
		}
		order := bourse.Kind[int]{Name: "order", Queue: "orders"}
		onOrder := order.Handle(durable.Handler(func(ctx context.Context, r *durable.Run, cents int) error {
			payment, err := durable.Step(ctx, r, "charge", func(ctx context.Context) (string, error) {
				return charge(ctx, cents, r.Key("charge"))
			})
			if err != nil {
				return err
			}
			approved, err := durable.Await[bool](ctx, r, "approval", 72*time.Hour)
			if errors.Is(err, durable.ErrTimeout) || err == nil && !approved {
				return refund(ctx, payment, r.Key("refund"))
			}
			if err != nil {
				return err // also when the job is suspended
			}
			return durable.Sleep(ctx, r, "cool-off", 24*time.Hour)
		}))
		err = b.Work(ctx, "orders", bourse.Mux(onOrder), bourse.WorkOptions{Concurrency: 8})
		return err
	})
	order := bourse.Kind[int]{Name: "order", Queue: "orders"}
	if _, err := order.With(bourse.Message{ID: "order-18"}).Enqueue(ctx, broker, 1999); err != nil {
		t.Fatal(err)
	}
	broker.RunUntilAwait("orders", "order-18", "approval")
	// Leave the signal out to test the timeout.
	if err := durable.Signal(ctx, broker.Broker, "orders", "order-18", "approval", true); err != nil {
		t.Fatal(err)
	}
	broker.RunAll() // skips the day of cool-off
	broker.RequireEmpty()
	require.Equal(t, []any{24 * time.Hour, 0}, []any{broker.Clock.Now().Sub(start), refunds})

	for _, id := range []string{"order-16", "order-17"} {
		_, err := order.With(bourse.Message{ID: id}).Enqueue(ctx, broker, 1999)
		require.NoError(t, err)
	}
	recipe(t, func() (err error) {
		b := broker.Broker
		err = durable.Signal(ctx, b, "orders", "order-17", "approval", true)
		return err
	})
	broker.RunAll()
	broker.RequireEmpty()
	require.Equal(t, []any{4 * 24 * time.Hour, 1, 3}, []any{broker.Clock.Now().Sub(start), refunds, len(charges)})
	for _, n := range charges {
		require.Equal(t, 1, n)
	}
}
