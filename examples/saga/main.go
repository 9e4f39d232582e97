// Saga charges a card, waits for the review of the order, and then ships or refunds it. The handler is in saga.go. This file plays the
// customers, the reviewer and the provider for three orders: one is approved, one is rejected, and one is never reviewed.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"sync"
	"time"

	"github.com/boursemq/bourse"
)

func main() { run(context.Background(), os.Stdout) }

func run(ctx context.Context, out io.Writer) {
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true}) // set Dir instead to make it durable
	check(err)
	s := &shop{broker: b, provider: &fakeProvider{out: out, answers: map[string]string{}}, reviewTimeout: time.Second} // or three days
	check(s.start(ctx))
	report := func(id string) {
		outcome, err := orders.Wait(ctx, b, id)
		check(err)
		fmt.Fprintf(out, "%s: %s\n\n", id, outcome)
	}

	check(s.place(ctx, order{ID: "order-1", Cents: 1999}))
	check(s.review(ctx, "order-1", true))
	fmt.Fprintln(out, "the approval of order-1 comes before its charge has ended, and is kept")
	report("order-1")

	check(s.place(ctx, order{ID: "order-2", Cents: 85000}))
	time.Sleep(2 * latency)
	check(s.review(ctx, "order-2", false))
	report("order-2")

	check(s.place(ctx, order{ID: "order-3", Cents: 450}))
	report("order-3")
	check(b.Shutdown(ctx))
}

// latency is how long a call of the provider takes.
const latency = 100 * time.Millisecond

// fakeProvider prints what it does. Its first refund fails.
type fakeProvider struct {
	out io.Writer

	mu      sync.Mutex        // guards below
	answers map[string]string // by idempotency key
	failed  bool
}

func (p *fakeProvider) Charge(_ context.Context, key string, o order) (string, error) {
	return p.call(key, "payment", fmt.Sprintf("charge %d cents for %s", o.Cents, o.ID))
}

func (p *fakeProvider) Refund(_ context.Context, key, payment string) (string, error) {
	return p.call(key, "refund", "refund "+payment)
}

func (p *fakeProvider) Ship(_ context.Context, key string, o order) (string, error) {
	return p.call(key, "parcel", "ship "+o.ID)
}

func (p *fakeProvider) call(key, kind, request string) (string, error) {
	time.Sleep(latency)
	p.mu.Lock()
	defer p.mu.Unlock()
	if kind == "refund" && !p.failed {
		p.failed = true
		fmt.Fprintf(p.out, "%s: the service is unavailable\n", request)
		return "", errors.New("the service is unavailable")
	}
	if p.answers[key] == "" {
		p.answers[key] = fmt.Sprint(kind, "-", len(p.answers)+1)
		fmt.Fprintf(p.out, "%s: %s\n", request, p.answers[key])
	}
	return p.answers[key], nil
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
