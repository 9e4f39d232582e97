package system

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/boursemq/bourse/bench/peers/internal/process"
	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

const natsConsumer = "bench"

// natsClient has a stream and a durable pull consumer for each queue. It talks to the leader of each, which is the shortest way.
type natsClient struct {
	group  *process.Group
	nodes  []*natsNode
	queues []natsQueue
}

// natsQueue holds the indexes of the nodes at which the clients of a queue are.
type natsQueue struct{ publisher, consumer int }

// retry repeats a call of the JetStream API, which gets no answer or an error while a Raft group has no leader.
func (c *natsClient) retry(ctx context.Context, what string, call func(context.Context) error) error {
	timeout := time.Second / 2
	return c.group.Await(ctx, what, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		err := call(ctx)
		if ctx.Err() != nil {
			timeout *= 2
		}
		return err
	})
}

func (c *natsClient) leader(info *jetstream.ClusterInfo) (int, error) {
	if len(c.nodes) == 1 {
		return 0, nil
	}
	i := slices.IndexFunc(c.nodes, func(n *natsNode) bool { return info != nil && n.name == info.Leader })
	if i < 0 {
		return 0, errors.New("there is no leader")
	}
	return i, nil
}

// Declare also looks up the leaders again, since an election may have changed them.
func (c *natsClient) Declare(ctx context.Context, n int) error {
	c.queues = make([]natsQueue, n)
	return concurrently(n, func(queue int) error {
		return c.retry(ctx, "a stream", func(ctx context.Context) error {
			s, err := c.nodes[0].consumer.CreateStream(ctx, jetstream.StreamConfig{
				Name: queueNames[queue], Retention: jetstream.WorkQueuePolicy, Storage: jetstream.FileStorage, Replicas: len(c.nodes),
			})
			if err != nil {
				return err
			}
			consumer, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{
				Durable: natsConsumer, AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: natsAckPending,
			})
			if err != nil {
				return err
			}
			q := &c.queues[queue]
			q.publisher, err = c.leader(s.CachedInfo().Cluster)
			if err == nil {
				q.consumer, err = c.leader(consumer.CachedInfo().Cluster)
			}
			return err
		})
	})
}

// natsAckPending is far above the prefetch, which the size of the pull requests sets. Deliveries would otherwise wait for the replication
// of acks.
const natsAckPending = 20 * workload.InFlight

func (c *natsClient) publisher(queue int) jetstream.JetStream {
	return c.nodes[c.queues[queue].publisher].publisher
}
func (c *natsClient) consumer(queue int) jetstream.JetStream {
	return c.nodes[c.queues[queue].consumer].consumer
}

func (c *natsClient) Publish(ctx context.Context, queue int, body []byte) error {
	_, err := c.publisher(queue).Publish(ctx, queueNames[queue], body)
	return err
}

func (c *natsClient) Stream(ctx context.Context, queue int, next func([]byte) []byte) error {
	// A JetStream value of its own, because the client limits the unconfirmed publishes of each.
	js, err := jetstream.New(c.publisher(queue).Conn())
	if err != nil {
		return err
	}
	defer js.CleanupPublisher()
	// The client keeps a body until its confirm, in order to resend it.
	var bodies [workload.InFlight][]byte
	n := 0
	inTurn := func([]byte) []byte {
		n = (n + 1) % len(bodies)
		bodies[n] = next(bodies[n])
		return bodies[n]
	}
	return stream(inTurn,
		func(body []byte) (jetstream.PubAckFuture, error) { return js.PublishAsync(queueNames[queue], body) },
		func(confirm jetstream.PubAckFuture) error {
			select {
			case <-confirm.Ok():
				return nil
			case err := <-confirm.Err():
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		})
}

func (c *natsClient) Consume(ctx context.Context, use workload.Consumers, handle func([]byte)) (func() error, error) {
	return startEach(use.Queues, func(queue int) (func() error, error) {
		var consumer jetstream.Consumer
		err := c.retry(ctx, "the consumer", func(ctx context.Context) (err error) {
			consumer, err = c.consumer(queue).Consumer(ctx, queueNames[queue], natsConsumer)
			return err
		})
		if err != nil {
			return nil, err
		}
		failed := make(chan error, 1)
		consuming, err := consumer.Consume(func(m jetstream.Msg) {
			handle(m.Data())
			if err := m.Ack(); err != nil && len(failed) == 0 {
				failed <- err
			}
		}, jetstream.PullMaxMessages(workload.InFlight))
		if err != nil {
			return nil, err
		}
		return func() error {
			closed := consuming.Closed()
			consuming.Drain()
			<-closed
			if len(failed) > 0 {
				return <-failed
			}
			return nil
		}, nil
	})
}

func (c *natsClient) Purge(ctx context.Context, queue int) (n int, _ error) {
	err := c.retry(ctx, "a purge", func(ctx context.Context) error {
		s, err := c.publisher(queue).Stream(ctx, queueNames[queue])
		if err != nil {
			return err
		}
		n = max(n, int(s.CachedInfo().State.Msgs)) // an attempt that has timed out may have purged them
		return s.Purge(ctx)
	})
	return n, err
}

func (c *natsClient) AvoidLeader(context.Context) (func() error, error) {
	if len(c.nodes) == 1 {
		return nil, errors.ErrUnsupported
	}
	leader := c.queues[0].publisher
	other := (leader + 1) % len(c.nodes)
	c.queues[0] = natsQueue{other, other}
	return c.nodes[leader].Crash, nil
}

func (c *natsClient) Close() error {
	for _, node := range c.nodes {
		for _, js := range []jetstream.JetStream{node.publisher, node.consumer} {
			if js != nil {
				js.Conn().Close()
			}
		}
	}
	return nil
}
