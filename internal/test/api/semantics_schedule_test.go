package api_test

// Goal: each run of a schedule publishes one message, whose ID has the scheduled time, whatever restarts and clock corrections occur.
// Missed runs follow CatchUp. Method: a test clock, which moves through years where necessary. Package cron tests the meaning of
// expressions.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// fires drains queue and returns the IDs of its messages.
func fires(t require.TestingT, b *bourse.Broker, queue string) (ids []string) {
	for {
		d, err := b.Get(ctx, queue)
		if err != nil {
			require.ErrorIs(t, err, bourse.ErrEmpty)
			return ids
		}
		name, at, _ := strings.Cut(d.ID, "@")
		fire, err := time.Parse(time.RFC3339Nano, at)
		require.NoError(t, err)
		require.True(t, fire.Equal(d.Timestamp), "%s is stamped %v", d.ID, d.Timestamp)
		require.NotEmpty(t, name)
		ids = append(ids, d.ID)
		require.NoError(t, d.Ack())
	}
}

// hours returns the IDs of the runs of "s" at the given hours after the start of 2030.
func hours(ns ...int) (ids []string) {
	for _, n := range ns {
		ids = append(ids, "s@"+time.Date(2030, 1, 1, n, 0, 0, 0, time.UTC).Format(time.RFC3339))
	}
	return ids
}

func schedule(t require.TestingT, b *bourse.Broker, name string) bourse.ScheduleStats {
	for _, s := range inspect.Stats(t, b).Schedules {
		if s.Name == name {
			return s
		}
	}
	require.Fail(t, "no such schedule", name)
	return bourse.ScheduleStats{}
}

// The scheduler writes the first time of a schedule into the log a moment after Declare. Stats does not depend on that.
func TestSemanticsScheduleHasANextAtOnce(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock})
	stopScheduler(b)
	require.NoError(t, b.Declare(ctx, bourse.Schedule{Name: "every", Every: time.Minute},
		bourse.Schedule{Name: "cron", Cron: "0 3 * * *", TimeZone: "Europe/Berlin"}))
	require.Equal(t, time.Minute, schedule(t, b, "every").Next.Sub(clock.Now()))
	require.Equal(t, 2*time.Hour, schedule(t, b, "cron").Next.Sub(clock.Now()))
	require.NoError(t, b.Update(ctx, bourse.Schedule{Name: "cron", Cron: "0 5 * * *"}))
	require.Equal(t, 5*time.Hour, schedule(t, b, "cron").Next.Sub(clock.Now()))
}

func TestSemanticsScheduleRuns(t *testing.T) {
	clock := newClock()
	s := bourse.Schedule{Name: "s", Cron: "0 * * * *", Message: bourse.Message{
		Exchange: "all", RoutingKey: "k", Priority: 3, TTL: time.Hour * 24, Headers: map[string]any{"a": "b"}, Body: []byte("body"),
	}}
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "one", Priorities: 5}, bourse.Queue{Name: "two"},
		bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Binding{Exchange: "all", Queue: "one"},
		bourse.Binding{Exchange: "all", Queue: "two"}, s)
	start := clock.Now()
	barrier(t, b, clock)
	require.Equal(t, bourse.ScheduleStats{Name: "s", Next: time.Unix(0, start.Add(time.Hour).UnixNano())}, schedule(t, b, "s"))
	advance(t, b, clock, time.Hour-1)
	require.Zero(t, stats(t, b, "one").Ready)
	advance(t, b, clock, 1)
	d, err := b.Get(ctx, "one")
	require.NoError(t, err)
	require.True(t, d.Timestamp.Equal(start.Add(time.Hour)))
	require.Equal(t, []any{"s@2030-01-01T01:00:00Z", "all", "k", uint8(3), 24 * time.Hour, "b", "body"},
		[]any{d.ID, d.Exchange, d.RoutingKey, d.Priority, d.TTL, d.Headers["a"], string(d.Body)})
	require.NoError(t, d.Ack())
	require.Equal(t, hours(1), fires(t, b, "two"))
	advance(t, b, clock, 3*time.Hour)
	require.Equal(t, hours(2, 3, 4), fires(t, b, "one"))
	require.Equal(t, hours(2, 3, 4), fires(t, b, "two"))
	st := schedule(t, b, "s")
	require.True(t, st.Next.Equal(start.Add(5*time.Hour)) && st.Last.Equal(start.Add(4*time.Hour)), "%+v", st)
	require.EqualValues(t, 4, st.Fired)
	require.Zero(t, st.Skipped+st.Unroutable)

	// Declaring the schedule again changes nothing, and after Delete it no longer runs.
	require.NoError(t, b.Declare(ctx, s))
	require.NoError(t, b.CheckContext(ctx, s))
	advance(t, b, clock, 30*time.Minute)
	require.NoError(t, b.Declare(ctx, s))
	require.Equal(t, st, schedule(t, b, "s"))
	require.NoError(t, b.Delete(ctx, bourse.Schedule{Name: "s"}, bourse.Schedule{Name: "never was"}))
	require.ErrorIs(t, b.CheckContext(ctx, s), bourse.ErrNotFound)
	advance(t, b, clock, 24*time.Hour)
	require.Empty(t, fires(t, b, "one"))
	require.Empty(t, inspect.Stats(t, b).Schedules)
	require.Zero(t, brokertest.Pending(clock))
}

