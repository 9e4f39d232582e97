package system

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

// bourseClient uses one broker, or one for each node of a cluster. In a cluster the publisher of a queue is at one of its followers and the
// consumer at the other, which is the longest way for a message.
type bourseClient struct {
	running *Running
	brokers []*bourse.Broker // indexed by node ID - 1
	leaders []int            // for each queue that was declared, the index of its leader in brokers
	source  string           // see workload.Rejecter
}

func (c *bourseClient) publisher(queue int) *bourse.Broker {
	return c.brokers[(c.leaders[queue]+1)%len(c.brokers)]
}
func (c *bourseClient) consumer(queue int) *bourse.Broker {
	return c.brokers[(c.leaders[queue]+2)%len(c.brokers)]
}

// Declare also looks up the leaders again, since an election may have changed them.
func (c *bourseClient) Declare(ctx context.Context, n int) error {
	c.leaders = make([]int, n)
	return concurrently(n, func(queue int) error {
		for _, b := range c.brokers {
			if err := b.Declare(ctx, bourse.Queue{Name: queueNames[queue]}); err != nil {
				return err
			}
		}
		if len(c.brokers) == 1 {
			return nil
		}
		return c.running.group.Await(ctx, "a leader", func(ctx context.Context) error {
			stats, err := c.brokers[0].QueueStatsContext(ctx, queueNames[queue])
			if err != nil {
				return err
			}
			if stats.Leader == 0 {
				return fmt.Errorf("%s has none", queueNames[queue])
			}
			c.leaders[queue] = int(stats.Leader) - 1
			return nil
		})
	})
}

func (c *bourseClient) DeclareOne(ctx context.Context, queue int) error {
	return c.brokers[0].Declare(ctx, bourse.Queue{Name: queueNames[queue]})
}

func (c *bourseClient) Publish(ctx context.Context, queue int, body []byte) error {
	_, err := c.publisher(queue).Enqueue(ctx, queueNames[queue], bourse.Message{Body: body})
	return err
}

func (c *bourseClient) PublishAtLeader(ctx context.Context, queue int, body []byte) error {
	_, err := c.brokers[c.leaders[queue]].Enqueue(ctx, queueNames[queue], bourse.Message{Body: body})
	return err
}

func (c *bourseClient) CheckLeader() error {
	if len(c.brokers) == 1 {
		return nil
	}
	want := c.leaders[0] + 1
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	stats, err := c.brokers[c.leaders[0]].QueueStatsContext(ctx, queueNames[0])
	if err != nil {
		return err
	}
	if int(stats.Leader) != want {
		return fmt.Errorf("the leader has changed from node %d to node %d during the round", want, stats.Leader)
	}
	return nil
}

func (c *bourseClient) Stream(ctx context.Context, queue int, next func([]byte) []byte) error {
	return streamTo(ctx, c.publisher(queue), queueNames[queue], next)
}

func streamTo(ctx context.Context, b *bourse.Broker, queue string, next func([]byte) []byte) error {
	return stream(next,
		func(body []byte) (*bourse.Confirm, error) {
			return b.PublishAsync(ctx, bourse.Message{RoutingKey: queue, Body: body}), nil
		},
		func(confirm *bourse.Confirm) error { return confirm.Wait(ctx) })
}

func (c *bourseClient) Consume(ctx context.Context, use workload.Consumers, handle func([]byte)) (func() error, error) {
	return startEach(use.Queues, func(queue int) (func() error, error) {
		if use.Style == workload.Jobs {
			opts := bourse.WorkOptions{Concurrency: use.Handlers, AutoPrefetch: use.AutoPrefetch}
			return work(ctx, c.consumer(queue), queueNames[queue], opts, handle)
		}
		return subscribe(ctx, c.consumer(queue), queueNames[queue], handle)
	})
}

func work(ctx context.Context, b *bourse.Broker, queue string, opts bourse.WorkOptions, handle func([]byte)) (stop func() error, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	handler := func(_ context.Context, d *bourse.Delivery) error { handle(d.Body); return nil }
	w, err := b.StartWork(ctx, queue, handler, opts)
	if err != nil {
		cancel()
		return nil, err
	}
	return func() error {
		cancel()
		<-w.Done()
		return w.Err()
	}, nil
}

func subscribe(ctx context.Context, b *bourse.Broker, queue string, handle func([]byte)) (stop func() error, _ error) {
	s, err := b.Subscribe(ctx, queue, bourse.SubscribeOptions{Prefetch: workload.InFlight})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { // ends by stop, which waits for it
		for {
			d, err := s.Next(ctx)
			if err == nil {
				handle(d.Body)
				err = d.Ack()
			}
			if err != nil {
				ended <- err
				return
			}
		}
	}()
	return func() error {
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			return errors.Join(err, s.Close())
		}
		return s.Close()
	}, nil
}

func (c *bourseClient) Purge(ctx context.Context, queue int) (int, error) {
	return c.consumer(queue).Purge(ctx, queueNames[queue])
}

func (c *bourseClient) AvoidLeader(context.Context) (func() error, error) {
	if len(c.running.children) < 3 {
		return nil, errors.ErrUnsupported
	}
	leader := c.leaders[0]
	if err := c.brokers[leader].Close(); err != nil {
		return nil, err
	}
	return c.running.children[leader].Crash, nil
}

func (c *bourseClient) Close() error {
	return concurrently(len(c.brokers), func(i int) error {
		if c.brokers[i] == nil {
			return nil
		}
		return c.brokers[i].Close()
	})
}
