package messagetest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Declare declares a queue with a history and a dead-letter queue, and an exchange of the same name. It returns the samples for that.
func Declare(ctx context.Context, t *testing.T, b *bourse.Broker, queue string) []bourse.Message {
	deadLetters := deadLettersOf(queue)
	require.NoError(t, b.Declare(ctx,
		bourse.Queue{Name: deadLetters},
		bourse.Queue{Name: queue, DeadLetter: bourse.DeadLetter{RoutingKey: deadLetters}, History: bourse.History{Window: time.Hour}},
		bourse.Exchange{Name: queue, Kind: bourse.Fanout},
		bourse.Binding{Exchange: queue, Queue: queue},
	))
	return Samples(t, queue)
}

func deadLettersOf(queue string) string { return queue + ".dead" }

func withoutTransient(samples []bourse.Message) []bourse.Message {
	return slices.DeleteFunc(samples, func(m bourse.Message) bool { return m.Transient })
}

// Browse waits until a queue has n ready messages, and returns them.
func Browse(ctx context.Context, t *testing.T, b *bourse.Broker, queue string, n int) (ready []bourse.Message) {
	t.Helper()
	testenv.Until(t, func() bool {
		ready = nil
		for m, err := range b.Browse(ctx, queue, bourse.BrowseOptions{States: []bourse.State{bourse.StateReady}}) {
			require.NoError(t, err)
			ready = append(ready, m.Message)
		}
		return len(ready) >= n
	}, "the messages in "+queue)
	return ready
}

// settle gets n messages from a queue, calls end for each, and returns them.
func settle(ctx context.Context, t *testing.T, b *bourse.Broker, queue string, n int, end func(*bourse.Delivery) error) []bourse.Message {
	var all []bourse.Message
	s, err := b.Subscribe(ctx, queue, bourse.SubscribeOptions{})
	require.NoError(t, err)
	for range n {
		d, err := s.Next(ctx)
		require.NoError(t, err)
		all = append(all, d.Message)
		require.NoError(t, end(d))
	}
	require.NoError(t, s.Close())
	return all
}

// Travel sends the samples through each call that publishes, and follows them to a dead-letter queue, back, and into the history. next
// returns the broker for the next call. Its queues and exchanges begin with name.
func Travel(ctx context.Context, t *testing.T, name string, next func() *bourse.Broker) {
	samples := Declare(ctx, t, next(), name)
	n := len(samples)
	ack := func(d *bourse.Delivery) error { return d.AckSync(ctx) }

	for _, m := range samples {
		require.NoError(t, next().Publish(ctx, m))
	}
	Compare(t, "Publish or Browse", samples, Browse(ctx, t, next(), name, n), Stored, Durable)
	rejected := settle(ctx, t, next(), name, n, func(d *bourse.Delivery) error { return d.Reject("no") })
	Compare(t, "a delivery", samples, rejected, Stored, Durable, delivered)
	replaying := next() // another node might not have all the dead letters yet
	Compare(t, "dead-lettering", samples, Browse(ctx, t, replaying, deadLettersOf(name), n), Stored, Durable, replayed, redirected)
	_, err := replaying.Replay(ctx, deadLettersOf(name), bourse.ReplayOptions{})
	require.NoError(t, err)
	Compare(t, "Replay", samples, settle(ctx, t, next(), name, n, ack), Stored, Durable, replayed, delivered)

	name += ".batch"
	samples = Declare(ctx, t, next(), name)
	require.NoError(t, next().PublishBatch(ctx, samples))
	Compare(t, "PublishBatch", samples, Browse(ctx, t, next(), name, n), Stored, Durable)
	settle(ctx, t, next(), name, n, ack)
	samples = withoutTransient(samples) // they leave no record
	var finished []bourse.Message
	for _, m := range samples {
		job, err := next().Job(ctx, name, m.ID)
		require.NoError(t, err)
		finished = append(finished, job.Message)
	}
	Compare(t, "the history", samples, finished, Stored, Durable)

	name += ".atomic"
	samples = Declare(ctx, t, next(), name)
	require.NoError(t, next().PublishAtomic(ctx, samples))
	Compare(t, "PublishAtomic", samples, Browse(ctx, t, next(), name, n), Stored, Durable)
}