// Three schedules run for a year in a zone with daylight saving time, each exactly at its times.
func TestSemanticsScheduleOverAYear(t *testing.T) {
	testenv.NotQuick(t)
	clock := newClock()
	zone, err := time.LoadLocation("America/New_York")
	require.NoError(t, err)
	to := func(queue string) bourse.Message { return bourse.Message{RoutingKey: queue} }
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "night"}, bourse.Queue{Name: "week"}, bourse.Queue{Name: "rate"},
		bourse.Schedule{Name: "night", Cron: "30 2 * * *", TimeZone: "America/New_York", Message: to("night")},
		bourse.Schedule{Name: "week", Cron: "0 9 * * MON", TimeZone: "America/New_York", Message: to("week")},
		bourse.Schedule{Name: "rate", Every: 17 * time.Hour, Message: to("rate")})
	start := clock.Now()
	end := start.AddDate(1, 0, 0)
	advance(t, b, clock, end.Sub(start))

	var want []string
	for day := start; day.Before(end); day = day.AddDate(0, 0, 1) {
		at := time.Date(2030, 1, day.YearDay(), 2, 30, 0, 0, zone)
		switch day.Format("01-02") {
		case "03-10": // the clocks go from two to three
			at = time.Date(2030, 3, 10, 3, 0, 0, 0, zone)
		case "11-03": // half past one comes twice, half past two once
		}
		want = append(want, "night@"+at.UTC().Format(time.RFC3339))
	}
	require.Equal(t, want, fires(t, b, "night"))
	want = nil
	for day := time.Date(2030, 1, 7, 9, 0, 0, 0, zone); day.Before(end); day = day.AddDate(0, 0, 7) {
		want = append(want, "week@"+day.UTC().Format(time.RFC3339))
	}
	require.Equal(t, want, fires(t, b, "week"))
	want = nil
	for at := start.Add(17 * time.Hour); !at.After(end); at = at.Add(17 * time.Hour) {
		want = append(want, "rate@"+at.Format(time.RFC3339))
	}
	require.Equal(t, want, fires(t, b, "rate"))
	for _, s := range inspect.Stats(t, b).Schedules {
		require.Zero(t, s.Skipped+s.Unroutable, "%+v", s)
	}
}

// policies lists for each CatchUp the runs, in hours, that are published after five and a half hours of downtime.
var policies = []struct {
	policy  bourse.CatchUp
	late    time.Duration // after the fifth time that was missed
	want    []string
	skipped uint64
}{
	{bourse.CatchUpSkip, 30 * time.Minute, nil, 5},
	{bourse.CatchUpSkip, 30 * time.Second, hours(7), 4},
	{bourse.CatchUpSkip, 0, hours(7), 4},
	{bourse.CatchUpOne, 30 * time.Minute, hours(7), 4},
	{bourse.CatchUpAll, 30 * time.Minute, hours(3, 4, 5, 6, 7), 0},
	{bourse.CatchUpAll, 0, hours(3, 4, 5, 6, 7), 0},
}

func TestSemanticsScheduleAfterADownTime(t *testing.T) {
	for _, row := range policies {
		t.Run(fmt.Sprint(row.policy, row.late), func(t *testing.T) {
			clock, dir := newClock(), simulatedDir(t)
			s := bourse.Schedule{Name: "s", Every: time.Hour, CatchUp: row.policy, Message: bourse.Message{RoutingKey: "q"}}
			b := open(t, bourse.Options{Clock: clock, Dir: dir}, bourse.Queue{Name: "q"}, s)
			advance(t, b, clock, 2*time.Hour+30*time.Minute)
			require.Equal(t, hours(1, 2), fires(t, b, "q"))
			require.NoError(t, b.Close())
			brokertest.Step(clock, clock.Now().Add(4*time.Hour+30*time.Minute+row.late)) // nothing is set
			b = open(t, bourse.Options{Clock: clock, Dir: dir}, s)
			barrier(t, b, clock)
			require.Equal(t, row.want, fires(t, b, "q"))
			st := schedule(t, b, "s")
			require.Equal(t, []uint64{2 + uint64(len(row.want)), row.skipped}, []uint64{st.Fired, st.Skipped})
			advance(t, b, clock, 2*time.Hour-row.late)
			require.Equal(t, hours(8, 9), fires(t, b, "q"), "and on as before")
			require.NoError(t, b.Close())
		})
	}
}

