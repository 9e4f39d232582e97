package api_test

// Goal: what a Delayed exchange holds survives restarts, backups and the exchange itself, and its queue goes when it has no more use.
// Method: a broker on a disk in memory, in a bubble. internal/test/jobtest has the cases that every backend must pass.

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/storage"
)

func publishDelayed(t *testing.T, b *bourse.Broker, exchange string, delay time.Duration) {
	m := bourse.Message{Exchange: exchange, Headers: map[string]any{bourse.DelayHeader: delay.Milliseconds()}, Body: []byte(delay.String())}
	require.NoError(t, b.Publish(t.Context(), m))
}

func TestDelayedMessagesSurviveRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := bourse.Exchange{Name: strings.Repeat("é", 127), Delayed: true, Transient: true}
		ds := []bourse.Declaration{x, bourse.Queue{Name: "q"}, bourse.Binding{Exchange: x.Name, Queue: "q"}}
		fs := new(storage.MemFS)
		b := brokertest.Open(t, bourse.Options{Engine: brokertest.OnFS(t, fs)}, ds...)
		for _, delay := range []time.Duration{3 * time.Hour, time.Hour, 2 * time.Hour} {
			publishDelayed(t, b, x.Name, delay)
		}
		fs = brokertest.Crashed(fs)
		require.NoError(t, b.Close())
		b = brokertest.Open(t, bourse.Options{Engine: brokertest.OnFS(t, fs)})
		require.NoError(t, b.Compact(t.Context()))
		require.NoError(t, b.Close())
		b = brokertest.Open(t, bourse.Options{Engine: brokertest.OnFS(t, fs)})

		brokertest.Elapse(90 * time.Minute) // The exchange has not been declared again.
		require.NoError(t, b.Declare(t.Context(), ds...))
		require.Len(t, inspect.Declarations(t, b), len(ds))
		replayed, err := b.Replay(t.Context(), bourse.ParkingQueue, bourse.ReplayOptions{})
		require.NoError(t, err)
		require.Equal(t, 1, replayed.Moved)
		brokertest.Elapse(time.Hour)
		require.Equal(t, []string{"1h0m0s", "2h0m0s"}, brokertest.Drain(t, b, "q"))

		x.Delayed = false
		_, err = b.Reconcile(t.Context(), bourse.ReconcileOptions{}, x)
		require.NoError(t, err)
		publishDelayed(t, b, x.Name, time.Minute)
		brokertest.Elapse(time.Hour)
		require.Equal(t, []string{"1m0s", "3h0m0s"}, brokertest.Drain(t, b, "q"))
		_, exists := inspect.Queue(t, b, bourse.DelayQueueName(x.Name))
		require.False(t, exists)
	})
}

func TestDueMessagesWaitForAFullQueueInOrder(t *testing.T) {
	for name, transient := range map[string]bool{"in the same log": false, "in another log": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := brokertest.Open(t, bourse.Options{Engine: brokertest.OnFS(t, new(storage.MemFS))},
					bourse.Exchange{Name: "x", Delayed: true},
					bourse.Queue{Name: "q", Transient: transient, MaxMessages: 1}, bourse.Binding{Exchange: "x", Queue: "q"})
				want := []string{"first"}
				brokertest.Send(t, b, "q", want...)
				for i := range 100 {
					delay := time.Second + time.Duration(i)*time.Millisecond
					publishDelayed(t, b, "x", delay)
					want = append(want, delay.String())
				}
				brokertest.Elapse(time.Minute)

				var got []string
				for i := 0; i < 100 && len(got) < 30; i++ {
					if brokertest.Stats(t, b, "q").Ready > 0 {
						d, err := b.Get(t.Context(), "q")
						require.NoError(t, err)
						require.NoError(t, d.AckSync(t.Context()))
						got = append(got, string(d.Body))
					}
					brokertest.Elapse(time.Second)
				}
				require.Len(t, got, 30, "room in the queue is used soon")
				require.NoError(t, b.Update(t.Context(), bourse.Queue{Name: "q", Transient: transient}))
				brokertest.Elapse(5 * time.Second)
				require.Equal(t, want, append(got, brokertest.Drain(t, b, "q")...))
			})
		})
	}
}
