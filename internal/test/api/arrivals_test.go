package api_test

// Goal: Arrivals shows each new message once or counts it as missed, even if a consumer has already acked it, and consumes none. Method: a
// broker on disk and one in memory, whose queue is used between two calls.

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func TestArrivals(t *testing.T) {
	for _, dir := range []string{"", t.TempDir()} {
		ctx, clock := context.Background(), bourse.NewTestClock(time.Unix(1e9, 0))
		b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir, InMemory: dir == "", Clock: clock})
		require.NoError(t, err)
		defer b.Close()
		q := bourse.Queue{Name: "q", Priorities: 2, Retry: bourse.Backoff{Min: time.Hour, AtTail: true}}
		require.NoError(t, b.Declare(ctx, q))
		send := func(m bourse.Message) {
			clock.Advance(time.Millisecond)
			m.RoutingKey = "q"
			m.Body = []byte(m.ID)
			require.NoError(t, b.Publish(ctx, m))
		}
		next := ""
		expect := func(limit, missed int, want ...string) {
			t.Helper()
			a, err := b.Arrivals(ctx, "q", next, limit)
			require.NoError(t, err)
			var have []string
			for _, m := range a.Messages {
				have = append(have, string(m.Body))
			}
			require.Equal(t, []any{want, missed}, []any{have, int(a.Missed)})
			next = a.Next
		}
		send(bourse.Message{ID: "old"})
		send(bourse.Message{ID: "last"})
		expect(1, 0, "last")
		expect(9, 0)
		send(bourse.Message{ID: "later", Delay: time.Hour})
		send(bourse.Message{ID: "transient", Transient: true})
		send(bourse.Message{ID: "urgent", Priority: 1})
		expect(9, 0, "later", "transient", "urgent")
		require.NoError(t, b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "q", Body: []byte("x")}}, 5)))
		expect(2, 3, "x", "x")
		purged, err := b.Purge(ctx, "q")
		require.NoError(t, err)
		require.Equal(t, 10, purged, "none was taken")

		s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
		require.NoError(t, err)
		work := func(id string, fails bool) {
			send(bourse.Message{ID: id})
			d, err := s.Next(ctx)
			require.NoError(t, err)
			if fails {
				require.NoError(t, d.Nack())
			} else {
				require.NoError(t, d.AckSync(ctx))
			}
		}
		work("failed", true)
		work("done", false)
		expect(9, 0, "failed", "done")
		clock.Advance(time.Minute)
		work("when nobody follows", false)
		expect(9, 1)

		require.NoError(t, b.Delete(ctx, q))
		_, err = b.Arrivals(ctx, "q", next, 9)
		require.ErrorIs(t, err, bourse.ErrNotFound)
		require.NoError(t, b.Declare(ctx, q))
		send(bourse.Message{ID: "anew"})
		expect(9, 0, "anew")
		_, err = b.Arrivals(ctx, "q", "17", 9)
		require.ErrorIs(t, err, bourse.ErrInvalid)
		_, err = b.Arrivals(ctx, "q", "", bourse.MaxArrivals+1)
		require.ErrorIs(t, err, bourse.ErrInvalid)
	}
}
