package api_test

// Goal: durations follow monotonic time, and times of day follow the wall clock, whatever it shows and whenever it is corrected. Method:
// brokers that ran with a wrong clock are reopened with a correct one. A test clock whose wall time can be set separately drives one timer
// of each kind.

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// wallClock is a TestClock that is corrected without notice to the broker, as the clock of a computer is.
type wallClock struct {
	*bourse.TestClock
	by atomic.Int64
}

func newWallClock() *wallClock { return &wallClock{TestClock: newClock()} }

func (c *wallClock) Now() time.Time { return c.TestClock.Now().Add(time.Duration(c.by.Load())) }

func (c *wallClock) set(by time.Duration) { c.by.Add(int64(by)) }

// pass advances the clock from timer to timer, in a bubble.
func (c *wallClock) pass(d time.Duration) {
	synctest.Wait()
	limit := c.TestClock.Now().Add(d)
	for brokertest.Step(c.TestClock, limit) {
		synctest.Wait()
	}
}

// wallOnly hides the method Elapsed, so that a broker takes every change of c.Now as elapsed time.
func wallOnly(c *bourse.TestClock) bourse.Clock { return struct{ bourse.Clock }{c} }

var day = 24 * time.Hour

// After a run with a clock that was three days ahead or had lost its time, all timers resume at once.
func TestClockWrongBefore(t *testing.T) {
	for _, row := range []struct {
		name  string
		wrong time.Duration
	}{{"three days ahead", 3 * day}, {"a decade ahead", 3653 * day}, {"decades behind", -30 * 365 * day}} {
		t.Run(row.name, func(t *testing.T) {
			dir, wrong, right := simulatedDir(t), newClock(), newClock()
			wrong.Set(wrong.Now().Add(row.wrong))
			b := open(t, bourse.Options{Dir: dir, Clock: wrong}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "ttl"},
				bourse.Queue{Name: "slow", AckDeadline: time.Hour}, bourse.Queue{Name: "fires"},
				bourse.Queue{Name: "rate", Rate: bourse.Rate{Deliveries: 1, Per: time.Hour}},
				bourse.Schedule{Name: "hourly", Cron: "@hourly", Message: bourse.Message{RoutingKey: "fires"}})
			advance(t, b, wrong, 90*time.Minute)
			drain(t, b, "fires")
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Delay: time.Hour}))
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "ttl", TTL: day}))
			send(t, b, "rate", "a", "b")
			mustGet(t, b, "rate")
			require.NoError(t, b.Close())

			b = open(t, bourse.Options{Dir: dir, Clock: right, ScheduleWait: bourse.NoWait})
			for range 10 { // what is wrong once must not be added up
				require.NoError(t, b.Close())
				b = open(t, bourse.Options{Dir: dir, Clock: right, ScheduleWait: bourse.NoWait})
			}
			advance(t, b, right, 0)
			drain(t, b, "fires") // of the present hour, if that was due
			send(t, b, "slow", "a")
			d := mustGet(t, b, "slow")
			require.Equal(t, right.Now().UTC(), d.EnqueuedAt.UTC())
			require.Equal(t, right.Now().Add(time.Hour).UTC(), d.Deadline().UTC())
			advance(t, b, right, time.Hour-1)
			require.Equal(t, 1, holdsBack(t, b, "rate"))
			require.Equal(t, []int{1, 0, 1}, []int{stats(t, b, "q").Delayed, int(stats(t, b, "slow").TimedOut), stats(t, b, "ttl").Ready})
			advance(t, b, right, 1)
			require.Equal(t, []int{1, 1, 1}, []int{stats(t, b, "q").Ready, int(stats(t, b, "slow").TimedOut), stats(t, b, "ttl").Ready})
			require.Zero(t, holdsBack(t, b, "rate"))
			require.Equal(t, []string{"hourly@2030-01-01T01:00:00Z"}, fires(t, b, "fires"))
			advance(t, b, right, 23*time.Hour-1)
			require.Equal(t, 1, stats(t, b, "ttl").Ready)
			advance(t, b, right, 1)
			require.Zero(t, stats(t, b, "ttl").Ready)
		})
	}
}

