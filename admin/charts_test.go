package admin

// Goal: the history of a queue has the bound that the docs state, however long the queue is busy, and an idle queue gives its memory
// back. Method: samples of two busy days and an idle one, without a broker.

import (
	"testing"
	"time"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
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

// A node joins, and later reads the queue from a replica that lags. None of the 50 publishes in each sample goes through this node.
func TestClusterChartsShowOnlyTraffic(t *testing.T) {
	h := &history{queues: map[string]*historySeries{}, samples: -1}
	for _, total := range []uint64{0, 800, 850, 840, 890} {
		stats := bourse.Stats{Cluster: bourse.ClusterStats{Node: 4}}
		if total > 0 {
			stats.Queues = []bourse.QueueStats{
				{Name: bourse.ParkingQueue, Enqueued: total}, {Name: "q", Enqueued: total, Acked: total, Failed: 800},
			}
		}
		h.record(&snapshot{stats: stats}, nil)
	}
	for _, queue := range []string{"", "q"} {
		j := h.toJSON(queue, 0)
		require.Equal(t, [][]float64{{0, 10, 0, 10}, {0, 10, 0, 10}, {0, 0, 0, 0}}, [][]float64{j.Published, j.Acked, j.Failed})
	}
}
