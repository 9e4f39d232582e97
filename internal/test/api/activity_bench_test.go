package api_test

// Goal: the histograms add no measurable cost to a message. Method: pairs of rounds on one broker, with the histograms on and off. The case
// "noise" has them on in both rounds.

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

func BenchmarkHistograms(b *testing.B) {
	const messages, turns = 16_000, 16
	pass := func(b *testing.B, broker *bourse.Broker) { brokertest.Pass(b, broker, "q", messages) }
	// work is for handlers that do nothing. So many goroutines call Publish.
	work := func(publishers int) func(*testing.B, *bourse.Broker) {
		return func(b *testing.B, broker *bourse.Broker) {
			running, stop := context.WithCancel(ctx)
			defer stop()
			var all sync.WaitGroup
			for range publishers {
				all.Go(func() {
					m := bourse.Message{RoutingKey: "q", Body: make([]byte, 100)}
					for range messages / publishers {
						if err := broker.Publish(ctx, m); err != nil {
							b.Error(err)
							stop()
						}
					}
				})
			}
			var done atomic.Int64
			require.NoError(b, broker.Work(running, "q", func(context.Context, *bourse.Delivery) error {
				if done.Add(1) == messages {
					stop()
				}
				return nil
			}, bourse.WorkOptions{Concurrency: 2, Prefetch: 4096}))
			all.Wait()
		}
	}
	for _, c := range []struct {
		name      string
		transient bool
		round     func(*testing.B, *bourse.Broker)
	}{
		{"noise", false, pass}, {"PublishAsync,Next", false, pass}, {"Publish,Work", false, work(1000)},
		{"transient,PublishAsync,Next", true, pass}, {"transient,Publish,Work", true, work(1)},
	} {
		b.Run(c.name, func(b *testing.B) {
			broker := open(b, bourse.Options{Dir: b.TempDir()}, bourse.Queue{Name: "q", Transient: c.transient})
			brokertest.Pairs(b, messages, turns, func(with bool) {
				setUntimed(broker, "q", !with && c.name != "noise")
				c.round(b, broker)
			})
		})
	}
}
