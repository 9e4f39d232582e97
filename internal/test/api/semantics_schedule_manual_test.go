package api_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// Goal: SkipIfUnfinished waits for a job from RunSchedule, also if later calls are refused or their jobs finish first.

func TestSemanticsScheduleWaitsForAnEarlierManualJob(t *testing.T) {
	s := hourlySchedule(bourse.CatchUpSkip)
	s.SkipIfUnfinished = true
	overRestarts(t, func(t *testing.T, b *restartable) {
		for range 2 {
			_, err := b.RunSchedule(ctx, "s")
			require.NoError(t, err)
		}
		_, err := b.RunSchedule(ctx, "s")
		require.ErrorIs(t, err, bourse.ErrQueueFull)
		b.restartAfter(0)
		first, err := b.Get(ctx, "q")
		require.NoError(t, err)
		second, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, second.Ack())
		b.pass(time.Hour)
		require.EqualValues(t, 1, b.schedule().Skipped)

		require.NoError(t, first.Ack())
		b.pass(time.Hour)
		require.Equal(t, hours(2), b.runs())
	}, bourse.Queue{Name: "q", MaxMessages: 2, AckDeadline: 2 * time.Hour, Status: bourse.StatusMemory{Window: time.Minute}}, s)
}
