package admin

// Goal: the problem memory_pinned gives advice that works for what takes the memory, and a backlog that waits on purpose is no problem.
// Method: statistics as a broker reports them.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func TestPinnedMemoryOfSuspendedJobs(t *testing.T) {
	for queue, advice := range map[string]string{"orders": "Send the signals", "reminders": "Promote or cancel"} {
		var text string
		pinnedProblems(&bourse.Stats{
			Queues: []bourse.QueueStats{{Name: "orders", Delayed: 9, Suspended: 9}, {Name: "reminders", Delayed: 9}},
			Memory: bourse.MemoryStats{Limit: 100, Full: true},
			Pinned: []bourse.PinnedMemory{{Use: "delayed", Queue: queue, Bytes: 90}},
		}, View{}, func(p problemJSON) { text = p.Text })
		require.Contains(t, text, advice)
	}
}

func TestAPausedGroupNeedsNoConsumer(t *testing.T) {
	q := bourse.QueueStats{Name: "q", Ready: 9, PausedGroups: 1, PausedReady: 9}
	require.Equal(t, []problemKind{problemPausedGroups}, diagnoseQueue(&q, nil, nil).problems)
	q.Ready++
	require.Equal(t, []problemKind{problemNoConsumers, problemPausedGroups}, diagnoseQueue(&q, nil, nil).problems)
}