// corrections are the amounts by which the tests set a clock.
var corrections = []time.Duration{
	-time.Hour, time.Hour, -20 * time.Minute, 20 * time.Minute, -3 * day, 3 * day, -20 * 365 * day, 20 * 365 * day,
}

// Each kind of timer meets each correction, in a broker that stays open, one that is closed and one that is killed.
func TestClockCorrected(t *testing.T) {
	for i, by := range corrections {
		for j, end := range []string{"open", "closed before", "closed after", "each in its log"} {
			if !invariant.Costly && (i+j)%testenv.Size(8, 4) > 0 {
				continue // all are tried where there is more time
			}
			testenv.InBubble(t, fmt.Sprint(by, " ", end), func(t *testing.T) {
				dir, clock, log := simulatedDir(t), newWallClock(), new(logged)
				opts := bourse.Options{Dir: dir, Clock: clock, Logger: slog.New(slog.NewTextHandler(log, nil)), ScheduleWait: bourse.NoWait}
				if end == "each in its log" {
					e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: simulatedDisk(dir)})
					require.NoError(t, err)
					opts.Engine = brokertest.PerQueue(e)
					opts.Dir = ""
				}
				b := open(t, opts, bourse.Queue{Name: "delay"}, bourse.Queue{Name: "time"}, bourse.Queue{Name: "ttl"},
					bourse.Queue{Name: "slow", AckDeadline: 3 * time.Hour}, bourse.Queue{Name: "cron"}, bourse.Queue{Name: "every"},
					bourse.Queue{Name: "rate", Rate: bourse.Rate{Deliveries: 1, Per: 3 * time.Hour}},
					bourse.Queue{Name: "dedup", Dedup: bourse.Dedup{Window: 3 * time.Hour}},
					bourse.Queue{Name: "leased", Expires: 3 * time.Hour},
					bourse.Schedule{Name: "cron", Cron: "@hourly", Message: bourse.Message{RoutingKey: "cron"}},
					bourse.Schedule{Name: "every", Every: 3 * time.Hour, Message: bourse.Message{RoutingKey: "every"}})
				told := func() (n int) {
					for _, line := range log.since() {
						n += strings.Count(line, "the clock was set")
					}
					return n
				}
				again := func() {
					require.NoError(t, b.Close())
					b = open(t, opts)
				}
				clock.pass(30 * time.Minute)
				drain(t, b, "cron")
				corrected := clock.Now().Add(by)
				at := corrected.Add(3 * time.Hour)
				publish := func(m bourse.Message) { require.NoError(t, b.Publish(ctx, m)) }
				before := at.After(clock.Now()) && at.Sub(clock.Now()) <= bourse.MaxDelay
				if before {
					publish(bourse.Message{RoutingKey: "time", DeliverAt: at})
				}
				publish(bourse.Message{RoutingKey: "delay", Delay: 3 * time.Hour})
				publish(bourse.Message{RoutingKey: "ttl", TTL: 3 * time.Hour})
				publish(bourse.Message{RoutingKey: "dedup", ID: "once"})
				send(t, b, "rate", "a", "b")
				require.NoError(t, mustGet(t, b, "rate").Ack())
				if end == "closed before" {
					again()
				}
				clock.set(by)
				clock.pass(15 * time.Second) // it is noticed
				require.Equal(t, 1, told())
				if !before {
					publish(bourse.Message{RoutingKey: "time", DeliverAt: at})
				}
				if end == "closed after" {
					again()
				}
				send(t, b, "slow", "a")
				delivery := mustGet(t, b, "slow")
				require.Equal(t, clock.Now().Add(3*time.Hour).UTC(), delivery.Deadline().UTC())
				// The runs that the correction made late or missed are over. From here on, each hour has its regular run.
				drain(t, b, "cron")
				clock.pass(3*time.Hour - 15*time.Second - 1)
				waits := func() []int {
					return []int{
						stats(t, b, "delay").Delayed, stats(t, b, "time").Delayed, stats(t, b, "ttl").Ready, stats(t, b, "dedup").IDs,
						holdsBack(t, b, "rate"),
					}
				}
				require.Equal(t, []int{1, 1, 1, 1, 1}, waits())
				first := corrected.Truncate(time.Hour).Add(time.Hour)
				var hours []string
				for h := range 3 {
					hours = append(hours, "cron@"+first.Add(time.Duration(h)*time.Hour).UTC().Format(time.RFC3339))
				}
				require.Equal(t, hours, fires(t, b, "cron"))
				clock.pass(1)
				publish(bourse.Message{RoutingKey: "dedup", ID: "once"})
				require.Equal(t, []int{0, 0, 0, 1, 0}, waits())
				require.Equal(t, 2, stats(t, b, "dedup").Ready, "the window is over")
				require.Equal(t, []string{"every@" + corrected.Add(150*time.Minute).UTC().Format(time.RFC3339)}, fires(t, b, "every"))
				if _, there := inspect.QueueStats(t, b, "leased"); end == "open" {
					require.False(t, there)
				}
				clock.pass(15 * time.Second)
				require.EqualValues(t, 1, stats(t, b, "slow").TimedOut)
				require.Zero(t, told(), "it was told once")
			})
		}
	}
}

