package history

import (
	"math"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

// Goal: the memory of a list follows the jobs that it has now. Method: a short window, through which many jobs pass.

func TestAShortHistoryForgetsItsWorkers(t *testing.T) {
	const window = 10
	var l List
	for i := range 8 * BlockJobs {
		now := model.Instant(window + i)
		l.Add(&Job{Fate: model.FateDone, Number: uint64(i + 1), Ref: 1, At: now, Worker: strconv.Itoa(i)})
		l.Trim(math.MaxInt64, now-window, nil)
	}
	require.Equal(t, window, l.Len())
	require.Less(t, l.Memory(), int64(2*blockBytes))
}
