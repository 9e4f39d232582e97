package bourse

import (
	"iter"
	"math"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// Histogram counts durations in fixed buckets from 10 µs to 24 hours. It is an immutable value, and the zero value is empty.
type Histogram struct{ h model.Histogram }

// Count returns the number of durations.
func (h Histogram) Count() (n uint64) {
	for _, in := range h.h.Counts {
		n += in
	}
	return n
}

// Seconds returns the sum of all durations, which could overflow a time.Duration.
func (h Histogram) Seconds() float64 { return h.h.Sum / float64(time.Second) }

// Mean returns the average duration, or 0 if h is empty.
func (h Histogram) Mean() time.Duration { return time.Duration(h.h.Sum / float64(max(h.Count(), 1))) }

// Buckets yields each upper bound, in ascending order, with its cumulative count. Durations above the last bound are only in Count.
func (h Histogram) Buckets() iter.Seq2[time.Duration, uint64] {
	return func(yield func(time.Duration, uint64) bool) {
		n := uint64(0)
		for i, bound := range model.Bounds {
			n += h.h.Counts[i]
			if !yield(bound, n) {
				return
			}
		}
	}
}

// Quantile estimates the q-quantile, for example the median for 0.5. Like Prometheus, it interpolates within a bucket and returns at most
// the last bound. q is clamped to the range 0 to 1. The result is 0 if h is empty or q is NaN.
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
		from = bound
		below = n
	}
	return from
}

// Since returns the difference between h and an earlier value of the same histogram.
func (h Histogram) Since(earlier Histogram) Histogram {
	for i, n := range earlier.h.Counts {
		h.h.Counts[i] -= min(n, h.h.Counts[i])
	}
	h.h.Sum = max(0, h.h.Sum-earlier.h.Sum)
	return h
}