// farClock is a wallClock that can show any year.
type farClock struct {
	*wallClock
	year atomic.Int64 // 0: the right one
}

func (c *farClock) Now() time.Time {
	if year := c.year.Load(); year != 0 {
		return time.Date(int(year), 6, 1, 0, 0, 0, 0, time.UTC)
	}
	return c.wallClock.Now()
}

// A clock may show any year, while a broker is open or when it is opened. All timers resume once the clock is correct again.
func TestClockFarOff(t *testing.T) { synctest.Test(t, testClockFarOff) }

func testClockFarOff(t *testing.T) {
	clock := &farClock{wallClock: newWallClock()}
	opts := bourse.Options{Dir: simulatedDir(t), Clock: clock, ScheduleWait: bourse.NoWait}
	b := open(t, opts, bourse.Queue{Name: "delay"}, bourse.Queue{Name: "cron"},
		bourse.Schedule{Name: "s", Cron: "@hourly", Message: bourse.Message{RoutingKey: "cron"}})
	for _, year := range []int64{2200, 1, 2200, 9999, 1969, 2261, 1678, 2262, 2200} {
		clock.year.Store(year)
		clock.pass(15 * time.Second)
		_, err := b.Enqueue(ctx, "delay", bourse.Message{Delay: time.Hour})
		require.NoError(t, err, year)
		require.NoError(t, b.Close(), year)
		b = open(t, opts)
		clock.year.Store(0)
		clock.pass(15 * time.Second)
		_, err = b.Purge(ctx, "cron")
		require.NoError(t, err, year)
		require.Zero(t, stats(t, b, "delay").Ready, year)
		clock.pass(time.Hour)
		require.Equal(t, 1, stats(t, b, "delay").Ready, year)
		require.Len(t, fires(t, b, "cron"), 1, year)
		_, err = b.Purge(ctx, "delay")
		require.NoError(t, err, year)
	}
}

// holdsBack returns 1 if a queue that has messages delivers none now.
func holdsBack(t *testing.T, b *bourse.Broker, queue string) int {
	d, err := b.Get(ctx, queue)
	if err != nil {
		require.ErrorIs(t, err, bourse.ErrHeldBack)
		return 1
	}
	require.NoError(t, d.Release(0))
	return 0
}

