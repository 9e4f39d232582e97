package model

import (
	"math/bits"
	"time"
)

// Bounds are the upper bounds of the buckets of a Histogram. Each is at least twice the one before, which Histogram.Add relies on.
var Bounds = [...]time.Duration{
	10 * time.Microsecond, 25 * time.Microsecond, 50 * time.Microsecond, 100 * time.Microsecond, 250 * time.Microsecond,
	500 * time.Microsecond, time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond, 10 * time.Millisecond,
	25 * time.Millisecond, 50 * time.Millisecond, 100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2500 * time.Millisecond, 5 * time.Second, 10 * time.Second, 30 * time.Second,
	time.Minute, 5 * time.Minute, 15 * time.Minute, time.Hour, 6 * time.Hour, 24 * time.Hour,
}

// buckets lets Histogram.Add find a bucket without a search. For each bit length of a duration, it has the first bucket that such a
// duration can fall into, and that bucket's bound. A duration above the bound belongs to the next bucket.
var buckets = func() (all [64]struct {
	first int
	bound time.Duration
}) {
	first := 0
	for n := range all {
		for first < len(Bounds) && Bounds[first] < time.Duration(uint64(1)<<n>>1) {
			first++
		}
		all[n].first = first
		all[n].bound = 1<<63 - 1
		if first < len(Bounds) {
			all[n].bound = Bounds[first]
		}
	}
	return all
}()

// Histogram counts durations in buckets with the upper limits Bounds. The last bucket counts the durations above all bounds.
type Histogram struct {
	Counts [len(Bounds) + 1]uint64
	Sum    float64 // in nanoseconds; an integer would overflow within seconds when a backlog drains
}

// Add counts d the given number of times. A negative d, which clock skew between nodes can cause, counts as 0.
func (h *Histogram) Add(d time.Duration, times uint32) {
	d = max(d, 0)
	b := &buckets[bits.Len64(uint64(d))]
	i := b.first
	if d > b.bound {
		i++
	}
	h.Counts[i] += uint64(times)
	h.Sum += float64(d) * float64(times)
}

// Merge adds the counts of other to h.
func (h *Histogram) Merge(other *Histogram) {
	for i, n := range other.Counts {
		h.Counts[i] += n
	}
	h.Sum += other.Sum
}

// Flow has the counters of an Activity; see Counters for their meaning. It has nothing to do with flows of jobs, but as an embedded field
// its name is part of the protocol.
type Flow struct {
	Enqueued, Delivered, Acked, Failed, Released, TimedOut, Rejected, Duplicates, Discarded uint64
	Deaths                                                                                  [LastDeathReason + 1]uint64 // by DeathReason
}

// AddChange adds the difference between two readings, is and the earlier was.
func (f *Flow) AddChange(is, was *Flow) {
	f.Enqueued += is.Enqueued - was.Enqueued
	f.Delivered += is.Delivered - was.Delivered
	f.Acked += is.Acked - was.Acked
	f.Failed += is.Failed - was.Failed
	f.Released += is.Released - was.Released
	f.TimedOut += is.TimedOut - was.TimedOut
	f.Rejected += is.Rejected - was.Rejected
	f.Duplicates += is.Duplicates - was.Duplicates
	f.Discarded += is.Discarded - was.Discarded
	for i := range f.Deaths {
		f.Deaths[i] += is.Deaths[i] - was.Deaths[i]
	}
}

// Activity is what has happened in one queue, or in several, over some time.
type Activity struct {
	Flow
	Waited Histogram // from when a message became ready to its first delivery
}

// Merge adds the counts of other to a.
func (a *Activity) Merge(other *Activity) {
	a.AddChange(&other.Flow, &Flow{})
	a.Waited.Merge(&other.Waited)
}
