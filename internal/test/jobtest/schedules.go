package jobtest

import (
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// awaitSchedule waits until the statistics of the schedule c.x satisfy ok.
func (c *callers) awaitSchedule(ok func(bourse.ScheduleStats) bool) {
	c.Helper()
	b := c.next()
	holds := func(s bourse.ScheduleStats) bool { return s.Name == c.x && ok(s) }
	for !slices.ContainsFunc(inspect.Stats(c, b).Schedules, holds) { // all statistics are too costly for testenv.Until
		receive(c, time.After(500*time.Millisecond))
	}
}

func pausedScheduleRunsByHand(c *callers) {
	require.ErrorIs(c, c.next().PauseSchedule(c.ctx, c.x), bourse.ErrNotFound)
	s := bourse.Schedule{Name: c.x, Every: time.Hour, Message: bourse.Message{RoutingKey: c.q}}
	c.declare(s)
	_, err := c.next().RunSchedule(c.ctx, c.x)
	require.ErrorIs(c, err, bourse.ErrUnroutable)

	c.declare(bourse.Queue{Name: c.q})
	require.NoError(c, c.next().PauseSchedule(c.ctx, c.x))
	s.Message.Body = []byte("new")
	require.NoError(c, c.next().Update(c.ctx, s))
	id, err := c.next().RunSchedule(c.ctx, c.x)
	require.NoError(c, err)
	d := c.get(c.q)
	require.Equal(c, []string{id, "new"}, []string{d.ID, string(d.Body)})
	c.awaitSchedule(func(s bourse.ScheduleStats) bool { return s.Paused })
	require.NoError(c, c.next().ResumeSchedule(c.ctx, c.x))
	c.awaitSchedule(func(s bourse.ScheduleStats) bool { return !s.Paused })
}

func scheduleWaitsForItsJob(c *callers) {
	s := bourse.Schedule{Name: c.x, Every: time.Second, SkipIfUnfinished: true, Message: bourse.Message{RoutingKey: c.q}}
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour, Shards: 2}, s)
	c.awaitSchedule(func(s bourse.ScheduleStats) bool { return s.Fired > 0 && s.Skipped > 0 })
	d := c.get(c.q)
	_, err := c.next().Get(c.ctx, c.q)
	require.ErrorIs(c, err, bourse.ErrEmpty)
	require.NoError(c, d.Ack())
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Enqueued >= 2 })
	require.NoError(c, c.next().Delete(c.ctx, s))
}
