package api_test

// Goal: after a start, no schedule runs by a stale definition, and waiting for the program's declarations costs no run. Method: a
// directory that is closed and opened again under a TestClock. The cases for a cluster are in package replicate.

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// deploy is a directory whose program is replaced.
type deploy struct {
	*testing.T
	clock *bourse.TestClock
	opts  bourse.Options
	b     *bourse.Broker
}

// newDeploy declares the queue "q" and ds at the start of 2030, and reopens the directory after the downtime. It returns once the new
// broker is idle.
func newDeploy(t *testing.T, opts bourse.Options, downtime time.Duration, ds ...bourse.Declaration) *deploy {
	d := &deploy{T: t, clock: bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)), opts: opts}
	d.opts.Dir = simulatedDir(t)
	d.opts.Clock = d.clock
	d.opts.Preallocate = 1
	d.b = open(t, d.opts, append(ds, bourse.Queue{Name: "q"})...)
	d.restart(downtime)
	return d
}

func (d *deploy) restart(downtime time.Duration) {
	d.clock.Advance(0)
	require.NoError(d, d.b.Close())
	d.clock.Advance(downtime)
	d.b = open(d.T, d.opts)
	d.clock.Advance(0)
}

// ran advances the clock, and takes the bodies that have arrived in "q".
func (d *deploy) ran(after time.Duration) []string {
	d.clock.Advance(after)
	return drain(d, d.b, "q")
}

func hourly(name, body string) bourse.Schedule {
	return bourse.Schedule{Name: name, Cron: "@hourly", Message: bourse.Message{RoutingKey: "q", Body: []byte(body)}}
}

func TestScheduleWaitsForReconcile(t *testing.T) {
	for name, downtime := range map[string]time.Duration{
		"due during the deploy": time.Hour + time.Second, "due just after the start": time.Hour - time.Second,
	} {
		t.Run(name, func(t *testing.T) {
			d := newDeploy(t, bourse.Options{}, downtime, hourly("removed", "removed"), hourly("changed", "old"), hourly("same", "same"))
			require.Empty(t, d.ran(2*time.Second))
			_, err := d.b.Reconcile(ctx, bourse.ReconcileOptions{Prune: true}, hourly("changed", "new"), hourly("same", "same"))
			require.NoError(t, err)
			require.ElementsMatch(t, []string{"new", "same"}, d.ran(0))
			require.Empty(t, d.ran(time.Minute))
		})
	}
}

func TestEachScheduleWaitsForItsOwnDeclaration(t *testing.T) {
	var all []bourse.Declaration
	for _, name := range []string{"declared", "updated", "unchanged", "reconciled", "app.pruned", "deleted", "left"} {
		all = append(all, hourly(name, name))
	}
	d := newDeploy(t, bourse.Options{}, time.Hour, all...)
	reconcile := func(opts bourse.ReconcileOptions, ds ...bourse.Declaration) {
		_, err := d.b.Reconcile(ctx, opts, ds...)
		require.NoError(t, err)
	}
	require.NoError(t, d.b.Declare(ctx, bourse.Queue{Name: "q"}))
	require.NoError(t, d.b.CheckContext(ctx, all...))
	require.ErrorIs(t, d.b.Declare(ctx, all[0], hourly("updated", "new")), bourse.ErrPrecondition)
	reconcile(bourse.ReconcileOptions{DryRun: true}, all...)
	require.Empty(t, d.ran(0), "none of these calls has declared a schedule")
	s := schedule(t, d.b, "declared")
	require.Equal(t, []any{true, ""}, []any{s.Held, s.Waiting})

	require.NoError(t, d.b.Declare(ctx, all[0]))
	require.Equal(t, []string{"declared"}, d.ran(0))
	require.False(t, schedule(t, d.b, "declared").Held)
	require.NoError(t, d.b.Update(ctx, hourly("updated", "new")))
	require.Equal(t, []string{"new"}, d.ran(0))
	require.NoError(t, d.b.Update(ctx, all[2]))
	require.Equal(t, []string{"unchanged"}, d.ran(0))
	reconcile(bourse.ReconcileOptions{}, all[3])
	require.Equal(t, []string{"reconciled"}, d.ran(0))
	reconcile(bourse.ReconcileOptions{Prune: true, PrunePrefix: "app."})
	require.NoError(t, d.b.Delete(ctx, all[5]))
	require.Empty(t, d.ran(bourse.DefaultScheduleWait-1))
	require.Equal(t, []string{"left"}, d.ran(1))
	require.Len(t, d.ran(time.Hour-bourse.DefaultScheduleWait), 5, "later runs are on time")
}

