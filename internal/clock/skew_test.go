package clock

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

// Goal: the skew follows the cluster time in both directions, but not the latency of ticks. Method: a tick and a round trip each second.
func TestSkewTellsLatencyFromAnotherTime(t *testing.T) {
	const ms = model.Instant(time.Millisecond)
	source := NewManual(time.Unix(1e9, 0))
	k := New(source, nil)
	follow := func(skew, latency model.Instant) model.Instant {
		for range 30 {
			source.Advance(time.Second)
			k.Follow(k.Own()+skew-latency, true)
			k.NoteRoundTrip(latency * 4 / 3)
		}
		return k.Skew()
	}
	require.Equal(t, -7000*ms, follow(-7000*ms, 0))
	require.Equal(t, -7000*ms, follow(-7000*ms, 900*ms), "ticks are late")

	k.NoteRoundTrip(460 * ms)
	k.NoteRoundTrip(460 * ms)
	k.Follow(k.Own()-7900*ms, true)
	require.Equal(t, -7000*ms, k.Skew(), "the ticks have waited for two slow fsyncs, and the round trips for one")

	k.NoteRoundTrip(0)
	k.Follow(k.Own()-7900*ms, true)
	require.Equal(t, -7000*ms, k.Skew(), "a quick round trip comes before the next tick")

	require.Equal(t, -8700*ms, follow(-9000*ms, 900*ms), "the cluster time went back by more than latency explains")
	require.Equal(t, -9000*ms, follow(-9000*ms, 0))
	require.Equal(t, 500*ms, follow(500*ms, 0))
}

// Goal: a timer is due at its instant, although a Manual clock moves while it is set. Method: another goroutine keeps moving the clock.
func TestATimerKeepsItsInstantWhileTheClockMoves(t *testing.T) {
	const rounds = 20_000
	source := NewManual(time.Unix(1e9, 0))
	k := New(source, nil)
	k.SetSkew(model.Instant(time.Minute))
	at := k.Now() + model.Instant(time.Hour)
	var done atomic.Bool
	var mover sync.WaitGroup
	mover.Go(func() {
		for !done.Load() {
			source.Skip(time.Nanosecond)
		}
	})
	for range rounds {
		k.AtInstant(at, func() {})
	}
	done.Store(true)
	mover.Wait()

	waits := source.Timers()
	require.Len(t, waits, rounds)
	require.Equal(t, time.Duration(at-k.Now()), slices.Min(waits))
	require.Equal(t, time.Duration(at-k.Now()), slices.Max(waits))
}
