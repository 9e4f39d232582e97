package boursetest_test

// Goal: each recipe of docs/reference/queues.md does what its text says. Method: its lines stand in a test as they are printed,
// here or in recipes_test.go.

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"maps"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/boursetest"
	"github.com/boursemq/bourse/internal/test/inspect"
)

func TestEachRoutingRecipeHasATest(t *testing.T) {
	read := func(name string) string {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		return strings.ReplaceAll(string(text), "\r\n", "\n")
	}
	recipes, missing := untested(read("../docs/reference/queues.md"), read("routing_test.go")+read("recipes_test.go"))
	require.Positive(t, recipes)
	require.Empty(t, missing)
}

// publishEvent publishes a message whose body is its routing key.
func publishEvent(t *testing.T, b *boursetest.Broker, exchange, key string) {
	t.Helper()
	require.NoError(t, b.Publish(ctx, bourse.Message{Exchange: exchange, RoutingKey: key, Body: []byte(key)}))
}

func TestRoutingRecipePublishSubscribe(t *testing.T) {
	b, handle, body := recipeBroker{boursetest.New(t)}, acks, []byte("paid")
	recipe(t, func() (err error) {
		err = b.Declare(ctx,
			bourse.Exchange{Name: "events", Kind: bourse.Topic},
			bourse.JobQueue("billing"),
			bourse.Binding{Exchange: "events", Queue: "billing", Key: "order.*.paid"},
			bourse.JobQueue("search"),
			bourse.Binding{Exchange: "events", Queue: "search", Key: "order.#"},
		)
		require.NoError(t, err)
		err = b.Publish(ctx, bourse.Message{Exchange: "events", RoutingKey: "order.eu.paid", Body: body})
		require.NoError(t, err)
		err = b.Work(ctx, "billing", handle, bourse.WorkOptions{Concurrency: 8})
		return err
	})
	publishEvent(t, b.Broker, "events", "order.paid")
	require.Equal(t, []string{"paid billing 0s"}, formatRuns(b.RunAll()))
	b.RequirePublished("search", "paid", "order.paid")
}

func TestRoutingTopicPatterns(t *testing.T) {
	for pattern, want := range map[string][]string{
		"order.*":      {"order.paid"},
		"order.*.paid": {"order.eu.paid"},
		"order.#":      {"order", "order.paid", "order.eu.paid"},
		"#.paid":       {"order.paid", "order.eu.paid"},
	} {
		b := boursetest.New(t,
			bourse.Exchange{Name: "events", Kind: bourse.Topic},
			bourse.Queue{Name: "q"},
			bourse.Binding{Exchange: "events", Queue: "q", Key: pattern})
		for _, key := range []string{"order", "order.paid", "order.eu.paid"} {
			publishEvent(t, b, "events", key)
		}
		b.RequirePublished("q", want...)
	}
}

func TestRoutingRecipeAlternateExchange(t *testing.T) {
	b := boursetest.New(t)
	recipe(t, func() (err error) {
		err = b.Declare(ctx,
			bourse.Exchange{Name: "orders", Kind: bourse.Topic, Alternate: "unrouted"},
			bourse.Exchange{Name: "unrouted", Kind: bourse.Fanout},
			bourse.Queue{Name: "unrouted"},
			bourse.Binding{Exchange: "unrouted", Queue: "unrouted"},
		)
		return err
	})
	publishEvent(t, b, "orders", "typo")
	b.RequirePublished("unrouted", "typo")
}

// broadcastQueues returns the queues of the instances.
func broadcastQueues(b *boursetest.Broker) (names []string) {
	for _, q := range inspect.Stats(inspect.OrPanic, b.Broker).Queues {
		if strings.HasPrefix(q.Name, "broadcast.") {
			names = append(names, q.Name)
		}
	}
	return names
}

