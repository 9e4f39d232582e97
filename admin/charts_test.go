package admin

// Goal: the history of a queue has the bound that the docs state, however long the queue is busy, and an idle queue gives its memory
// back. Method: samples of two busy days and an idle one, without a broker.

import (
	"testing"
	"time"
	"unsafe"

	"github.com/stretchr/testify/require"
)

func TestHistoryIsBounded(t *testing.T) {
	const samplesPerDay = int(24 * time.Hour / historyStep)
	var h history
	size := func() int {
		n := int(unsafe.Sizeof(h.broker))
		for _, l := range h.broker.lines {
			n += cap(l.points) * int(unsafe.Sizeof(chartPoint{}))
		}
		return n
	}
	most := 0
	for h.samples = 1; h.samples <= 3*samplesPerDay+360; h.samples++ {
		for k := range h.axes {
			h.axes[k].advance(chartRanges[k], time.Time{}, historyStep)
		}
		var moved chartCounts
		if h.samples <= 2*samplesPerDay {
			moved[0] = 1
		}
		h.recordLocked(&h.broker, moved, 7, 0)
		most = max(most, size())
	}
	require.Greater(t, most, 6<<10)
	require.LessOrEqual(t, most, 7<<10+64)
	require.LessOrEqual(t, size(), 400)
	for k, a := range h.axes {
		require.Len(t, a.times, chartRanges[k].points)
	}
}