func TestScheduleWaitOption(t *testing.T) {
	d := newDeploy(t, bourse.Options{ScheduleWait: bourse.NoWait}, time.Hour, hourly("s", "at once"))
	require.Equal(t, []string{"at once"}, d.ran(0))

	d.opts.ScheduleWait = 5 * time.Minute
	d.restart(time.Hour)
	require.Empty(t, d.ran(5*time.Minute-1))
	require.Len(t, d.ran(1), 1)

	for _, wrong := range []time.Duration{-2, bourse.MaxDelay + 1} {
		_, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, ScheduleWait: wrong})
		require.ErrorIs(t, err, bourse.ErrInvalid)
		require.ErrorContains(t, err, "Options.ScheduleWait")
	}
}

// With and without a wait, a program gets the same runs, whether it declares its schedule late or never.
func TestScheduleWaitSkipsNoRun(t *testing.T) {
	for _, policy := range []bourse.CatchUp{bourse.CatchUpSkip, bourse.CatchUpOne, bourse.CatchUpAll} {
		for _, row := range []struct{ every, downtime, wait, declares time.Duration }{
			{time.Hour, time.Hour + 55*time.Second, 0, 0}, // more than a minute late only because of the wait
			{time.Hour, time.Hour + 55*time.Second, 0, 8 * time.Second},
			{time.Hour, time.Hour + 61*time.Second, 0, 0},
			{3 * time.Second, 10 * time.Second, 0, 0}, // further runs become due during the wait
			{time.Minute, 30 * time.Second, 5 * time.Minute, 4 * time.Minute},
		} {
			t.Run(fmt.Sprint(policy, row), func(t *testing.T) {
				testenv.SkipUnlessSampled(t, 3)
				s := bourse.Schedule{Name: "s", Every: row.every, CatchUp: policy, Message: bourse.Message{RoutingKey: "q"}}
				runs := func(wait time.Duration) []any {
					d := newDeploy(t, bourse.Options{ScheduleWait: wait}, row.downtime, s)
					d.clock.Advance(row.declares)
					if row.declares > 0 {
						require.NoError(t, d.b.Declare(ctx, s))
					}
					d.clock.Advance(bourse.DefaultScheduleWait + 3*time.Second)
					return []any{fires(t, d.b, "q"), schedule(t, d.b, "s")}
				}
				require.Equal(t, runs(bourse.NoWait), runs(row.wait))
			})
		}
	}
}

// A run that a full queue keeps back after the wait is late for that reason, and CatchUpSkip skips it.
func TestScheduleWaitExcusesOnlyItself(t *testing.T) {
	s := hourly("s", "run")
	s.CatchUp = bourse.CatchUpSkip
	s.Message.RoutingKey = "full"
	d := newDeploy(t, bourse.Options{}, time.Hour, s, bourse.Queue{Name: "full", MaxMessages: 1})
	send(t, d.b, "full", "in the way")
	d.clock.Advance(bourse.DefaultScheduleWait + time.Minute + time.Second)
	require.EqualValues(t, 1, schedule(t, d.b, "s").Skipped)
}

func TestHeldRunSurvivesARestart(t *testing.T) {
	s := hourly("s", "run")
	s.CatchUp = bourse.CatchUpOne
	d := newDeploy(t, bourse.Options{}, time.Hour, s)
	d.restart(5 * time.Minute)
	require.Empty(t, d.ran(0))
	require.NoError(t, d.b.Declare(ctx, s))
	require.Equal(t, []string{"run"}, d.ran(0))
}

// A program may create and delete any number of schedules during the wait.
func TestScheduleWaitForgetsOnlyDeletedSchedules(t *testing.T) {
	kept := bourse.Schedule{Name: "kept", Every: time.Second, Message: bourse.Message{RoutingKey: "q", Body: []byte("kept")}}
	d := newDeploy(t, bourse.Options{}, 0, kept)
	require.NoError(t, d.b.Declare(ctx, kept))
	for round := range 3 {
		var ds []bourse.Declaration
		for i := range 700 {
			ds = append(ds, bourse.Schedule{Name: fmt.Sprint(round, " ", i), Every: time.Hour})
		}
		require.NoError(t, d.b.Declare(ctx, ds...))
		require.NoError(t, d.b.Delete(ctx, ds...))
	}
	require.Equal(t, []string{"kept"}, d.ran(time.Second))
}
