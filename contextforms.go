package bourse

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// This file has the forms with a context of the methods that take none, but can wait for a server or for other nodes. Each has the name of
// its method with the suffix Context, as in database/sql. The form of Broker.Close is Shutdown.
//
// A method without a context reports what this node knows. Its form with a context asks the cluster through askTopology, before it says
// what is declared or that something does not exist.

// StatsContext is Stats with a context. A client of package remote waits for its server until ctx ends, and then fails instead of returning
// an empty result. A node of a cluster needs no quorum for it; see Stats.Stale. Errors: ErrClosed, remote.ErrDenied, or one that matches
// ctx.Err().
func (b *Broker) StatsContext(ctx context.Context) (Stats, error) {
	var s backend.Stats
	err := b.canQuery(ctx)
	if err == nil {
		s, err = b.backend.Stats(ctx)
	}
	if err != nil {
		return Stats{}, errorf("statistics: %w", err)
	}
	return b.statsOf(&s), nil
}

// QueueStatsContext is QueueStats with a context. A node of a cluster answers without a quorum if it knows the queue; see QueueStats.Stale.
// Otherwise it waits as DeclarationsContext does. Errors: ErrNotFound, and those of DeclarationsContext.
func (b *Broker) QueueStatsContext(ctx context.Context, queue string) (QueueStats, error) {
	var q backend.QueueStats
	err := b.canQuery(ctx)
	if err == nil {
		err = b.confirmed(ctx, func() (doubtful bool, err error) {
			q, err = b.backend.QueueStats(ctx, queue)
			return errors.Is(err, ErrNotFound), err
		})
	}
	if err != nil {
		return QueueStats{}, errorf("statistics of %.255q: %w", queue, err)
	}
	return queueStatsOf(&q), nil
}

// ConsumersContext is Consumers with a context. It waits as DeclarationsContext does. Errors: ErrNoQuorum if no node that stores the queue
// answers, and those of DeclarationsContext.
func (b *Broker) ConsumersContext(ctx context.Context, queue string) ([]ConsumerStats, error) {
	var all []model.ConsumerStats
	err := b.canQuery(ctx)
	if err == nil {
		all, err = b.backend.Consumers(ctx, queue)
	}
	if err != nil {
		return nil, errorf("consumers of %.255q: %w", queue, err)
	}
	return convertEach(all, consumerStatsOf), nil
}