// A clock that jumps ahead is treated like downtime.
func TestSemanticsScheduleAfterAJump(t *testing.T) {
	for _, row := range policies {
		t.Run(fmt.Sprint(row.policy, row.late), func(t *testing.T) {
			clock := newClock()
			b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"}, bourse.Schedule{Name: "s", Cron: "@hourly",
				CatchUp: row.policy, Message: bourse.Message{RoutingKey: "q"}})
			advance(t, b, clock, 2*time.Hour+30*time.Minute)
			require.Equal(t, hours(1, 2), fires(t, b, "q"))
			brokertest.Jump(t, b, clock, 4*time.Hour+30*time.Minute+row.late)
			require.Equal(t, row.want, fires(t, b, "q"))
			require.Equal(t, row.skipped, schedule(t, b, "s").Skipped)
		})
	}
}

// A schedule with CatchUpAll misses a year. The latest thousand runs are published, and the others are counted up to a limit.
func TestSemanticsScheduleCatchesUpToALimit(t *testing.T) {
	testenv.OnlyLong(t)
	clock, dir := newClock(), simulatedDir(t)
	s := bourse.Schedule{Name: "s", Cron: "0 * * * *", CatchUp: bourse.CatchUpAll, Message: bourse.Message{RoutingKey: "q"}}
	b := open(t, bourse.Options{Clock: clock, Dir: dir}, bourse.Queue{Name: "q"}, s)
	barrier(t, b, clock)
	require.NoError(t, b.Close())
	brokertest.Step(clock, clock.Now().Add(365*24*time.Hour))
	b = open(t, bourse.Options{Clock: clock, Dir: dir}, s)
	barrier(t, b, clock)
	ids := fires(t, b, "q")
	require.Len(t, ids, bourse.MaxCatchUp)
	require.Equal(t, hours(365*24-999, 365*24), []string{ids[0], ids[999]})
	require.EqualValues(t, 365*24-1000, schedule(t, b, "s").Skipped)
}

// Setting the clock back repeats no run, whether the broker is open or restarts.
func TestSemanticsScheduleSetBack(t *testing.T) {
	clock, dir := newClock(), simulatedDir(t)
	s := bourse.Schedule{Name: "s", Cron: "@hourly", CatchUp: bourse.CatchUpAll, Message: bourse.Message{RoutingKey: "q"}}
	b := open(t, bourse.Options{Clock: wallOnly(clock), Dir: dir}, bourse.Queue{Name: "q"}, s)
	advance(t, b, clock, 3*time.Hour)
	require.Equal(t, hours(1, 2, 3), fires(t, b, "q"))
	require.NoError(t, b.Close())
	brokertest.Skip(clock, -150*time.Minute)
	b = open(t, bourse.Options{Clock: wallOnly(clock), Dir: dir}, s)
	advance(t, b, clock, 210*time.Minute-1)
	require.Empty(t, fires(t, b, "q"))
	brokertest.Skip(clock, -time.Hour)
	advance(t, b, clock, time.Hour)
	require.Empty(t, fires(t, b, "q"))
	advance(t, b, clock, 1)
	require.Equal(t, hours(4), fires(t, b, "q"))
}

// A crash at any time neither repeats nor loses a run.
func TestSemanticsScheduleOverCrashes(t *testing.T) {
	clock, fs := newClock(), newHeldFS()
	s := bourse.Schedule{Name: "s", Every: time.Hour, CatchUp: bourse.CatchUpAll, Message: bourse.Message{RoutingKey: "q"}}
	b, err := bourse.NewBroker(ctx, bourse.Options{Clock: clock, Engine: onFS(t, fs)})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}, s))
	var want []int
	for i := range 20 {
		advance(t, b, clock, time.Hour)
		want = append(want, i+1)
		next, err := bourse.NewBroker(ctx, bourse.Options{Clock: clock, Engine: onFS(t, crashed(fs.MemFS))})
		require.NoError(t, err)
		barrier(t, next, clock)
		require.Equal(t, hours(want...), fires(t, next, "q"))
		require.NoError(t, next.Close())
	}
	require.NoError(t, b.Close())
}