// Two goroutines stand for two instances. Deleting a queue stands for the end of a session, which deletes it too.
func TestRoutingRecipeBroadcast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, body := boursetest.New(t), []byte("users/17")
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		recipe(t, func() (err error) {
			err = b.Declare(ctx, bourse.Exchange{Name: "broadcast", Kind: bourse.Fanout})
			return err
		})

		var received [2]atomic.Int32
		var cleared atomic.Int32
		clearCache := func() { cleared.Add(1) }
		for i := range received {
			handle := func(context.Context, *bourse.Delivery) error {
				received[i].Add(1)
				return nil
			}
			go func() { // ends with ctx; the bubble waits for it
				var err error
				for ctx.Err() == nil {
					queue := bourse.Queue{
						Name:      "broadcast." + rand.Text(),
						Transient: true, Exclusive: true, AutoDelete: true, // it ends with this instance
						MaxMessages: 10_000, Overflow: bourse.DropHead, // a stuck instance does not hold up publishers
						MaxRetries: bourse.NoRetry, DeadLetter: bourse.DeadLetter{Discard: true},
					}
					err = b.Declare(ctx, queue, bourse.Binding{Exchange: "broadcast", Queue: queue.Name})
					if err == nil {
						clearCache() // the instance has missed what was published before
						err = b.Work(ctx, queue.Name, handle, bourse.WorkOptions{})
					}
					if err == nil || errors.Is(err, bourse.ErrClosed) {
						break // the program is shutting down
					}
					slog.Warn("broadcast interrupted", "err", err)
					time.Sleep(time.Second)
				}
			}()
		}
		broadcast := func() []int32 {
			synctest.Wait()
			recipe(t, func() (err error) {
				err = b.Publish(ctx, bourse.Message{Exchange: "broadcast", Body: body, Transient: true})
				return err
			})
			synctest.Wait()
			return []int32{received[0].Swap(0), received[1].Swap(0)}
		}

		require.Equal(t, []int32{1, 1}, broadcast())
		require.NoError(t, b.Delete(ctx, bourse.Queue{Name: broadcastQueues(b)[0]}))
		require.ElementsMatch(t, []int32{0, 1}, broadcast(), "an instance without a queue misses the message")
		time.Sleep(time.Second)
		require.Equal(t, []int32{1, 1}, broadcast())
		require.EqualValues(t, 3, cleared.Load())

		stop()
		synctest.Wait()
		require.Empty(t, broadcastQueues(b))
	})
}

func TestRoutingRecipeBroadcastWithoutGaps(t *testing.T) {
	b, handle := recipeBroker{boursetest.New(t, bourse.Exchange{Name: "broadcast", Kind: bourse.Fanout})}, acks
	startInstance := func() error {
		host, err := os.Hostname()
		if err != nil {
			return err
		}
		queue := bourse.JobQueue("broadcast." + host)
		queue.Expires = 24 * time.Hour
		if err := b.Declare(ctx, queue, bourse.Binding{Exchange: "broadcast", Queue: queue.Name}); err != nil {
			return err
		}
		err = b.Work(ctx, queue.Name, handle, bourse.WorkOptions{})
		return err
	}
	recipe(t, startInstance)
	publishEvent(t, b.Broker, "broadcast", "while it is down")
	b.Clock.Advance(23 * time.Hour)
	recipe(t, startInstance)
	require.Len(t, b.RunAll(), 1)

	b.Clock.Advance(25 * time.Hour)
	require.Empty(t, broadcastQueues(b.Broker))
}

func TestRoutingRecipeHistory(t *testing.T) {
	b := boursetest.New(t, bourse.Exchange{Name: "events", Kind: bourse.Topic})
	recipe(t, func() (err error) {
		err = b.Declare(ctx,
			bourse.Queue{Name: "history", TTL: 7 * 24 * time.Hour, MaxBytes: 10 << 30, Overflow: bourse.DropHead},
			bourse.Binding{Exchange: "events", Queue: "history", Key: "#"},
		)
		return err
	})
	for _, key := range []string{"expired", "past"} {
		publishEvent(t, b, "events", key)
		b.Clock.Advance(4 * 24 * time.Hour)
	}
	require.NoError(t, b.Declare(ctx,
		bourse.Queue{Name: "audit", Dedup: bourse.Dedup{Window: time.Hour}},
		bourse.Binding{Exchange: "events", Queue: "audit", Key: "#"}))
	publishEvent(t, b, "events", "live")

	for range 2 { // the copy can be repeated
		recipe(t, func() error {
			for m, err := range b.Browse(ctx, "history", bourse.BrowseOptions{}) {
				if err != nil {
					return err
				}
				event := m.Message
				event.Headers = map[string]any{"routing-key": m.RoutingKey} // Enqueue replaces the routing key
				maps.Copy(event.Headers, m.Headers)
				if _, err := b.Enqueue(ctx, "audit", event); err != nil {
					return err
				}
			}
			return nil
		})
	}
	b.RequirePublished("audit", "live", "past")
	require.Equal(t, "past", b.Published("audit")[1].Headers["routing-key"])

	var seq uint64
	readNew := func() (bodies []string) {
		for m, err := range b.Browse(ctx, "history", bourse.BrowseOptions{Since: bourse.Mark{Seq: seq}}) {
			require.NoError(t, err)
			bodies = append(bodies, string(m.Body))
			seq = m.Seq
		}
		return bodies
	}
	require.Equal(t, []string{"past", "live"}, readNew())
	publishEvent(t, b, "events", "new")
	require.Equal(t, []string{"new"}, readNew())
}
