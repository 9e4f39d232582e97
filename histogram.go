package bourse

import (
	"iter"
	"math"
	"time"

	"github.com/boursemq/bourse/internal/machine"
)

// Histogram counts durations in buckets with fixed bounds, from 10 µs to 24 hours. It is a value: the zero value is
// empty, and a copy does not change.
type Histogram struct{ h machine.Histogram }

// Count returns how many durations there are.
func (h Histogram) Count() (n uint64) {
	for _, in := range h.h.Counts {
		n += in
	}
	return n
}

// Seconds returns the sum of all durations. It can be more than a time.Duration holds.
func (h Histogram) Seconds() float64 { return h.h.Sum / float64(time.Second) }

// Mean returns the average duration, or 0 if there is none.
func (h Histogram) Mean() time.Duration { return time.Duration(h.h.Sum / float64(max(h.Count(), 1))) }

// Buckets iterates over the bounds, from the lowest, each with the number of durations that are at most as long. Count
// also has those above the last bound.
func (h Histogram) Buckets() iter.Seq2[time.Duration, uint64] {
	return func(yield func(time.Duration, uint64) bool) {
		n := uint64(0)
		for i, bound := range machine.Bounds {
			if n += h.h.Counts[i]; !yield(bound, n) {
				return
			}
		}
	}
}

// Quantile estimates the duration that a share q of all does not exceed: 0.5 is the median. It interpolates within a
// bucket, as Prometheus does, and is at most the last bound. A q outside of 0 to 1 is changed to the nearest limit. The
// result is 0 if there is no duration, or if q is NaN.
func (h Histogram) Quantile(q float64) time.Duration {
	count := h.Count()
	if count == 0 || math.IsNaN(q) {
		return 0
	}
	rank := min(max(q, 0), 1) * float64(count)
	from, below := time.Duration(0), uint64(0)
	for bound, n := range h.Buckets() {
		if n > 0 && float64(n) >= rank {
			return from + time.Duration(float64(bound-from)*(rank-float64(below))/float64(n-below))
		}
		from, below = bound, n
	}
	return from
}

// Since returns the durations that were added after earlier, which is an earlier value of the same histogram.
func (h Histogram) Since(earlier Histogram) Histogram {
	for i, n := range earlier.h.Counts {
		h.h.Counts[i] -= min(n, h.h.Counts[i])
	}
	h.h.Sum = max(0, h.h.Sum-earlier.h.Sum)
	return h
}