// Unroutable runs are counted, and the schedule continues.
func TestSemanticsScheduleUnroutable(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"},
		bourse.Schedule{Name: "s", Every: time.Hour, Message: bourse.Message{Exchange: "later", RoutingKey: "k"}})
	require.Equal(t, `exchange "later": no such exchange`, schedule(t, b, "s").NoRoute, "before the first run")
	advance(t, b, clock, time.Hour)
	require.NoError(t, b.Declare(ctx, bourse.Exchange{Name: "later"}))
	require.Equal(t, `exchange "later": no binding leads to a queue for key "k"`, schedule(t, b, "s").NoRoute)
	advance(t, b, clock, time.Hour)
	st := schedule(t, b, "s")
	require.Equal(t, []uint64{0, 2}, []uint64{st.Fired, st.Unroutable})
	require.NoError(t, b.Declare(ctx, bourse.Binding{Exchange: "later", Queue: "q", Key: "k"}))
	advance(t, b, clock, time.Hour)
	require.Equal(t, hours(3), fires(t, b, "q"))
	require.Empty(t, schedule(t, b, "s").NoRoute)
	require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
	advance(t, b, clock, time.Hour)
	st = schedule(t, b, "s")
	require.Equal(t, []uint64{1, 3}, []uint64{st.Fired, st.Unroutable})
	require.Zero(t, inspect.Stats(t, b).Unroutable, "which is of publishes")
}

// With a log for each queue, a run reaches all its queues under one ID.
func TestSemanticsScheduleOverShards(t *testing.T) {
	clock := newClock()
	local, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: new(storage.MemFS), SegmentBytes: 1 << 20})
	require.NoError(t, err)
	b := open(t, bourse.Options{Clock: clock, Engine: brokertest.PerQueue(local)}, bourse.Queue{Name: "one"}, bourse.Queue{Name: "two"},
		bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Binding{Exchange: "all", Queue: "one"},
		bourse.Binding{Exchange: "all", Queue: "two"},
		bourse.Schedule{Name: "s", Every: time.Hour, Message: bourse.Message{Exchange: "all"}},
		bourse.Schedule{Name: "none", Every: time.Hour, Message: bourse.Message{Exchange: "none"}})
	advance(t, b, clock, 3*time.Hour)
	require.Equal(t, hours(1, 2, 3), fires(t, b, "one"))
	require.Equal(t, hours(1, 2, 3), fires(t, b, "two"))
	require.EqualValues(t, 3, schedule(t, b, "s").Fired)
	require.EqualValues(t, 3, schedule(t, b, "none").Unroutable)
}

// Transient queues get their copy too, alone or beside others.
func TestSemanticsScheduleToTransientQueues(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "kept"}, bourse.Queue{Name: "memory", Transient: true},
		bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Binding{Exchange: "all", Queue: "kept"},
		bourse.Binding{Exchange: "all", Queue: "memory"},
		bourse.Schedule{Name: "s", Every: time.Hour, Message: bourse.Message{Exchange: "all"}},
		bourse.Schedule{Name: "r", Every: time.Hour, Message: bourse.Message{RoutingKey: "memory"}})
	advance(t, b, clock, 2*time.Hour)
	require.Equal(t, hours(1, 2), fires(t, b, "kept"))
	require.Len(t, fires(t, b, "memory"), 4)
	for _, s := range inspect.Stats(t, b).Schedules {
		require.EqualValues(t, 2, s.Fired)
	}
}

// A run that meets a full disk is late, but not lost.
func TestSemanticsScheduleOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		local, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: new(storage.MemFS), SegmentBytes: 1 << 20})
		require.NoError(t, err)
		e := &crammedEngine{Engine: local}
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"},
			bourse.Schedule{Name: "s", Every: time.Minute, Message: bourse.Message{RoutingKey: "q"}}))
		start := time.Now()
		<-time.After(90 * time.Second)
		require.Len(t, fires(t, b, "q"), 1)
		e.full.Store(true)
		<-time.After(40 * time.Second)
		e.full.Store(false)
		<-time.After(5 * time.Second)
		synctest.Wait()
		require.Equal(t, []string{"s@" + start.Add(2*time.Minute).UTC().Format(time.RFC3339)}, fires(t, b, "q"))
		st := schedule(t, b, "s")
		require.Equal(t, []uint64{2, 0}, []uint64{st.Fired, st.Skipped})
		require.NoError(t, b.Close())
	})
}

