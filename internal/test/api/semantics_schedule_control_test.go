package api_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// Goal: pauses, skipped runs and missed runs of schedules, across restarts and crashes. Method: an hourly schedule on a TestClock.

func hourlySchedule(policy bourse.CatchUp) bourse.Schedule {
	return bourse.Schedule{Name: "s", Cron: "@hourly", CatchUp: policy, Message: bourse.Message{RoutingKey: "q"}}
}

func (b *restartable) runs() []string                 { return fires(b.t, b.Broker, "q") }
func (b *restartable) schedule() bourse.ScheduleStats { return schedule(b.t, b.Broker, "s") }

func TestSemanticsSchedulePause(t *testing.T) {
	for _, policy := range []bourse.CatchUp{bourse.CatchUpSkip, bourse.CatchUpOne, bourse.CatchUpAll} {
		overRestarts(t, func(t *testing.T, b *restartable) {
			require.NoError(t, b.PauseSchedule(ctx, "s"))
			b.pass(90 * time.Minute)
			b.restartAfter(time.Hour)
			changed := hourlySchedule(policy)
			changed.Message.Body = []byte("of the next release")
			require.NoError(t, b.Update(ctx, changed))
			b.pass(time.Hour)
			require.Equal(t, bourse.ScheduleStats{Name: "s", Paused: true}, b.schedule())

			require.NoError(t, b.ResumeSchedule(ctx, "s"))
			require.WithinDuration(t, b.clock.Now().Add(30*time.Minute), b.schedule().Next, 0)
			b.pass(time.Hour)
			require.Equal(t, hours(4), b.runs())
			require.Zero(t, b.schedule().Missed)

			require.NoError(t, b.PauseSchedule(ctx, "s"))
			require.NoError(t, b.ResumeSchedule(ctx, "s"))
			b.pass(time.Hour)
			require.Equal(t, hours(5), b.runs(), "a pause between two runs costs none")
		}, bourse.Queue{Name: "q"}, hourlySchedule(policy))
	}
}

func TestSemanticsSchedulePauseLetsItsQueueExpire(t *testing.T) {
	overRestarts(t, func(t *testing.T, b *restartable) {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", Expires: 3 * time.Hour}))
		require.NoError(t, b.PauseSchedule(ctx, "s"))
		b.restartAfter(4 * time.Hour) // a run that was due in this time would keep the queue
		_, err := b.QueueContext(ctx, "q")
		require.ErrorIs(t, err, bourse.ErrNotFound)
	}, hourlySchedule(bourse.CatchUpOne))
}

func TestSemanticsScheduleSkipsWhileUnfinished(t *testing.T) {
	s := hourlySchedule(bourse.CatchUpSkip)
	s.SkipIfUnfinished = true
	overRestarts(t, func(t *testing.T, b *restartable) {
		only := func(id string) *bourse.Delivery {
			stats := brokertest.Stats(t, b.Broker, "q")
			require.EqualValues(t, 1, stats.Ready+stats.Delayed+stats.Unacked)
			d, err := b.Get(ctx, "q")
			require.NoError(t, err)
			require.Equal(t, id, d.ID)
			return d
		}
		b.pass(90 * time.Minute)
		b.restartAfter(0)
		b.pass(time.Hour) // it waits
		d := only(hours(1)[0])
		b.pass(time.Hour) // it runs
		require.NoError(t, d.NackAfter(time.Hour))
		b.pass(time.Hour) // it is in a backoff
		require.NoError(t, only(d.ID).Reject("dead"))
		b.pass(time.Hour)
		require.Equal(t, hours(5), b.runs())

		id, err := b.RunSchedule(ctx, "s")
		require.NoError(t, err)
		b.restartAfter(0)
		b.pass(time.Hour)
		require.NoError(t, only(id).Ack())
		b.pass(time.Hour)
		require.Equal(t, hours(7), b.runs())
		require.EqualValues(t, 4, b.schedule().Skipped)
		require.Zero(t, b.schedule().Missed)
	}, bourse.Queue{Name: "q", AckDeadline: 2 * time.Hour, Status: bourse.StatusMemory{Window: time.Minute}}, s)
}

func TestSemanticsScheduleSkipIsRefused(t *testing.T) {
	b := open(t, bourse.Options{})
	s := hourlySchedule(bourse.CatchUpOne)
	s.SkipIfUnfinished = true
	_, err := b.Reconcile(ctx, bourse.ReconcileOptions{}, s, bourse.JobQueue("q"))
	require.ErrorContains(t, err, `set Status.Window for the queue "q"`)
	require.NoError(t, b.Declare(ctx, bourse.JobQueue("q"), hourlySchedule(bourse.CatchUpOne)))
	require.ErrorContains(t, b.Update(ctx, s), `set Status.Window for the queue "q"`)
	s.CatchUp = bourse.CatchUpAll
	require.ErrorContains(t, b.Update(ctx, s), "use CatchUpOne")
	require.ErrorContains(t, b.Update(ctx, hourlySchedule(128)), "not a valid catch-up policy")
}

func TestSemanticsScheduleReportsAMissedRun(t *testing.T) {
	catchingUp := bourse.Schedule{Name: "other", Cron: "@hourly", CatchUp: bourse.CatchUpOne, Message: bourse.Message{RoutingKey: "q"}}
	overRestarts(t, func(t *testing.T, b *restartable) {
		first := b.clock.Now().Add(time.Hour)
		b.restartAfter(150 * time.Minute)
		require.WithinDuration(t, first, b.schedule().Missed, 0)
		require.Zero(t, schedule(t, b.Broker, "other").Missed)
		b.restartAfter(time.Minute)
		b.pass(24*time.Hour - 2*time.Minute)
		require.WithinDuration(t, first, b.schedule().Missed, 0)
		b.pass(time.Minute)
		require.Zero(t, b.schedule().Missed)

		b.restartAfter(time.Hour)
		require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
		_, err := b.RunSchedule(ctx, "s")
		require.ErrorIs(t, err, bourse.ErrUnroutable)
		require.NotZero(t, b.schedule().Missed)
		b.restartAfter(0)
		b.restartAfter(time.Hour)
		require.NotZero(t, b.schedule().Missed)
		_, err = b.RunSchedule(ctx, "s")
		require.NoError(t, err)
		require.Zero(t, b.schedule().Missed)
	}, bourse.JobQueue("q"), hourlySchedule(bourse.CatchUpSkip), catchingUp)
}