// A run is not repeated when the clock is set back a little, but is repeated if the clock was far off. An hourly schedule runs for each
// hour that elapses.
func TestClockSetBackOverRuns(t *testing.T) {
	for _, row := range []struct {
		by            time.Duration
		daily, hourly []int // from when the clock is set, by hours of the first day and of the second
	}{
		{-2 * time.Second, []int{27}, []int{4, 5, 6}},
		{-time.Hour, []int{27}, []int{3, 4, 5}},
		{-2 * time.Hour, []int{27}, []int{2, 3, 4}},
		{-2*day - time.Hour, []int{3 - 48, 3 - 24}, []int{3 - 48, 4 - 48, 5 - 48}},
	} {
		testenv.InBubble(t, row.by.String(), func(t *testing.T) {
			clock := newWallClock()
			start := clock.Now()
			b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "daily"}, bourse.Queue{Name: "hourly"},
				bourse.Schedule{Name: "s", Cron: "0 3 * * *", Message: bourse.Message{RoutingKey: "daily"}},
				bourse.Schedule{Name: "t", Cron: "0 * * * *", Message: bourse.Message{RoutingKey: "hourly"}})
			at := func(name string, hours []int) (ids []string) {
				for _, h := range hours {
					ids = append(ids, name+"@"+start.Add(time.Duration(h)*time.Hour).UTC().Format(time.RFC3339))
				}
				return ids
			}
			clock.pass(3*time.Hour + time.Second)
			require.Equal(t, at("s", []int{3}), fires(t, b, "daily"))
			require.Equal(t, at("t", []int{1, 2, 3}), fires(t, b, "hourly"))
			clock.set(row.by)
			clock.pass(3*time.Hour + time.Minute)
			require.Equal(t, at("t", row.hourly), fires(t, b, "hourly"))
			clock.pass(23 * time.Hour)
			require.Equal(t, at("s", row.daily), fires(t, b, "daily"))
		})
	}
}

// The clock is set just before daylight saving time begins. A skipped time of day still runs at the moment of the change.
func TestClockSetBeforeSummer(t *testing.T) { synctest.Test(t, testClockSetBeforeSummer) }

func testClockSetBeforeSummer(t *testing.T) {
	clock := newWallClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"}, bourse.Schedule{Name: "s", Cron: "30 2 * * *",
		TimeZone: "Europe/Berlin", CatchUp: bourse.CatchUpSkip, Message: bourse.Message{RoutingKey: "q"}})
	clock.set(time.Date(2030, 3, 30, 12, 0, 0, 0, time.UTC).Sub(clock.Now()))
	clock.pass(2 * day)
	require.Equal(t, []string{"s@2030-03-31T01:00:00Z", "s@2030-04-01T00:30:00Z"}, fires(t, b, "q"))
}

// readingClock is a program's own wrapper of the system clock, which adds an offset.
type readingClock struct{}

func (readingClock) Now() time.Time { return time.Now() }

func (readingClock) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	return time.AfterFunc(d, f).Stop
}

// The results of time.Now carry both the monotonic and the wall-clock time.
func TestClockOfAProgram(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: readingClock{}})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Delay: time.Hour}))
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", DeliverAt: time.Now().Add(time.Hour)}))
		<-time.After(time.Hour - 1)
		synctest.Wait()
		require.Equal(t, 2, stats(t, b, "q").Delayed)
		<-time.After(1)
		synctest.Wait()
		require.Equal(t, 2, stats(t, b, "q").Ready)
		require.NoError(t, b.Close())
	})
}

// The broker does not poll the clock while nothing waits for a time of day, so a test can skip years at once.
func TestClockIsLeftAlone(t *testing.T) { synctest.Test(t, testClockIsLeftAlone) }

func testClockIsLeftAlone(t *testing.T) {
	clock := newWallClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"}, bourse.Schedule{Name: "s", Every: 300 * day})
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", DeliverAt: clock.Now().Add(time.Hour)}))
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Delay: 200 * day, TTL: day}))
	synctest.Wait()
	rings := 0
	for limit := clock.TestClock.Now().Add(100 * day); brokertest.Step(clock.TestClock, limit); rings++ {
		synctest.Wait()
	}
	require.Equal(t, 1, stats(t, b, "q").Ready)
	require.InDelta(t, time.Hour/(15*time.Second), rings, 5)
}

// Checking the clock for corrections writes nothing to the log.
func TestClockLooksWriteNothing(t *testing.T) { synctest.Test(t, testClockLooksWriteNothing) }