// A full queue delays a run, and the other queues still get it once: the transient queues at once, and those in the same log together with
// the full queue.
func TestSemanticsScheduleToAFullQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
		require.NoError(t, err)
		ds := []bourse.Declaration{
			bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Queue{Name: "kept"}, bourse.Queue{Name: "memory", Transient: true},
			bourse.Queue{Name: "full", MaxMessages: 1}, bourse.Queue{Name: "full memory", MaxMessages: 1, Transient: true},
			bourse.Schedule{Name: "s", Every: time.Minute, CatchUp: bourse.CatchUpAll, Message: bourse.Message{Exchange: "all"}},
		}
		queues := []string{"kept", "memory", "full", "full memory"}
		for _, q := range queues {
			ds = append(ds, bourse.Binding{Exchange: "all", Queue: q})
		}
		require.NoError(t, b.Declare(ctx, ds...))
		minute := func(n int) string {
			return "s@" + time.Date(2000, 1, 1, 0, n, 0, 0, time.UTC).Format(time.RFC3339)
		}
		<-time.After(3*time.Minute + 10*time.Second)
		synctest.Wait()
		got := map[string][]string{}
		for n := range 3 {
			for _, q := range []string{"full", "full memory"} { // one after the other gets room
				got[q] = append(got[q], fires(t, b, q)...)
				<-time.After(5 * time.Second)
				synctest.Wait()
			}
			require.EqualValues(t, min(n+2, 3), schedule(t, b, "s").Fired)
		}
		for _, q := range queues {
			all := append(got[q], fires(t, b, q)...)
			require.Equal(t, []string{minute(1), minute(2), minute(3)}, all, q)
		}
		require.NoError(t, b.Close())
	})
}

// With the system clock, a schedule runs at its times and does not poll in between.
func TestSemanticsScheduleBySystemClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"},
			bourse.Schedule{Name: "s", Cron: "*/10 * * * * *", Message: bourse.Message{RoutingKey: "q"}}))
		stop, end := context.WithCancel(ctx)
		var got []string
		require.NoError(t, b.Work(stop, "q", func(_ context.Context, d *bourse.Delivery) error {
			if !time.Now().Equal(d.Timestamp) {
				return errors.New("not at its time")
			}
			got = append(got, d.ID)
			if len(got) == 5 {
				end()
			}
			return nil
		}, bourse.WorkOptions{}))
		require.Equal(t, "s@2000-01-01T00:00:50Z", got[4])
		records := inspect.Stats(t, b).Storage.Records
		<-time.After(100 * time.Second)
		synctest.Wait()
		require.EqualValues(t, 20, inspect.Stats(t, b).Storage.Records-records, "a tick and a run each")
		require.NoError(t, b.Close())
	})
}

// minutes returns the IDs of the runs of "s" at the given minutes after start.
func minutes(start time.Time, ns ...int) (ids []string) {
	for _, n := range ns {
		ids = append(ids, "s@"+start.Add(time.Duration(n)*time.Minute).UTC().Format(time.RFC3339))
	}
	return ids
}

// Changed times count from the Update, and unchanged times continue. The message is the new one, and the counters stay.
func TestSemanticsUpdateSchedule(t *testing.T) {
	to := func(queue string) bourse.Message { return bourse.Message{RoutingKey: queue} }
	for _, row := range []struct {
		name     string
		from, to bourse.Schedule
		want     []int // minutes of the runs after the change at 2:30, until 6:00
	}{
		{"a later hour", bourse.Schedule{Cron: "0 * * * *"}, bourse.Schedule{Cron: "45 * * * *"}, []int{165, 225, 285, 345}},
		{"an earlier hour", bourse.Schedule{Cron: "0 3 * * *"}, bourse.Schedule{Cron: "0 2 * * *"}, nil},
		{"an hour that is still to come", bourse.Schedule{Cron: "0 2 * * *"}, bourse.Schedule{Cron: "0 3 * * *"}, []int{180}},
		{"a time zone", bourse.Schedule{Cron: "0 0 * * *"}, bourse.Schedule{Cron: "0 0 * * *", TimeZone: "America/Sao_Paulo"}, []int{180}},
		{"a rate", bourse.Schedule{Every: time.Hour}, bourse.Schedule{Every: 50 * time.Minute}, []int{200, 250, 300, 350}},
		{"from a rate", bourse.Schedule{Every: time.Hour}, bourse.Schedule{Cron: "@hourly"}, []int{180, 240, 300, 360}},
		{"only the message", bourse.Schedule{Every: 100 * time.Minute}, bourse.Schedule{Every: 100 * time.Minute}, []int{200, 300}},
		{"once a year to daily", bourse.Schedule{Cron: "0 1 1 1 *"}, bourse.Schedule{Cron: "0 5 * * *"}, []int{300}},
	} {
		t.Run(row.name, func(t *testing.T) {
			clock, fs := newClock(), newHeldFS()
			row.from.Message = to("old")
			row.from.Name = "s"
			row.to.Message = to("new")
			row.to.Name = "s"
			start := clock.Now()
			b := open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)}, bourse.Queue{Name: "old"}, bourse.Queue{Name: "new"}, row.from)
			advance(t, b, clock, 150*time.Minute)
			before, old := schedule(t, b, "s"), fires(t, b, "old")
			require.Len(t, old, int(before.Fired))
			require.NoError(t, b.Update(ctx, row.to))
			require.NoError(t, b.Declare(ctx, row.to), "it is so now")
			require.ErrorIs(t, b.CheckContext(ctx, row.from), bourse.ErrPrecondition)
			barrier(t, b, clock)
			after := schedule(t, b, "s")
			require.Equal(t, []any{before.Last, before.Fired, before.Skipped}, []any{after.Last, after.Fired, after.Skipped})
			require.NoError(t, b.Update(ctx, row.to))
			require.Equal(t, after, schedule(t, b, "s"), "an equal one changes nothing")

			// The same happens where the power has failed just then.
			next := open(t, bourse.Options{Clock: clock, Engine: onFS(t, crashed(fs.MemFS))})
			barrier(t, next, clock)
			require.Equal(t, after, schedule(t, next, "s"))
			require.NoError(t, next.Close())
			advance(t, b, clock, 210*time.Minute)
			require.Equal(t, minutes(start, row.want...), fires(t, b, "new"))
			require.Empty(t, fires(t, b, "old"))
			require.EqualValues(t, int(before.Fired)+len(row.want), schedule(t, b, "s").Fired)
		})
	}
}

