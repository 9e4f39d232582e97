package diskhealth

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

const (
	// The usual time of an fsync is the mean of the recent ones without the longest stalls. A median would miss a disk that stalls at
	// every third fsync, although most confirms then wait for a stall.
	recentFsyncs  = 32
	ignoredStalls = 2
	enoughFsyncs  = 8

	// timePerByte is the share of an fsync that its data explains, at 50 MB/s. Without that allowance a node under load would look slower
	// than an idle one with the same disk.
	timePerByte = 20 * time.Nanosecond
)

// fsyncTimes records how long fsyncs take.
type fsyncTimes struct {
	all      model.Histogram
	recent   [recentFsyncs]time.Duration // a ring, without the time that the data explains
	count    int
	unsynced int64 // bytes written since the last fsync began
}

func (f *fsyncTimes) add(took time.Duration, bytes int64) {
	f.all.Add(took, 1)
	f.recent[f.count%recentFsyncs] = max(took-time.Duration(bytes)*timePerByte, 0)
	f.count++
}

// usual returns the usual time of an fsync, which is positive, or 0 if there were too few.
func (f *fsyncTimes) usual() time.Duration {
	if f.count < enoughFsyncs {
		return 0
	}
	recent := f.recent
	known := recent[:min(f.count, recentFsyncs)]
	slices.Sort(known)
	known = known[:len(known)-ignoredStalls]
	var sum time.Duration
	for _, took := range known {
		sum += took
	}
	return max(sum/time.Duration(len(known)), time.Nanosecond)
}
