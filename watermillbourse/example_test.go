package watermillbourse_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/watermillbourse"
)

// A router makes an invoice for each order. Its first attempt fails.
func Example() {
	ctx, stop := context.WithCancel(context.Background())
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true}) // set Dir instead to make it durable
	check(err)
	defer b.Close()
	pub := watermillbourse.NewPublisher(b, watermillbourse.PublisherOptions{})
	sub := watermillbourse.NewSubscriber(b, watermillbourse.SubscriberOptions{
		ConsumerGroup: "billing",
		Queue:         bourse.Queue{Retry: bourse.Backoff{Min: 10 * time.Millisecond, Max: time.Minute}},
	})

	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	check(err)
	router.AddHandler("bill", "orders", sub, "invoices", pub, func(order *message.Message) ([]*message.Message, error) {
		failures := watermillbourse.Delivery(order).Failures
		if failures == 0 {
			return nil, errors.New("the printer is busy")
		}
		invoice := fmt.Appendf(nil, "invoice for %s, in attempt %d", order.Payload, failures+1)
		return []*message.Message{message.NewMessage(watermill.NewUUID(), invoice)}, nil
	})
	router.AddConsumerHandler("print", "invoices", sub, func(invoice *message.Message) error {
		fmt.Println(string(invoice.Payload))
		stop()
		return nil
	})

	check(sub.SubscribeInitialize("orders")) // the topic keeps messages from here on
	check(pub.Publish("orders", message.NewMessage(watermill.NewUUID(), []byte("order 17"))))
	check(router.Run(ctx))
	// Output: invoice for order 17, in attempt 2
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
