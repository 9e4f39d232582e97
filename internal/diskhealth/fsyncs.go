package diskhealth

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

const (
	recentFsyncs = 9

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

// usual returns the median of the recent fsyncs. Those that have not happened yet count as fast.
func (f *fsyncTimes) usual() time.Duration {
	sorted := f.recent
	slices.Sort(sorted[:])
	return sorted[recentFsyncs/2]
}
