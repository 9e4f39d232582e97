// Priorities sends a thousand newsletters. A password reset arrives meanwhile and is sent before the waiting newsletters.
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/boursemq/bourse"
)

const (
	bulk   = 0 // the default priority of a message
	urgent = 1
)

func main() {
	ctx := context.Background()
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true}) // set Dir instead to make it durable
	check(err)
	check(b.Declare(ctx, bourse.Queue{Name: "mail", Priorities: 2, Retry: bourse.DefaultBackoff}))
	letters := make([]bourse.Message, 1000)
	for i := range letters {
		letters[i] = bourse.Message{RoutingKey: "mail", Priority: bulk, Body: fmt.Appendf(nil, "newsletter %d", i+1)}
	}
	check(b.PublishBatch(ctx, letters))

	working, stop := context.WithCancel(ctx)
	sent := 0 // needs no lock, since one handler runs at a time
	send := func(ctx context.Context, d *bourse.Delivery) error {
		sent++
		if sent <= 5 || sent > len(letters) {
			fmt.Printf("mail %d: %s\n", sent, d.Body)
		}
		switch sent {
		case 3: // somebody cannot log in
			_, err := b.Enqueue(ctx, "mail", bourse.Message{Priority: urgent, Body: []byte("password reset")})
			return err
		case len(letters) + 1:
			stop()
		}
		return nil
	}
	// Prefetched messages would be handled before an urgent one that arrives later. So this worker takes one message at a time.
	check(b.Work(working, "mail", send, bourse.WorkOptions{Prefetch: 1}))
	check(b.Close())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