func testClockLooksWriteNothing(t *testing.T) {
	clock := newWallClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"}, bourse.Schedule{Name: "s", Cron: "0 0 1 6 *"})
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", DeliverAt: clock.Now().Add(30 * day)}))
	synctest.Wait()
	records := inspect.Stats(t, b).Storage.Records
	for limit := clock.TestClock.Now().Add(day); brokertest.Step(clock.TestClock, limit); {
		brokertest.Rest(clock.TestClock)
	}
	require.Equal(t, records, inspect.Stats(t, b).Storage.Records)
}

// A schedule that is updated while the clock is set back before its last run continues from now.
func TestClockSetBackBeforeUpdate(t *testing.T) {
	for _, row := range []struct{ ahead, back time.Duration }{{0, time.Hour}, {10 * day, 0}} {
		t.Run(row.ahead.String(), func(t *testing.T) {
			clock := bourse.NewTestClock(newYear)
			opts := bourse.Options{Dir: simulatedDir(t), Clock: clock}
			s := bourse.Schedule{Name: "s", Cron: "0 3 * * *", Message: bourse.Message{RoutingKey: "q"}}
			b := open(t, opts, bourse.Queue{Name: "q"}, s)
			clock.Set(newYear.Add(row.ahead))
			clock.Advance(3*time.Hour + time.Second)
			_, err := b.Purge(ctx, "q")
			require.NoError(t, err)
			clock.Set(newYear.Add(clock.Elapsed() - row.back))
			s.Cron = "*/10 * * * *"
			require.NoError(t, b.Update(ctx, s))
			clock.Advance(time.Hour)
			require.Equal(t, 6, stats(t, b, "q").Ready)
			require.NoError(t, b.Close())
			require.NoError(t, open(t, opts).Close())
		})
	}
}

// The first transient message after the computer has been suspended gets its full delay.
func TestClockSetBeforeTransient(t *testing.T) {
	for range 20 {
		clock := bourse.NewTestClock(newYear)
		b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"})
		clock.Set(newYear.Add(8 * time.Hour))
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", TTL: time.Hour, Transient: true}))
		clock.Advance(time.Second)
		require.Equal(t, 1, stats(t, b, "q").Ready)
	}
}

// A message that is published right after an open is timed by the clock of that open, also with a log for each queue.
func TestClockSetBeforeAnOpen(t *testing.T) { synctest.Test(t, testClockSetBeforeAnOpen) }

func testClockSetBeforeAnOpen(t *testing.T) {
	dir, clock := simulatedDir(t), newWallClock()
	begin := func() *bourse.Broker {
		e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: simulatedDisk(dir)})
		require.NoError(t, err)
		return open(t, bourse.Options{Engine: brokertest.PerQueue(e), Clock: clock})
	}
	for range testenv.Quick(2, 10) {
		b := begin()
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		clock.set(8 * time.Hour)
		send(t, b, "q", "before")
		require.NoError(t, b.Close())
		b = begin()
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Delay: time.Hour}))
		clock.pass(time.Hour)
		require.Equal(t, 2, stats(t, b, "q").Ready)
		require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
		require.NoError(t, b.Close())
	}
}

// A message that was delayed while the clock was wrong can be published again unchanged.
func TestClockSetBeforeRepublish(t *testing.T) {
	clock := bourse.NewTestClock(newYear.Add(2 * time.Hour))
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"})
	clock.Set(newYear)
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Delay: time.Minute}))
	clock.Advance(time.Minute)
	require.NoError(t, b.Publish(ctx, mustGet(t, b, "q").Message))
	require.Equal(t, 1, stats(t, b, "q").Ready)
}

// The computer has been suspended, and the broker has not read the clock since.
func TestClockSetUnseen(t *testing.T) { synctest.Test(t, testClockSetUnseen) }

func testClockSetUnseen(t *testing.T) {
	clock := newWallClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", AckDeadline: time.Hour}, bourse.Queue{Name: "cron"})
	clock.set(60*time.Hour + 30*time.Minute)
	send(t, b, "q", "a")
	require.Equal(t, time.Hour, mustGet(t, b, "q").Deadline().Sub(clock.Now()))
	require.NoError(t, b.Declare(ctx, bourse.Schedule{
		Name: "s", Cron: "@hourly", CatchUp: bourse.CatchUpAll, Message: bourse.Message{RoutingKey: "cron"}}))
	clock.pass(time.Minute)
	require.Zero(t, stats(t, b, "cron").Ready, "a new schedule has missed nothing")
}

