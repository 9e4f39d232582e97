// Package watermillbourse is the Publisher and the Subscriber of watermill for a broker.
//
//	pub := watermillbourse.NewPublisher(b, watermillbourse.PublisherOptions{})
//	sub := watermillbourse.NewSubscriber(b, watermillbourse.SubscriberOptions{ConsumerGroup: "billing"})
//	router.AddHandler("bill", "orders", sub, "invoices", pub, bill)
//
// A topic is a routing key of the exchange "watermill". Each consumer group has a queue for each of its topics, such as billing@orders.
// Every group gets every message that is published after its first Subscribe or SubscribeInitialize, and the subscribers of one group
// share them. docs/watermill.md has the ways to keep an order.
//
// publisher.go and subscriber.go have the two sides, message.go the conversion of messages, and broker.go what both need of a broker.
package watermillbourse