// A run that was due before the Update but blocked by a full queue publishes the new message. Later runs follow the new times.
func TestSemanticsUpdateScheduleThatIsDue(t *testing.T) {
	for _, row := range []struct {
		name    string
		to      bourse.Schedule
		want    []int // minutes: 2 was due when the change came, four and a half after the start; until 8
		skipped uint64
	}{
		{"the same times, all", bourse.Schedule{Every: time.Minute, CatchUp: bourse.CatchUpAll}, []int{2, 3, 4, 5, 6, 7, 8}, 0},
		{"the same times, the last", bourse.Schedule{Every: time.Minute, CatchUp: bourse.CatchUpOne}, []int{4, 5, 6, 7, 8}, 2},
		{"other times, all", bourse.Schedule{Cron: "1-59/2 * * * *", CatchUp: bourse.CatchUpAll}, []int{2, 3, 5, 7}, 0},
		{"other times, the last", bourse.Schedule{Cron: "1-59/2 * * * *", CatchUp: bourse.CatchUpOne}, []int{3, 5, 7}, 1},
		{"rarer", bourse.Schedule{Cron: "7 * * * *", CatchUp: bourse.CatchUpOne}, []int{2, 7}, 0},
		{"a slower rate", bourse.Schedule{Every: 5 * time.Minute, CatchUp: bourse.CatchUpOne}, []int{2, 7}, 0},
		{"too late", bourse.Schedule{Cron: "7 * * * *", CatchUp: bourse.CatchUpSkip}, []int{7}, 1},
	} {
		t.Run(row.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
				require.NoError(t, err)
				require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "full", MaxMessages: 1}, bourse.Queue{Name: "q"},
					bourse.Schedule{Name: "s", Every: time.Minute, Message: bourse.Message{RoutingKey: "full"}}))
				start := time.Now()
				<-time.After(4*time.Minute + 30*time.Second)
				require.EqualValues(t, 1, schedule(t, b, "s").Fired)
				row.to.Name = "s"
				row.to.Message = bourse.Message{RoutingKey: "q"}
				require.NoError(t, b.Update(ctx, row.to))
				<-time.After(3*time.Minute + 45*time.Second)
				synctest.Wait()
				require.Equal(t, minutes(start, row.want...), fires(t, b, "q"))
				require.Equal(t, minutes(start, 1), fires(t, b, "full"))
				st := schedule(t, b, "s")
				require.Equal(t, []uint64{1 + uint64(len(row.want)), row.skipped}, []uint64{st.Fired, st.Skipped})
				require.NoError(t, b.Close())
			})
		})
	}
}

// Runs are blocked at one full queue when the Update comes. A transient queue that already has them gets no second copy. With CatchUpOne
// the second run has replaced the first, which comes back with CatchUpAll.
func TestSemanticsUpdateScheduleThatIsHalfDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
		require.NoError(t, err)
		s := bourse.Schedule{Name: "s", Every: time.Hour, CatchUp: bourse.CatchUpOne, Message: bourse.Message{Exchange: "all"}}
		require.NoError(t, b.Declare(ctx, s, bourse.Exchange{Name: "all", Kind: bourse.Fanout},
			bourse.Queue{Name: "memory", Transient: true}, bourse.Binding{Exchange: "all", Queue: "memory"},
			bourse.Queue{Name: "full", MaxMessages: 1}, bourse.Binding{Exchange: "all", Queue: "full"}))
		start := time.Now()
		send(t, b, "full", "in the way")
		<-time.After(2*time.Hour + 10*time.Second)
		s.CatchUp = bourse.CatchUpAll
		require.NoError(t, b.Update(ctx, s))
		_, err = b.Purge(ctx, "full")
		require.NoError(t, err)
		for _, fire := range []int{60, 120} {
			<-time.After(10 * time.Second)
			synctest.Wait()
			require.Equal(t, minutes(start, fire), fires(t, b, "full"))
		}
		require.Equal(t, minutes(start, 60, 120), fires(t, b, "memory"))
		require.NoError(t, b.Close())
	})
}