// With a test clock in the far future, a handler still gets its full time.
func TestClockOfAFarFuture(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		<-time.After(102 * 366 * day)
		b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
		send(t, b, "q", "a")
		run, stop := context.WithCancel(ctx)
		require.NoError(t, b.Work(run, "q", func(ctx context.Context, _ *bourse.Delivery) error {
			synctest.Wait()
			require.NoError(t, ctx.Err(), "it has just begun")
			stop()
			return nil
		}, bourse.WorkOptions{}))
	})
}

// Downtime counts as elapsed, also after a clock far in the future, and across the year below which a clock counts as having lost its time.
func TestClockCountsDowntime(t *testing.T) {
	for name, row := range map[string]struct {
		start time.Time
		years int // by which a clock was wrong once
	}{
		"behind a far clock": {newYear, 100},
		"into 2025":          {time.Date(2024, 12, 31, 23, 30, 0, 0, time.UTC), 0},
	} {
		testenv.InBubble(t, name, func(t *testing.T) {
			dir, far, clock := simulatedDir(t), newWallClock(), bourse.NewTestClock(row.start)
			far.set(row.start.AddDate(row.years, 0, 0).Sub(far.Now()))
			require.NoError(t, open(t, bourse.Options{Dir: dir, Clock: clock}, bourse.Queue{Name: "q"}).Close())
			if row.years > 0 {
				require.NoError(t, open(t, bourse.Options{Dir: dir, Clock: far}).Close())
			}
			b := open(t, bourse.Options{Dir: dir, Clock: clock})
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Delay: time.Hour}))
			require.NoError(t, b.Close())
			clock.Set(clock.Now().Add(2 * time.Hour))
			b = open(t, bourse.Options{Dir: dir, Clock: clock})
			advance(t, b, clock, time.Second)
			require.Equal(t, 1, stats(t, b, "q").Ready)
		})
	}
}

// Goal: after Advance, a test sees what a broker would have done in that time, with each event at its due time. Method: timers of each
// kind, alone and in chains, in a log in memory, on disk and per queue. The test inspects them with calls that do not wait.

var newYear = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// Each kind of timer is exact to the nanosecond.
func TestClockAdvance(t *testing.T) {
	for _, place := range []string{"memory", "disk", "transient queue", "transient message"} {
		t.Run(place, func(t *testing.T) {
			clock := bourse.NewTestClock(newYear)
			opts := bourse.Options{Clock: clock}
			if place != "memory" {
				opts.Dir = simulatedDir(t)
			}
			b := open(t, opts)
			queue := func(q bourse.Queue) {
				q.Transient = place == "transient queue"
				require.NoError(t, b.Declare(ctx, q))
			}
			publish := func(m bourse.Message) {
				m.Transient = place == "transient message"
				require.NoError(t, b.Publish(ctx, m))
			}
			// until checks that something happens when d has passed, and no earlier.
			until := func(d time.Duration, what func() bool) {
				t.Helper()
				clock.Advance(d - 1)
				require.False(t, what())
				clock.Advance(1)
				require.True(t, what())
			}
			ready := func(queue string, n int) func() bool { return func() bool { return stats(t, b, queue).Ready == n } }

			queue(bourse.Queue{Name: "delay"})
			publish(bourse.Message{RoutingKey: "delay", Delay: 24 * time.Hour})
			until(24*time.Hour, ready("delay", 1))
			mustGet(t, b, "delay")

			queue(bourse.Queue{Name: "ttl"})
			publish(bourse.Message{RoutingKey: "ttl", TTL: time.Hour})
			until(time.Hour, ready("ttl", 0))

			queue(bourse.Queue{Name: "retry", Retry: bourse.Backoff{Min: time.Minute, Max: time.Hour}, MaxRetries: 2})
			publish(bourse.Message{RoutingKey: "retry"})
			require.NoError(t, mustGet(t, b, "retry").Nack()) // which does not wait
			until(time.Minute, ready("retry", 1))
			require.NoError(t, mustGet(t, b, "retry").Nack())
			until(2*time.Minute, ready("retry", 1))
			require.NoError(t, mustGet(t, b, "retry").Nack())
			clock.Advance(0)
			require.Equal(t, 1, stats(t, b, bourse.ParkingQueue).Ready, "it has come where the dead go")

			queue(bourse.Queue{Name: "deadline", AckDeadline: time.Minute})
			publish(bourse.Message{RoutingKey: "deadline"})
			late := mustGet(t, b, "deadline")
			require.Equal(t, clock.Now().Add(time.Minute), late.Deadline().UTC())
			until(time.Minute, func() bool { return stats(t, b, "deadline").TimedOut == 1 })
			require.Error(t, late.AckSync(ctx))
			require.Equal(t, 1, mustGet(t, b, "deadline").Failures)

			waiting, err := b.Subscribe(ctx, "delay", bourse.SubscribeOptions{})
			require.NoError(t, err)
			publish(bourse.Message{RoutingKey: "delay", Delay: time.Hour})
			clock.Advance(time.Hour)
			require.NoError(t, next(t, waiting).Ack())
		})
	}
}

