package main

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
)

type order struct {
	ID    string
	Cents int
}

// provider stands for the payment service and the warehouse. A call that repeats an idempotency key has no further effect, and gets the
// first answer again. Any error but errDeclined leaves open whether the call has had its effect.
type provider interface {
	Charge(ctx context.Context, key string, o order) (payment string, err error)
	Refund(ctx context.Context, key, payment string) (refund string, err error)
	Ship(ctx context.Context, key string, o order) (parcel string, err error)
}

var errDeclined = errors.New("the card was declined")

// orders are jobs whose result says what became of the order.
var orders = bourse.ResultKind[order, string]{Kind: bourse.Kind[order]{Name: "order", Queue: "orders"}}

type shop struct {
	broker        *bourse.Broker
	provider      provider
	reviewTimeout time.Duration
}

// fulfil charges the card, waits for the review of the order, and then ships or refunds it. It runs from the top after each failure, crash
// and wake-up, and the steps that are committed return their stored values.
func (s *shop) fulfil(ctx context.Context, r *durable.Run, o order) (string, error) {
	// A crash between the charge and its commit repeats the call. The key keeps the provider from charging twice.
	payment, err := durable.Step(ctx, r, "charge", func(ctx context.Context) (string, error) {
		return s.provider.Charge(ctx, r.Key("charge"), o)
	})
	if errors.Is(err, errDeclined) {
		return "declined", nil
	}
	if err != nil {
		return "", err // retried until the outcome is known, so no refund can overtake the charge
	}

	// A review that has come during the charge is returned at once.
	approved, err := durable.Await[bool](ctx, r, "review", s.reviewTimeout)
	reason := "rejected"
	if errors.Is(err, durable.ErrTimeout) {
		reason = "not reviewed in time"
	} else if err != nil {
		return "", err // also when the job is suspended
	}

	if approved {
		parcel, err := durable.Step(ctx, r, "ship", func(ctx context.Context) (string, error) {
			return s.provider.Ship(ctx, r.Key("ship"), o)
		})
		if err != nil {
			return "", err
		}
		return "approved, shipped as " + parcel, nil
	}

	// A refund that fails is retried for days, and then waits as a dead letter for a Replay.
	refund, err := durable.Step(ctx, r, "refund", func(ctx context.Context) (string, error) {
		return s.provider.Refund(ctx, r.Key("refund"), payment)
	})
	if err != nil {
		return "", err
	}
	return reason + ", refunded as " + refund, nil
}

// start declares the queue, and works on it until the broker shuts down.
func (s *shop) start(ctx context.Context) error {
	const week = 7 * 24 * time.Hour
	queue := bourse.JobQueue(orders.Queue)
	queue.Status = bourse.StatusMemory{Window: week} // signals and results need it
	queue.Dedup = bourse.Dedup{Window: week}         // an order that is placed twice is charged once
	if err := s.broker.Declare(ctx, queue); err != nil {
		return err
	}
	jobs := bourse.Mux(orders.Handle(durable.ResultHandler(s.fulfil)))
	_, err := s.broker.StartWork(ctx, orders.Queue, jobs, bourse.WorkOptions{Concurrency: 8})
	return err
}

// place returns when the order is stored. It is safe to repeat.
func (s *shop) place(ctx context.Context, o order) error {
	_, err := orders.With(bourse.Message{ID: o.ID}).Enqueue(ctx, s.broker, o)
	return err
}

// review is what the webhook of the review service calls. If it returns nil, the order gets this decision. It is safe to repeat.
func (s *shop) review(ctx context.Context, id string, approved bool) error {
	return durable.Signal(ctx, s.broker, orders.Queue, id, "review", approved)
}
