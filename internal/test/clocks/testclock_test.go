package clocks

// Goal: timers run in their order and once, also when several goroutines move a clock. Method: the public API.

import (
	"math"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

var newYear = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func TestClockAlone(t *testing.T) {
	clock := bourse.NewTestClock(newYear)
	var order []time.Duration
	note := func() { order = append(order, clock.Elapsed()) }
	clock.AfterFunc(math.MaxInt64, func() { t.Error("it is not due yet") })
	clock.AfterFunc(3*time.Second, note)
	clock.AfterFunc(time.Second, func() {
		note()
		clock.AfterFunc(time.Second, note)
		clock.AfterFunc(-1, func() {})
	})
	stop := clock.AfterFunc(time.Second, func() { t.Error("it was stopped") })
	require.True(t, stop())
	require.False(t, stop())
	clock.Advance(999 * time.Millisecond)
	require.Empty(t, order)
	clock.Advance(time.Hour)
	require.Equal(t, []time.Duration{time.Second, 2 * time.Second, 3 * time.Second}, order)
	require.Equal(t, newYear.Add(time.Hour+999*time.Millisecond), clock.Now())
	clock.Advance(-time.Hour)
	require.Equal(t, time.Hour+999*time.Millisecond, clock.Elapsed())
	clock.Set(newYear)
	require.Equal(t, newYear, clock.Now())
	require.Equal(t, time.Hour+999*time.Millisecond, clock.Elapsed())
	for _, wrong := range []time.Time{{}, time.Unix(-1, 0), time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)} {
		require.Panics(t, func() { bourse.NewTestClock(wrong) })
		require.Panics(t, func() { clock.Set(wrong) })
	}
	require.Equal(t, newYear, clock.Now())
}

// Several goroutines may move the clock of several brokers, one of which is closed meanwhile.
func TestClockShared(t *testing.T) {
	clock := bourse.NewTestClock(newYear)
	a := brokertest.Open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"})
	b := brokertest.Open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"})
	for _, broker := range []*bourse.Broker{a, b} {
		require.NoError(t, broker.Publish(t.Context(), bourse.Message{RoutingKey: "q", Delay: 10 * time.Second}))
	}
	var movers sync.WaitGroup
	for range 10 {
		movers.Go(func() { clock.Advance(time.Second) })
	}
	require.NoError(t, b.Close())
	movers.Wait()
	require.Equal(t, newYear.Add(10*time.Second), clock.Now())
	require.Equal(t, 1, brokertest.Stats(t, a, "q").Ready)
}

// With timers of the system this crashes the race detector of Go 1.26.
func TestClockRunsWhatIsDueInABubble(t *testing.T) {
	brokertest.Bubble(t, bourse.Options{}, nil, func(t *testing.T, b *bourse.Broker) {
		var callers sync.WaitGroup
		for range 4 {
			callers.Go(func() {
				for i := range 5000 {
					ran := make(chan struct{})
					stop := b.Clock().AfterFunc(-time.Duration(i%2), func() { close(ran) })
					<-ran
					if stop() {
						t.Error("stop claims to have prevented a function that has run")
					}
				}
			})
		}
		callers.Wait()
	})
}