// An existing schedule whose time zone is no longer known is suspended, and reports why. When this or a later program knows the zone again,
// the schedule catches up by its CatchUp.
func TestSemanticsScheduleWithoutItsZone(t *testing.T) {
	const here = "BOURSE_TEST_ZONEINFO"
	if os.Getenv(here) == "" { // package time reads ZONEINFO once, so this takes a process of its own
		program, err := os.Executable()
		require.NoError(t, err)
		test := exec.Command(program, "-test.v", "-test.run=^"+t.Name()+"$")
		test.Env = append(os.Environ(), here+"=yes", "ZONEINFO="+t.TempDir())
		out, err := test.CombinedOutput()
		require.NoError(t, err, "%s", out)
		require.Contains(t, string(out), "--- PASS: "+t.Name())
		return
	}
	file := filepath.Join(os.Getenv("ZONEINFO"), "Test_Zone")
	appear := func() { // nine hours east, by RFC 9636
		zone := "TZif" + strings.Repeat("\x00", 32) + "\x00\x00\x00\x01\x00\x00\x00\x04" + "\x00\x00\x7e\x90\x00\x00" + "TST\x00"
		require.NoError(t, os.WriteFile(file, []byte(zone), 0o600))
	}
	midnight := time.Date(2030, 1, 1, 15, 0, 0, 0, time.UTC) // in that zone
	for _, row := range []struct {
		policy  bourse.CatchUp
		want    []int // of the runs that were missed, in minutes after midnight
		skipped uint64
	}{{bourse.CatchUpSkip, nil, 4}, {bourse.CatchUpOne, []int{20}, 3}, {bourse.CatchUpAll, []int{5, 10, 15, 20}, 0}} {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprint(row.policy, restart), func(t *testing.T) {
				l, clock := new(logged), bourse.NewTestClock(midnight.Add(-time.Minute))
				opts := bourse.Options{Dir: simulatedDir(t), Clock: clock}
				s := bourse.Schedule{Name: "s", Cron: "*/5 0 * * *", TimeZone: "Test_Zone", CatchUp: row.policy,
					Message: bourse.Message{RoutingKey: "q"}}
				appear()
				b := open(t, opts, bourse.Queue{Name: "q"}, s)
				clock.Advance(2 * time.Minute)
				require.Equal(t, minutes(midnight, 0), fires(t, b, "q"))
				require.NoError(t, b.Close())

				require.NoError(t, os.Remove(file))
				opts.Logger = slog.New(slog.NewTextHandler(l, nil))
				b = open(t, opts, s)
				require.Empty(t, schedule(t, b, "s").Waiting, "nothing is due")
				clock.Advance(21 * time.Minute)
				require.Empty(t, fires(t, b, "q"))
				require.Equal(t, []string{`level=WARN msg="a schedule cannot run now" schedule=s ` +
					`err="bourse: Schedule.TimeZone: \"Test_Zone\": unknown time zone Test_Zone"`}, l.flushed(t, b), "once")
				require.Contains(t, schedule(t, b, "s").Waiting, "unknown time zone Test_Zone")
				other := s
				other.Name = "other"
				require.ErrorIs(t, b.Declare(ctx, other), bourse.ErrInvalid)
				other = s
				other.Cron = "@hourly"
				require.ErrorIs(t, b.Update(ctx, other), bourse.ErrInvalid)

				appear()
				if restart {
					require.NoError(t, b.Close())
					b = open(t, opts, s)
				}
				clock.Advance(2 * time.Minute)
				require.Equal(t, minutes(midnight, row.want...), fires(t, b, "q"))
				st := schedule(t, b, "s")
				require.Equal(t, []any{row.skipped, ""}, []any{st.Skipped, st.Waiting})
				clock.Advance(time.Minute)
				require.Equal(t, minutes(midnight, 25), fires(t, b, "q"))
			})
		}
	}
}

