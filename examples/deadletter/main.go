// Deadletter retries a job until it is dead-lettered, prints the reason, and replays the job when the cause is fixed.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
)

func main() {
	ctx := context.Background()
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true}) // set Dir instead to make it durable
	check(err)
	check(b.Declare(ctx,
		bourse.Queue{Name: "mail", MaxRetries: 2, Retry: bourse.Backoff{Min: 50 * time.Millisecond, Max: time.Second},
			DeadLetter: bourse.DeadLetter{RoutingKey: "failed"}}, // or an Exchange, which can route to several queues
		bourse.Queue{Name: "failed"}))
	_, err = b.Enqueue(ctx, "mail", bourse.Message{Body: []byte("to Ada")})
	check(err)

	var repaired atomic.Bool // the mail server
	working, stop := context.WithCancel(ctx)
	worked := make(chan error)
	go func() { // ends with stop
		worked <- b.Work(working, "mail", func(_ context.Context, d *bourse.Delivery) error {
			if !repaired.Load() {
				fmt.Printf("%s, delivery %d: no connection\n", d.Body, d.Deliveries)
				return errors.New("no connection") // retried after 50 ms, then after 100 ms
			}
			fmt.Printf("%s, delivery %d: sent\n", d.Body, d.Deliveries)
			stop()
			return nil
		}, bourse.WorkOptions{})
	}()
	dead, err := b.Subscribe(ctx, "failed", bourse.SubscribeOptions{})
	check(err)
	d, err := dead.Next(ctx) // waits for the first dead letter
	check(err)
	why := d.Deaths[0] // the most recent death comes first
	fmt.Printf("%s died in %s of %s after %d failures: %s\n", d.Body, why.Queue, why.Reason, why.Failures, why.Note)
	check(dead.Close()) // its unacked messages return to the queue
	repaired.Store(true)
	back, err := b.Replay(ctx, "failed", bourse.ReplayOptions{})
	check(err)
	check(<-worked)
	check(b.Close())
	fmt.Println("brought back:", back.Moved)
}
func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
