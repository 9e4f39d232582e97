// Package ordertest fills a broker with durable jobs at every stage, for the tests of the HTTP API, the web UI and the CLI.
package ordertest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/test/testenv"
)

const (
	// Queue has the jobs Awaiting, Sleeping and Scheduled. Dead has died in it.
	Queue = "orders"

	// Awaiting has done the step "charge", has timed out in the wait "coupon", and awaits the signal "approval" for three days. It has
	// the stored signal OddName.
	Awaiting = "shop/17 ?#%&+é/.."
	// Sleeping has done "charge", has received "approval", and sleeps in "cool-off" for a day.
	Sleeping = "sleeper"
	// Scheduled is a plain job that is due in a week.
	Scheduled = "later"
	// Dead has done "charge", and was then rejected.
	Dead = "declined"

	// Charge is the value of the step "charge". A float64 would round it.
	Charge = "9007199254740993"
	// OddName and OddValue have markup, a bidirectional override and, in the value, the first character of an escape sequence.
	OddName  = "<img src=x>\u202e"
	OddValue = "<b>\u009b2J\u202e"
)

// Fill declares Queue with that many shards, and makes its jobs.
func Fill(t *testing.T, b *bourse.Broker, shards int) {
	t.Helper()
	ctx := t.Context()
	check(t, b.Declare(ctx, bourse.Queue{Name: Queue, Shards: shards, Status: bourse.StatusMemory{Window: time.Hour}}))
	start := func(id string, rest func(*durable.Run) error) *bourse.Delivery {
		_, err := b.Enqueue(ctx, Queue, bourse.Message{ID: id, Body: []byte(`{"cents":4900}`)})
		check(t, err)
		if id == Sleeping {
			check(t, durable.Signal(ctx, b, Queue, id, "approval", true))
		}
		d, err := b.Get(ctx, Queue)
		check(t, err)
		check(t, durable.Handler(func(ctx context.Context, r *durable.Run, _ struct{}) error {
			if _, err := durable.Step(ctx, r, "charge", func(context.Context) (int64, error) { return 1<<53 + 1, nil }); err != nil {
				return err
			}
			return rest(r)
		})(ctx, struct{}{}, d))
		return d
	}
	start(Awaiting, func(r *durable.Run) error {
		if _, err := durable.Await[string](ctx, r, "coupon", 0); !errors.Is(err, durable.ErrTimeout) {
			return err
		}
		_, err := durable.Await[bool](ctx, r, "approval", 72*time.Hour)
		return err
	})
	check(t, durable.Signal(ctx, b, Queue, Awaiting, OddName, OddValue))
	start(Sleeping, func(r *durable.Run) error {
		if _, err := durable.Await[bool](ctx, r, "approval", time.Hour); err != nil {
			return err
		}
		return durable.Sleep(ctx, r, "cool-off", 24*time.Hour)
	})
	check(t, start(Dead, func(*durable.Run) error { return nil }).Reject("ship: the customer has no address"))
	testenv.Until(t, func() bool {
		s, err := b.Status(ctx, Queue, Dead)
		return err == nil && len(s.Where) > 0
	})
	_, err := b.Enqueue(ctx, Queue, bourse.Message{ID: Scheduled, Delay: 7 * 24 * time.Hour})
	check(t, err)
}

// Signal returns the value that a job has for a signal, as it is stored, or "".
func Signal(t *testing.T, b *bourse.Broker, id, name string) string {
	t.Helper()
	s, err := b.Status(t.Context(), Queue, id)
	check(t, err)
	for _, e := range s.Journal {
		if e.Name == name {
			return string(e.Value)
		}
	}
	return ""
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
