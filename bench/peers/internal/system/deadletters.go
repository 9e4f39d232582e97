package system

import (
	"context"
	"errors"
	"fmt"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

// This file makes the clients of bourse and of RabbitMQ implement workload.Rejecter.

// declareSource tries one name after the other, until a queue is in another Raft group than queue 0.
func (c *bourseClient) declareSource(ctx context.Context) error {
	b := c.publisher(0)
	target, err := b.QueueStatsContext(ctx, queueNames[0])
	for i := 0; err == nil; i++ {
		c.source = fmt.Sprint("source", i)
		if err := b.Declare(ctx, bourse.Queue{Name: c.source, DeadLetter: bourse.DeadLetter{RoutingKey: queueNames[0]}}); err != nil {
			return err
		}
		var source bourse.QueueStats
		source, err = b.QueueStatsContext(ctx, c.source)
		if len(c.brokers) == 1 || source.Shard != target.Shard {
			break
		}
	}
	return err
}

func (c *bourseClient) FillSource(ctx context.Context, next func([]byte) []byte) error {
	if err := c.declareSource(ctx); err != nil {
		return err
	}
	return streamTo(ctx, c.publisher(0), c.source, next)
}

func (c *bourseClient) Reject(ctx context.Context, n int, await func() error) error {
	s, err := c.publisher(0).Subscribe(ctx, c.source, bourse.SubscribeOptions{Prefetch: workload.InFlight})
	if err != nil {
		return err
	}
	for ; n > 0 && err == nil; n-- {
		var d *bourse.Delivery
		d, err = s.Next(ctx)
		if err == nil {
			err = d.Reject("")
		}
	}
	if err == nil {
		err = await()
	}
	return errors.Join(err, s.Close())
}

func (c *bourseClient) Ready(ctx context.Context) (int, error) {
	stats, err := c.consumer(0).QueueStatsContext(ctx, queueNames[0])
	return stats.Ready, err
}

const amqpSource = "source"

func (c *amqpClient) FillSource(ctx context.Context, next func([]byte) []byte) error {
	_, err := c.publishers[0].QueueDeclare(amqpSource, true, false, false, false, amqp091.Table{
		"x-queue-type": "quorum", "x-dead-letter-exchange": "", "x-dead-letter-routing-key": queueNames[0],
		"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish", // without the second, the first is ignored
	})
	if err != nil {
		return err
	}
	return c.publishers[0].stream(ctx, amqpSource, next)
}

func (c *amqpClient) Reject(ctx context.Context, n int, await func() error) error {
	ch, err := c.open(func(ch *amqp091.Channel) error { return ch.Qos(workload.InFlight, 0, false) })
	if err != nil {
		return err
	}
	deliveries, err := ch.ConsumeWithContext(ctx, amqpSource, "", false, false, false, false, nil)
	for ; n > 0 && err == nil; n-- {
		err = (<-deliveries).Reject(false) // that fails if the consumer has ended
	}
	if err == nil {
		err = await()
	}
	return errors.Join(err, ch.close())
}

func (c *amqpClient) Ready(context.Context) (int, error) {
	q, err := c.publishers[0].QueueDeclarePassive(queueNames[0], true, false, false, false, nil)
	return q.Messages, err
}
