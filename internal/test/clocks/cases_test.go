package clocks

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// These cells of the crossing run in every size, since each needs another part of the broker.
func TestKnownCases(t *testing.T) {
	hoursBehind, monthsBehind, hoursAhead, decadesAhead := clockErrors[0], clockErrors[1], clockErrors[3], clockErrors[5]
	all, skip := schedules["Cron, CatchUpAll"], schedules["Cron, CatchUpSkip"]
	for name, c := range map[string]struct {
		subject subject
		history history
	}{
		"an idle broker logs a correction":      {timers["Delay"], history{firstBoot, monthsBehind, whileWrong, false, killed}},
		"and fsyncs it":                         {timers["Message.TTL"], history{firstBoot, monthsBehind, whileWrong, false, powerCut}},
		"also without a timer":                  {timers["Rate"], history{firstBoot, monthsBehind, whileWrong, false, killed}},
		"and at once after a command":           {timers["backoff"], history{firstBoot, monthsBehind, afterwards, false, killed}},
		"a boot that is behind is fsynced":      {timers["Delay"], history{reboot, monthsBehind, before, true, powerCut}},
		"DeliverAt after a boot that is behind": {timers["DeliverAt"], history{reboot, hoursBehind, before, false, closed}},
		"durations in a suspend":                {timers["Delay"], history{suspend, hoursAhead, before, false, killed}},
		"no repeats after a boot":               {skip, history{reboot, hoursBehind, before, false, closed}},
		"no repeats after the correction":       {all, history{step, hoursBehind, before, true, killed}},
		"no runs since 1970":                    {all, history{firstBoot, decadesBehind, whileWrong, true, closed}},
		"a new schedule in an old directory":    {all, history{reboot, decadesBehind, whileWrong, false, closed}},
		"no burst after a correction":           {skip, history{firstBoot, monthsBehind, whileWrong, false, closed}},
		"no burst after a suspend":              {skip, history{suspend, hoursAhead, before, false, closed}},
		"one run after a suspend":               {schedules["Cron, CatchUpOne"], history{suspend, hoursAhead, before, false, closed}},
		"no standstill after hours ahead":       {skip, history{step, hoursAhead, before, false, closed}},
		"no standstill after decades ahead":     {skip, history{reboot, decadesAhead, before, false, closed}},
	} {
		t.Run(name, func(t *testing.T) { inWorld(t, func(w *world) { c.subject.check(w, c.history) }) })
	}
}

// Neither a steady clock nor a slow drift makes an idle broker write, or upload its log. A step costs one record.
func TestIdleBroker(t *testing.T) {
	dir := t.TempDir()
	inWorld(t, func(w *world) {
		bucket := buckettest.New()
		var err error
		w.b, err = bourse.NewBroker(ctx, bourse.Options{Dir: dir, Clock: &w.clock, Offsite: bourse.Offsite{Bucket: bucket}})
		require.NoError(w, err)
		w.declare(bourse.Queue{Name: "q"})
		w.publish(bourse.Message{Delay: 30 * day})
		w.pass(time.Hour)
		records := inspect.Stats(w, w.b).Storage.Records
		require.NotEmpty(w, bucket.TakeRequests())
		for hour := range time.Duration(9) {
			w.setWrongBy(hour * 100 * time.Millisecond)
			w.pass(time.Hour)
		}
		require.Equal(w, records, inspect.Stats(w, w.b).Storage.Records)
		for _, r := range bucket.TakeRequests() {
			require.False(w, r.Is(buckettest.Create, "log/"), r)
		}
		w.setWrongBy(time.Hour)
		w.pass(time.Hour)
		require.Equal(w, records+1, inspect.Stats(w, w.b).Storage.Records)
		require.NotEmpty(w, bucket.TakeRequests())
	})
}

// A test that skips years in a bubble must not pay for checks of a clock that nobody can set.
func TestBubbleIsNotPolled(t *testing.T) {
	require.True(t, clock.New(nil, nil).Silent())
	synctest.Test(t, func(t *testing.T) { require.False(t, clock.New(nil, nil).Silent()) })
}

func TestCorrectionOnAFullDisk(t *testing.T) {
	inWorld(t, func(w *world) {
		w.setWrongBy(-90 * day)
		w.start()
		w.declare(bourse.Queue{Name: "q"})
		w.publish(bourse.Message{Delay: 30 * day})
		w.disk.SetCapacity(w.disk.Used() + 1<<20)
		brokertest.FillUp(w.T, w.b, 0)
		w.setWrongBy(0)
		w.pass(time.Minute)
		w.stop(powerCut)
		w.disk.SetCapacity(0)
		w.start()
		w.pass(time.Minute)
		require.Equal(w, 1, w.stats().Delayed)
	})
}

// A start fsyncs a step of the clock, and a full disk must take that record. Otherwise no consumer could drain the backlog.
func TestStartOnAFullDiskAfterAStep(t *testing.T) {
	for _, wrongBy := range clockErrors {
		for _, how := range []ending{closed, killed, powerCut} {
			t.Run(fmt.Sprint(wrongBy, " after a ", how), func(t *testing.T) {
				inWorld(t, func(w *world) {
					w.start()
					w.declare(bourse.Queue{Name: "q"})
					capacity := w.disk.Used() + 1<<20
					w.disk.SetCapacity(capacity)
					brokertest.FillUp(w.T, w.b, 0)
					w.stop(how)
					w.disk.SetCapacity(capacity)
					w.setWrongBy(wrongBy)
					w.start()
					require.NoError(w, w.get().Ack())
				})
			})
		}
	}
}

// A clock has been ahead for long, and is corrected between a stop and a start. That looks like a boot that is behind.
func TestScheduleWaitsForACorrectionOnlyForAWhile(t *testing.T) {
	inWorld(t, func(w *world) {
		var r recorder
		w.setWrongBy(8 * time.Hour)
		w.start()
		r.begin(w, schedules["Cron, CatchUpSkip"])
		w.pass(10 * time.Hour)
		w.stop(closed)
		w.setWrongBy(0)
		had := len(r.all())
		w.start()
		w.pass(3 * time.Hour)
		require.Len(w, r.all(), had)
		w.pass(2 * period)
		require.Len(w, r.all(), had+2)
	})
}

// Runs that a full queue has blocked are still outstanding when the clock is set back, and after that has been undone.
func TestSetbackLosesNoBlockedRun(t *testing.T) {
	inWorld(t, func(w *world) {
		w.start()
		s := bourse.Schedule{Name: "s", Cron: "0 * * * *", CatchUp: bourse.CatchUpAll, Message: bourse.Message{RoutingKey: "q"}}
		w.declare(bourse.Queue{Name: "q", MaxMessages: 1}, s)
		publishOne(w)
		w.pass(2 * time.Hour)
		w.setWrongBy(-90 * day)
		w.pass(time.Minute)
		w.setWrongBy(0)
		w.pass(time.Minute)
		require.NoError(w, w.b.Update(ctx, bourse.Queue{Name: "q"}))
		w.pass(time.Minute)
		require.Equal(w, 3, w.stats().Ready)
	})
}