func TestSemanticsScheduleRefused(t *testing.T) {
	b := open(t, bourse.Options{MaxSchedules: 2, MaxBodyBytes: 100}, bourse.Schedule{Name: "s", Every: time.Hour},
		bourse.Schedule{Name: "c", Cron: "@daily"})
	for _, row := range []struct {
		s    bourse.Schedule
		is   error
		says string
	}{
		{bourse.Schedule{Name: "n", Cron: "61 * * * *"}, bourse.ErrInvalid, "Schedule.Cron"},
		{bourse.Schedule{Name: "n", Cron: "0 0 30 2 *"}, bourse.ErrInvalid, "no such time"},
		{bourse.Schedule{Name: "n", Cron: "@every 1h"}, bourse.ErrInvalid, "belongs in Every"},
		{bourse.Schedule{Name: "n", Cron: "TZ=UTC * * * * *"}, bourse.ErrInvalid, "belongs in TimeZone"},
		{bourse.Schedule{Name: "n", Cron: "@daily", TimeZone: "Mars/Phobos"}, bourse.ErrInvalid, "Schedule.TimeZone"},
		{bourse.Schedule{Name: "n", Every: time.Hour, Message: bourse.Message{Body: make([]byte, 101)}}, bourse.ErrInvalid,
			"Schedule.Message.Body: 101 bytes, limit 100"},
		{bourse.Schedule{Name: "n", Every: time.Hour}, bourse.ErrTooMany, `schedule "n": the limit is 2 schedules`},
		{bourse.Schedule{Name: "s", Every: time.Minute}, bourse.ErrPrecondition,
			`schedule "s" exists with other settings: Every is 1h0m0s`},
		{bourse.Schedule{Name: "s", Cron: "@hourly"}, bourse.ErrPrecondition, `Cron is "", declared "@hourly"`},
		{bourse.Schedule{Name: "c", Cron: "@daily", TimeZone: "Asia/Tokyo"}, bourse.ErrPrecondition,
			`TimeZone is "UTC", declared "Asia/Tokyo"`},
		{bourse.Schedule{Name: "s", Every: time.Hour, CatchUp: bourse.CatchUpAll}, bourse.ErrPrecondition, "CatchUp is one, declared all"},
		{bourse.Schedule{Name: "s", Every: time.Hour, Message: bourse.Message{Exchange: "x"}}, bourse.ErrPrecondition, "Message.Exchange"},
		{bourse.Schedule{Name: "s", Every: time.Hour, Message: bourse.Message{RoutingKey: "x"}}, bourse.ErrPrecondition,
			"Message.RoutingKey"},
		{bourse.Schedule{Name: "s", Every: time.Hour, Message: bourse.Message{Priority: 1}}, bourse.ErrPrecondition, "Message.Priority"},
		{bourse.Schedule{Name: "s", Every: time.Hour, Message: bourse.Message{TTL: 1}}, bourse.ErrPrecondition, "Message.TTL"},
		{bourse.Schedule{Name: "s", Every: time.Hour, Message: bourse.Message{GroupID: "g"}}, bourse.ErrPrecondition, "Message.GroupID"},
		{bourse.Schedule{Name: "s", Every: time.Hour, Message: bourse.Message{Headers: map[string]any{"a": 1}}}, bourse.ErrPrecondition,
			"Message.Headers"},
		{bourse.Schedule{Name: "s", Every: time.Hour, Message: bourse.Message{Body: []byte("x")}}, bourse.ErrPrecondition, "Message.Body"},
	} {
		before := encodedTopology(b)
		err := b.Declare(ctx, bourse.Queue{Name: "all or none"}, row.s)
		require.ErrorIs(t, err, row.is, row.says)
		require.ErrorContains(t, err, row.says)
		require.Equal(t, before, encodedTopology(b))
	}
	require.ErrorIs(t, b.Delete(ctx, bourse.Schedule{}), bourse.ErrInvalid)
	require.NoError(t, b.Delete(ctx, bourse.Schedule{Name: "c"}))
	require.NoError(t, b.Declare(ctx, bourse.Schedule{Name: "n", Every: time.Hour}), "there is room again")
}

// A line as it stands in a crontab is declared, and the same expression in another spelling is the same schedule.
func TestSemanticsScheduleSpelling(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"})
	s := bourse.Schedule{Name: "s", Cron: "\t0  3\t* * Sat-Sun\r\n", Message: bourse.Message{RoutingKey: "q"}}
	ds := []bourse.Declaration{s}
	require.NoError(t, b.Declare(ctx, ds...))
	require.Equal(t, s, ds[0], "the caller's")
	before := encodedTopology(b)
	for _, same := range []string{"0 3 * * Sat-Sun", "0 3 * * SAT-SUN", " 0 3 *  * sat-sun ", s.Cron} {
		s.Cron = same
		require.NoError(t, b.Declare(ctx, s), "%q", same)
		require.NoError(t, b.Update(ctx, s), "%q", same)
		require.Equal(t, before, encodedTopology(b), "%q", same)
	}
	s.Cron = "0 4 * * SAT-SUN"
	require.ErrorIs(t, b.Declare(ctx, s), bourse.ErrPrecondition)
	s.Cron = " \n"
	require.ErrorIs(t, b.Declare(ctx, s), bourse.ErrInvalid)
	advance(t, b, clock, 7*24*time.Hour)
	require.Equal(t, []string{"s@2030-01-05T03:00:00Z", "s@2030-01-06T03:00:00Z"}, fires(t, b, "q"))
}
