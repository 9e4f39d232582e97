package brokertest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// Bubble runs f in a synctest bubble, with a broker in memory.
func Bubble(t *testing.T, opts bourse.Options, ds []bourse.Declaration, f func(t *testing.T, b *bourse.Broker)) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, Defaults(opts))
		require.NoError(t, err)
		defer func() { require.NoError(t, b.Shutdown(ctx)) }()
		require.NoError(t, b.Declare(ctx, ds...))
		f(t, b)
	})
}

// Elapse lets time pass in a bubble. It sets no timer that is due at once: those crash the race detector, see Keeper.AfterFunc.
func Elapse(d time.Duration) {
	_ = Takes(context.Background(), d)
	synctest.Wait()
}

// Takes waits for d, or for the end of ctx.
func Takes(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return nil
	}
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// StallLog makes all later commands of b wait for an fsync, which the caller has made hang. A publish would not do, since the log applies
// it, and what follows it, without waiting. StallLog must be called in a bubble.
func StallLog(b *bourse.Broker) {
	go func() { _ = b.Declare(ctx, bourse.Exchange{Name: "stall", Kind: bourse.Fanout}) }() // ends with the fsync
	synctest.Wait()
}

// QueuesLike returns a copy of q for each name.
func QueuesLike(q bourse.Queue, names ...string) (ds []bourse.Declaration) {
	for _, q.Name = range names {
		ds = append(ds, q)
	}
	return ds
}

// Backlog publishes n copies of m to each of the queues.
func Backlog(t *testing.T, b *bourse.Broker, n int, m bourse.Message, queues ...string) {
	var ms []bourse.Message
	for _, m.RoutingKey = range queues {
		for range n {
			ms = append(ms, m)
		}
	}
	require.NoError(t, b.PublishBatch(ctx, ms))
}

// StartQueues starts a WorkQueues, which runs until the broker is closed.
func StartQueues(t *testing.T, b *bourse.Broker, weights map[string]int, h bourse.Handler, opts bourse.WorkOptions) {
	_, err := b.StartWorkQueues(ctx, weights, h, opts)
	require.NoError(t, err)
}
