package meter

// Goal: sampling does not bias a stopwatch.
// Method: events with known durations are compared with its histogram.

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

func TestStopwatch(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for name, took := range map[string]func(i uint64) time.Duration{
		"at random":     func(uint64) time.Duration { return time.Duration(random.ExpFloat64() * 1e6) },
		"every second":  func(i uint64) time.Duration { return time.Duration(1+i%2*100) * time.Microsecond },
		"in each batch": func(i uint64) time.Duration { return time.Duration(1+i%64) * 10 * time.Microsecond },
	} {
		var s Stopwatch
		number, now := uint64(0), model.Instant(1e18)
		run := func(events int, apart time.Duration) (got, want model.Histogram, timed int) {
			for range events {
				number++
				now += model.Instant(apart)
				d := took(number)
				want.Add(d, 1)
				if weight := s.Weight(number, now-model.Instant(d)); weight != 0 {
					s.Add(now-model.Instant(d), now, now-model.Instant(d), weight)
					timed++
				}
			}
			return s.Take(), want, timed
		}
		const many = 1_000_000
		got, want, timed := run(many, time.Microsecond)
		require.Less(t, timed, many/30, name)
		count := 0.0
		for _, n := range got.Counts {
			count += float64(n)
		}
		require.InEpsilon(t, many, count, 0.002, name)
		require.InEpsilon(t, want.Sum, got.Sum, 0.02, name)
		for i, n := range want.Counts {
			require.InDelta(t, n, got.Counts[i], many/100, name)
		}
		now += 2 * exactPeriod
		got, want, _ = run(20_000, 101*time.Microsecond) // just below the rate up to which all are timed
		require.True(t, slices.Equal(want.Counts[:], got.Counts[:]), name)
	}
}
