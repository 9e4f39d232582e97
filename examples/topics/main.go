// Topics routes each order to the queues with a matching pattern, and an announcement to all queues.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/boursemq/bourse"
)

func main() {
	ctx := context.Background()
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true}) // set Dir instead to make it durable
	check(err)
	check(b.Declare(ctx,
		bourse.Queue{Name: "billing"}, bourse.Queue{Name: "europe"}, bourse.Queue{Name: "audit"},
		bourse.Exchange{Name: "orders", Kind: bourse.Topic},
		bourse.Binding{Exchange: "orders", Queue: "billing", Key: "order.*.paid"}, // * is one word
		bourse.Binding{Exchange: "orders", Queue: "europe", Key: "order.eu.#"},    // # is any number of them
		bourse.Binding{Exchange: "orders", Queue: "audit", Key: "#"},
		bourse.Exchange{Name: "news", Kind: bourse.Fanout}, // ignores the routing key
		bourse.Binding{Exchange: "news", Queue: "billing"},
		bourse.Binding{Exchange: "news", Queue: "europe"},
		bourse.Binding{Exchange: "news", Queue: "audit"},
	))
	for _, key := range []string{"order.eu.paid", "order.us.paid", "order.eu.sent.late"} {
		check(b.Publish(ctx, bourse.Message{Exchange: "orders", RoutingKey: key, Body: []byte(key)}))
	}
	check(b.Publish(ctx, bourse.Message{Exchange: "news", Body: []byte("closed on Monday")}))
	for _, queue := range []string{"billing", "europe", "audit"} {
		fmt.Println(queue)
		for {
			d, err := b.Get(ctx, queue)
			if errors.Is(err, bourse.ErrEmpty) {
				break
			}
			check(err)
			fmt.Printf("    %s\n", d.Body)
			check(d.Ack())
		}
	}
	check(b.Close())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
