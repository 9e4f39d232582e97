package machine

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

// Goal: numbers keep rising from one restore of a backup to the next, and stay within their ranges whatever the clock says.

func TestSkipsRiseWithTheClock(t *testing.T) {
	first := Skip{Wall: skipBegin + model.Instant(1000*24*time.Hour), Random: 1}
	second := Skip{Wall: first.Wall + model.Instant(time.Minute), Random: 2}
	require.Greater(t, second.Seq(5), first.Seq(5)+60*1_000_000, "a million messages a second")
	require.Greater(t, second.epochCount(5), first.epochCount(5)+50)
}

func TestSkipsStayInRange(t *testing.T) {
	for _, wall := range []model.Instant{math.MinInt64, 0, skipBegin, math.MaxInt64} {
		s := newSingle(t, model.Settings{SingleActiveConsumer: true})
		for random := range uint64(5000) {
			before := s.q.NextSeq
			s.apply(Skip{wall, random}.AppendTo(nil, 0))
			require.Greater(t, s.q.NextSeq, before)
		}
		require.Less(t, s.q.NextSeq, uint64(1<<62))
		require.LessOrEqual(t, s.q.consumers.EpochCount(), uint32(skipLimit))
		require.Equal(t, model.QueueID(skipLimit), restored(t, s.m).Topology.NextID())
	}
}
