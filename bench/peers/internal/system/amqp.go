package system

import (
	"context"
	"errors"
	"fmt"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

const amqpUser = "bench"

func amqpURL(password, address string) string {
	return fmt.Sprintf("amqp://%s:%s@%s/", amqpUser, password, address)
}

// amqpClient drives RabbitMQ and bourse's listener alike. Each publisher and each consumer has a connection of its own, since flow control
// for a publisher would otherwise hold up acks.
type amqpClient struct {
	urls       []string     // of the nodes; the first is in use, and leads the queues that are declared there
	crash      func() error // kills the first node
	publishers []amqpChannel
}

type amqpChannel struct {
	*amqp091.Channel
	connection *amqp091.Connection
}

func (ch amqpChannel) close() error {
	return ch.connection.CloseDeadline(time.Now().Add(10 * time.Second))
}

func newAMQPClient(r *Running, urls []string, crash func() error) *amqpClient {
	r.uses("amqp091-go", "github.com/rabbitmq/amqp091-go")
	return &amqpClient{urls: urls, crash: crash}
}

// open returns a channel on a new connection, after prepare has succeeded on it.
func (c *amqpClient) open(prepare func(*amqp091.Channel) error) (ch amqpChannel, err error) {
	ch.connection, err = amqp091.Dial(c.urls[0])
	if err != nil {
		return ch, err
	}
	ch.Channel, err = ch.connection.Channel()
	if err == nil {
		err = prepare(ch.Channel)
	}
	if err != nil {
		return ch, errors.Join(err, ch.close())
	}
	return ch, nil
}

func (c *amqpClient) Declare(_ context.Context, n int) error {
	for queue := len(c.publishers); queue < n; queue++ {
		ch, err := c.open(func(ch *amqp091.Channel) error {
			return errors.Join(declareQuorumQueue(ch, queue), ch.Confirm(false))
		})
		if err != nil {
			return err
		}
		c.publishers = append(c.publishers, ch)
	}
	return nil
}

// DeclareOne uses the channel of the first publisher for all queues.
func (c *amqpClient) DeclareOne(ctx context.Context, queue int) error {
	if queue == 0 {
		return c.Declare(ctx, 1)
	}
	return declareQuorumQueue(c.publishers[0].Channel, queue)
}

func declareQuorumQueue(ch *amqp091.Channel, queue int) error {
	_, err := ch.QueueDeclare(queueNames[queue], true, false, false, false, amqp091.Table{"x-queue-type": "quorum"})
	return err
}

func (ch amqpChannel) send(ctx context.Context, queue string, body []byte) (*amqp091.DeferredConfirmation, error) {
	m := amqp091.Publishing{DeliveryMode: amqp091.Persistent, Body: body}
	return ch.PublishWithDeferredConfirmWithContext(ctx, "", queue, false, false, m)
}

func awaitAMQP(ctx context.Context, confirm *amqp091.DeferredConfirmation) error {
	acked, err := confirm.WaitContext(ctx)
	if err == nil && !acked {
		return errors.New("the server has nacked the publish, or closed the channel")
	}
	return err
}

func (c *amqpClient) Publish(ctx context.Context, queue int, body []byte) error {
	confirm, err := c.publishers[queue].send(ctx, queueNames[queue], body)
	if err != nil {
		return err
	}
	return awaitAMQP(ctx, confirm)
}

func (c *amqpClient) Stream(ctx context.Context, queue int, next func([]byte) []byte) error {
	return c.publishers[queue].stream(ctx, queueNames[queue], next)
}

func (ch amqpChannel) stream(ctx context.Context, queue string, next func([]byte) []byte) error {
	// The client takes no context for a write, which blocks for as long as the server blocks the connection.
	defer context.AfterFunc(ctx, func() { _ = ch.connection.CloseDeadline(time.Now()) })()
	return stream(next,
		func(body []byte) (*amqp091.DeferredConfirmation, error) { return ch.send(ctx, queue, body) },
		func(confirm *amqp091.DeferredConfirmation) error { return awaitAMQP(ctx, confirm) })
}

func (c *amqpClient) Consume(_ context.Context, use workload.Consumers, handle func([]byte)) (func() error, error) {
	const tag = "bench"
	return startEach(use.Queues, func(queue int) (func() error, error) {
		var deliveries <-chan amqp091.Delivery
		ch, err := c.open(func(ch *amqp091.Channel) (err error) {
			err = ch.Qos(workload.InFlight, 0, false)
			if err == nil {
				deliveries, err = ch.Consume(queueNames[queue], tag, false, false, false, false, nil)
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		ended := make(chan error, 1)
		go func() { // ends when the consumer is cancelled or its channel closes; stop waits for it
			var err error
			for d := range deliveries {
				handle(d.Body)
				if err == nil {
					err = d.Ack(false)
				}
			}
			ended <- err
		}()
		return func() error { return errors.Join(ch.Cancel(tag, false), <-ended, ch.close()) }, nil
	})
}

func (c *amqpClient) Purge(_ context.Context, queue int) (int, error) {
	return c.publishers[queue].QueuePurge(queueNames[queue], false)
}

func (c *amqpClient) AvoidLeader(ctx context.Context) (func() error, error) {
	if len(c.urls) == 1 {
		return nil, errors.ErrUnsupported
	}
	if err := c.Close(); err != nil {
		return nil, err
	}
	c.urls = c.urls[1:]
	return c.crash, c.Declare(ctx, 1)
}

func (c *amqpClient) Connect() (func() error, error) {
	ch, err := c.open(func(*amqp091.Channel) error { return nil })
	return ch.close, err
}

func (c *amqpClient) Close() (err error) {
	for _, ch := range c.publishers {
		if !ch.connection.IsClosed() {
			err = errors.Join(err, ch.close())
		}
	}
	c.publishers = nil
	return err
}
