package client

import (
	"context"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// briefQueryTimeout is how long a method that has neither a context nor an error result, such as Stats, waits for a server.
const briefQueryTimeout = 5 * time.Second

// Briefly implements backend.Querier. The timeout counts from the loss of the connection, so that a web page that makes several such
// calls waits only once.
func (c *Client) Briefly(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline := time.Now()
	c.mu.Lock()
	if c.connErr != nil {
		deadline = c.since
	}
	c.mu.Unlock()
	return context.WithDeadline(ctx, deadline.Add(briefQueryTimeout))
}

func (c *Client) Stats(ctx context.Context) (backend.Stats, error) {
	stats, err := query(ctx, c, protocol.Stats, protocol.None{})
	stats.Clients = append(stats.Clients, c.servers.Clients()...)
	return stats, err
}

func (c *Client) QueueStats(ctx context.Context, queue string) (backend.QueueStats, error) {
	stats, err := query(ctx, c, protocol.QueueStats, protocol.Queue{Queue: queue})
	if err != nil {
		return backend.QueueStats{}, err
	} else if stats == nil {
		return backend.QueueStats{}, engine.ErrNotFound
	}
	return *stats, nil
}

func (c *Client) CurrentStats(ctx context.Context, queue string) (backend.QueueStats, error) {
	return query(ctx, c, protocol.CurrentStats, protocol.Queue{Queue: queue})
}

func (c *Client) Activity(ctx context.Context, queues []string) (backend.Activity, error) {
	return query(ctx, c, protocol.Activity, protocol.Queues{Queues: queues})
}

func (c *Client) Consumers(ctx context.Context, queue string) ([]model.ConsumerStats, error) {
	return query(ctx, c, protocol.Consumers, protocol.Queue{Queue: queue})
}
