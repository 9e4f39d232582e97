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
	"github.com/boursemq/bourse/internal/test/inspect"
)

// Goal: the recipes of docs/topics/durable.md do what its text says, and days of waiting take no time. Method: as in recipes_test.go.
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
		if _, err := b.Reconcile(ctx, bourse.ReconcileOptions{}, queue); err != nil {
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

// Goal: the subscription runs for 30 years, pays each month once, and a deploy leaves the month alone that it finds paid.
func TestRecipeSubscription(t *testing.T) {
	queue := bourse.JobQueue("orders")
	queue.Status = bourse.StatusMemory{Window: time.Hour}
	broker := boursetest.New(t, queue)
	const month = 30 * 24 * time.Hour
	ctx, start, errDeclined := t.Context(), broker.Clock.Now(), errors.New("declined")
	now := func() int { return int(broker.Clock.Now().Sub(start) / month) }
	done, keys := map[string][]int{}, map[string]bool{}
	send := func(_ context.Context, name, key string) error {
		done[name] = append(done[name], now())
		keys[key] = true
		return nil
	}
	declined := map[int]bool{}
	pay := func(ctx context.Context, card, key string) error {
		if card == "first card" && now()%7 == 0 && !declined[now()] { // it would be accepted at a second try
			declined[now()] = true
			return bourse.Reject(errDeclined)
		}
		return send(ctx, "paid", key)
	}
	subscription := bourse.Kind[int]{Name: "subscription", Queue: "orders"}
	onMonth := subscription.Handle(durable.Handler(func(ctx context.Context, r *durable.Run, month int) error {
		step := func(name string, f func(ctx context.Context, name, key string) error) error {
			_, err := durable.Step(ctx, r, name, func(ctx context.Context) (bool, error) { return true, f(ctx, name, r.Key(name)) })
			return err
		}
		err := step("first card", pay)
		if errors.Is(err, errDeclined) {
			err = step("second card", pay)
		}
		if err != nil {
			return err
		}
		version, err := durable.Version(ctx, r, "invoice", 1) // a later deploy has added the invoice
		if version >= 1 {
			err = step("invoice", send)
		}
		if err != nil {
			return err
		}
		_, _, err = durable.AwaitAny[string](ctx, r, "month", 30*24*time.Hour, "cancel")
		if errors.Is(err, durable.ErrTimeout) {
			return durable.Continue(ctx, r, month+1)
		}
		return err // nil after the signal
	}))
	deployed := subscription.Handle(durable.Handler(func(ctx context.Context, r *durable.Run, n int) error {
		charge := func(card string) error {
			_, err := durable.Step(ctx, r, card, func(ctx context.Context) (bool, error) { return true, pay(ctx, card, r.Key(card)) })
			return err
		}
		if errors.Is(charge("first card"), errDeclined) {
			require.NoError(t, charge("second card"))
		}
		if _, _, err := durable.AwaitAny[string](ctx, r, "month", month, "cancel"); !errors.Is(err, durable.ErrTimeout) {
			return err
		}
		return durable.Continue(ctx, r, n+1)
	}))
	broker.Handle("orders", func(ctx context.Context, d *bourse.Delivery) error { return bourse.Mux(deployed)(ctx, d) }, bourse.WorkOptions{})
	_, err := subscription.With(bourse.Message{ID: "ann"}).Enqueue(ctx, broker, 0)
	require.NoError(t, err)
	broker.RunFor(35*month + time.Hour)
	deployed = onMonth
	broker.RunFor(330 * month)
	job, err := inspect.Find(ctx, broker, "orders", "ann")
	require.NoError(t, err)
	require.Equal(t, "365", string(job.Body))
	require.NoError(t, durable.Signal(ctx, broker.Broker, "orders", "ann", "cancel", "too dear"))
	broker.RunAll()
	broker.RequireEmpty()

	months := make([]int, 366)
	for i := range months {
		months[i] = i
	}
	require.Equal(t, map[string][]int{"paid": months, "invoice": months[36:]}, done)
	require.Len(t, keys, 366+330)
}
