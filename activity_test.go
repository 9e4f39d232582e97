package bourse

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

// Goal: a duration lands in its bucket, and quantiles are interpolated within buckets. Method: known durations, including those at the
// bounds of the buckets.

func TestHistogramBuckets(t *testing.T) {
	ds := []time.Duration{math.MinInt64, -1, 0, math.MaxInt64}
	for _, bound := range model.Bounds {
		ds = append(ds, bound-1, bound, bound+1)
	}
	for n := range 63 {
		ds = append(ds, 1<<n-1, 1<<n)
	}
	for _, d := range ds {
		var h Histogram
		h.h.Add(d, 3)
		require.EqualValues(t, 3, h.Count())
		for bound, n := range h.Buckets() {
			require.Equal(t, d <= bound, n == 3, "%v in the bucket up to %v", d, bound)
		}
	}
}

func TestHistogramQuantiles(t *testing.T) {
	var h Histogram
	require.Equal(t, []time.Duration{0, 0}, []time.Duration{h.Quantile(0.5), h.Mean()})
	h.h.Add(7*time.Millisecond, 90)
	earlier := h
	h.h.Add(48*time.Hour, 10)
	for q, want := range map[float64]time.Duration{
		-1: 5 * time.Millisecond, 0.45: 7500 * time.Microsecond, 0.9: 10 * time.Millisecond, 0.99: 24 * time.Hour, 2: 24 * time.Hour,
		math.NaN(): 0,
	} {
		require.Equal(t, want, h.Quantile(q), q)
	}
	require.Equal(t, 48*time.Hour, h.Since(earlier).Mean())
	require.Zero(t, earlier.Since(h))
}
