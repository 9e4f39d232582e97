package api_test

import (
	"context"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: the same as in golden_test.go, for resting jobs and for the file CLOCK. Method: testdata/goldenresting has one state of a4fbc666 as
// a closed and as a killed directory, and testdata/goldenclock a directory whose clock was set back. They were made by
//
//	go test -run 'TestGoldenResting|TestGoldenClock' ./internal/test/api -rewrite
//
// which writes nothing if a directory is there.

const (
	goldenRestingDir = repositoryRoot + "/testdata/goldenresting"
	goldenClockDir   = repositoryRoot + "/testdata/goldenclock"

	goldenRestingAge = 20 * time.Minute
)

var goldenRestingKind = bourse.Kind[int]{Name: "new", Queue: "jobs"}

// openGoldenAfter opens dir with a clock that has moved by d from where all golden data begins.
func openGoldenAfter(t *testing.T, dir string, d time.Duration) (*bourse.Broker, *bourse.TestClock) {
	e, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{SegmentBytes: 16 << 10})
	require.NoError(t, err)
	clock := bourse.NewTestClock(newClock().Now().Add(d))
	return open(t, bourse.Options{Engine: e, Clock: clock}), clock
}

// makeGoldenResting leaves two resting jobs, and a message whose backoff has outlasted its TTL.
func makeGoldenResting(t *testing.T, to string) {
	dir := t.TempDir()
	b, clock := openGoldenAfter(t, dir, 0)
	require.NoError(t, b.Declare(ctx, bourse.JobQueue("jobs"), bourse.Queue{Name: "brief", TTL: time.Minute}))
	send(t, b, "brief", "overdue")
	d, err := b.Get(ctx, "brief")
	require.NoError(t, err)
	require.NoError(t, d.NackAfter(24*time.Hour))
	_, err = goldenRestingKind.SubmitBatch(ctx, b, []int{1, 2})
	require.NoError(t, err)
	old := bourse.Kind[int]{Name: "old", Queue: "jobs"}.Handle(func(context.Context, int, *bourse.Delivery) error { return nil })
	_, err = b.StartWork(ctx, "jobs", bourse.Mux(old), bourse.WorkOptions{})
	require.NoError(t, err)
	const longestBackoff = 30 * time.Second
	for range goldenRestingAge / longestBackoff {
		clock.Advance(longestBackoff)
	}
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "last"})) // so that the log is on disk
	copyDir(t, dir, filepath.Join(to, "killed"))
	require.NoError(t, b.Close())
	copyDir(t, dir, filepath.Join(to, "closed"))
}

func TestGoldenResting(t *testing.T) {
	if _, err := os.Stat(goldenRestingDir); rewriting() && err != nil {
		makeGoldenResting(t, goldenRestingDir)
	}
	for name, restsInLog := range map[string]int{"closed": 0, "killed": 2} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			require.NoError(t, os.CopyFS(dir, os.DirFS(filepath.Join(goldenRestingDir, name))))
			rests := 0
			_, err := brokertest.RecoverEach(dir, bourse.LocalOptions{}, func(e *logapi.Entry, _ *machine.Machine) {
				if model.CommandKind(e.Cmd[0]) == model.CmdRest {
					rests++
				}
			})
			require.NoError(t, err)
			require.Equal(t, restsInLog, rests)

			b, clock := openGoldenAfter(t, dir, goldenRestingAge)
			advance(t, b, clock, 10*time.Minute)
			require.EqualValues(t, 1, stats(t, b, "brief").Expired)
			require.Equal(t, 2, stats(t, b, "jobs").Delayed, "a rest is longer than any backoff of an unknown kind")

			var sum atomic.Int64
			_, err = b.StartWork(ctx, "jobs", bourse.Mux(goldenRestingKind.Handle(func(_ context.Context, n int, _ *bourse.Delivery) error {
				sum.Add(int64(n))
				return nil
			})), bourse.WorkOptions{})
			require.NoError(t, err)
			advance(t, b, clock, time.Second)
			testenv.Until(t, func() bool { return sum.Load() == 3 }, "a new consumer wakes the jobs")
		})
	}
}

const (
	goldenClockAge     = 150 * time.Minute
	goldenClockSetback = -10 * 24 * time.Hour
)

// runGoldenSchedule lets a broker run with an hourly schedule, and returns how often that has run meanwhile.
func runGoldenSchedule(t *testing.T, dir string, from time.Duration, meanwhile func(*bourse.TestClock)) int {
	b, clock := openGoldenAfter(t, dir, from)
	hourly := bourse.Schedule{Name: "s", Cron: "@hourly", CatchUp: bourse.CatchUpAll, Message: bourse.Message{RoutingKey: "q"}}
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}, hourly))
	meanwhile(clock)
	advance(t, b, clock, time.Minute)
	runs := len(drain(t, b, "q"))
	require.NoError(t, b.Close())
	return runs
}

// makeGoldenClock leaves a schedule that has run twice, and then once more by a clock that was ten days behind.
func makeGoldenClock(t *testing.T, to string) {
	dir := t.TempDir()
	require.Equal(t, 2, runGoldenSchedule(t, dir, 0, func(c *bourse.TestClock) { c.Advance(goldenClockAge) }))
	require.Equal(t, 1, runGoldenSchedule(t, dir, goldenClockSetback, func(c *bourse.TestClock) { c.Advance(time.Hour) }))
	copyDir(t, dir, to)
}

func TestGoldenClock(t *testing.T) {
	if _, err := os.Stat(goldenClockDir); rewriting() && err != nil {
		makeGoldenClock(t, goldenClockDir)
	}
	runsAfterCorrection := func(change func(dir string)) int {
		dir := t.TempDir()
		require.NoError(t, os.CopyFS(dir, os.DirFS(goldenClockDir)))
		change(dir)
		return runGoldenSchedule(t, dir, goldenClockSetback+65*time.Minute, func(c *bourse.TestClock) {
			c.Set(newClock().Now().Add(goldenClockAge + 2*time.Hour))
		})
	}
	require.Equal(t, 2, runsAfterCorrection(func(string) {}), "only the runs since the clock went wrong are missing")
	require.Greater(t, runsAfterCorrection(func(dir string) { require.NoError(t, os.Remove(filepath.Join(dir, "CLOCK"))) }), 2)
}