// A message expires, goes to another queue and expires there too, while schedules run all the time.
func TestClockAdvanceChains(t *testing.T) {
	clock := bourse.NewTestClock(newYear)
	b := open(t, bourse.Options{Dir: simulatedDir(t), Clock: clock}, bourse.Exchange{Name: "dead"},
		bourse.Queue{Name: "first", DeadLetter: bourse.DeadLetter{Exchange: "dead"}},
		bourse.Queue{Name: "second", TTL: time.Minute}, bourse.Binding{Exchange: "dead", Queue: "second", Key: "first"},
		bourse.Queue{Name: "hours"}, bourse.Schedule{Name: "h", Cron: "@hourly", Message: bourse.Message{RoutingKey: "hours"}},
		bourse.Queue{Name: "ticks"}, bourse.Schedule{Name: "t", Every: 7 * time.Minute, Message: bourse.Message{RoutingKey: "ticks"}})
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "first", TTL: 10 * time.Second}))
	clock.Advance(70*time.Second - 1)
	require.Equal(t, 1, stats(t, b, "second").Ready)
	clock.Advance(1)
	require.Equal(t, 0, stats(t, b, "second").Ready)
	clock.Advance(4*time.Hour - 70*time.Second)
	require.Equal(t, []string{"h@2030-01-01T01:00:00Z", "h@2030-01-01T02:00:00Z", "h@2030-01-01T03:00:00Z", "h@2030-01-01T04:00:00Z"},
		fires(t, b, "hours"))
	require.Equal(t, 4*60/7, stats(t, b, "ticks").Ready)
	for _, s := range inspect.Stats(t, b).Schedules {
		require.Zero(t, s.Skipped, s.Name)
	}
}

// A correction of the clock moves the timers that have a time of day, and no others.
func TestClockSet(t *testing.T) {
	clock := bourse.NewTestClock(newYear)
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "delay"}, bourse.Queue{Name: "date"}, bourse.Queue{Name: "cron"},
		bourse.Schedule{Name: "s", Cron: "0 12 * * *", Message: bourse.Message{RoutingKey: "cron"}})
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "delay", Delay: time.Hour}))
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "date", DeliverAt: newYear.Add(time.Hour)}))
	clock.Set(newYear.Add(2 * time.Hour))
	require.Equal(t, []int{0, 1, 0}, []int{stats(t, b, "delay").Ready, stats(t, b, "date").Ready, stats(t, b, "cron").Ready})
	clock.Set(newYear.Add(11 * time.Hour))
	clock.Advance(time.Hour - 1)
	require.Equal(t, []int{0, 1, 0}, []int{stats(t, b, "delay").Ready, stats(t, b, "date").Ready, stats(t, b, "cron").Ready})
	clock.Advance(1)
	require.Equal(t, []int{1, 1, 1}, []int{stats(t, b, "delay").Ready, stats(t, b, "date").Ready, stats(t, b, "cron").Ready})
}
