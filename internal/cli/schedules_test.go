package cli

// Goal: the CLI shows a schedule that reaches no queue, and leaves the runs of schedules to the program. Method: a directory that was
// closed years ago by a TestClock.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
)

func TestSchedulesOfAClosedDirectory(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	clock := bourse.NewTestClock(time.Date(2025, 2, 1, 0, 0, 0, 0, time.UTC)) // An earlier year would be taken for a clock that was reset.
	yearly := func(name, queue string) bourse.Schedule {
		return bourse.Schedule{Name: name, Cron: "@yearly", CatchUp: bourse.CatchUpOne, Message: bourse.Message{RoutingKey: queue}}
	}
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir, Clock: clock, Preallocate: 1})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "mail"}, yearly("right", "mail"), yearly("new", "mial"),
		bourse.Schedule{Name: "old", Every: time.Hour, Message: bourse.Message{Exchange: "mial"}}))
	clock.Advance(2 * time.Hour)
	require.NoError(t, b.Close())

	for _, args := range [][]string{{"publish", dir, "mail", "body"}, {"compact", dir}} {
		status, _, errs := bourseOn(args...)
		require.Equal(t, exitOK, status, errs)
	}
	status, out, errs := bourseOn("stats", dir)
	require.Equal(t, exitOK, status, errs)
	require.Regexp(t, `schedule new: next .*, fired 0, skipped 0; reaches no queue: queue "mial": not found\n`, out)
	require.Regexp(t, `schedule old: next .*, fired 0, skipped 0, dropped 2; reaches no queue: exchange "mial": no such exchange\n`, out)
	require.Regexp(t, `schedule right: next 2026-.*, fired 0, skipped 0\n`, out)

	status, out, errs = bourseOn("stats", "-json", dir)
	require.Equal(t, exitOK, status, errs)
	require.Contains(t, out, "schedule_unroutable")

	b, err = bourse.NewBroker(ctx, bourse.Options{Dir: dir, Clock: clock})
	require.NoError(t, err)
	defer func() { require.NoError(t, b.Close()) }()
	out = testBroker{t: t, at: served(t, admin.Handler(b, admin.Options{BehindLogin: true}))}.ok("stats")
	require.Regexp(t, `schedule old: next .*, dropped 2; reaches no queue: exchange "mial": no such exchange\n`, out)
}

func TestScheduleControlsAndReschedule(t *testing.T) {
	everywhere(t, func(t *testing.T, p testBroker) {
		p.with(func(b *bourse.Broker) {
			nightly := bourse.Schedule{Name: "a/b", Every: 24 * time.Hour, Message: bourse.Message{RoutingKey: "reports"}}
			nightly.CatchUp = bourse.CatchUpSkip
			require.NoError(t, b.Declare(t.Context(), bourse.Queue{Name: "reports"}, nightly))
		})
		p.fails(`no schedule "a"`, "pause-schedule", "a")
		p.ok("pause-schedule", "a/b")
		require.Contains(t, p.ok("stats"), "schedule a/b: paused,")
		p.ok("resume-schedule", "a/b")
		require.Contains(t, p.ok("stats"), "schedule a/b: next 2")
		out := p.ok("run-schedule", "a/b")
		id := p.ids("reports")[0]
		require.Contains(t, out, id)

		p.fails("either -delay or -to", "reschedule", "reports", id)
		p.fails("with a time and a zone", "reschedule", "reports", id, "-to", "2030-01-31 09:00")
		p.fails("not found", "reschedule", "reports", "unknown", "-delay", "1h")
		due := time.Now().Add(48 * time.Hour).Truncate(time.Second)
		p.ok("reschedule", "reports", id, "-to", due.In(time.FixedZone("", 3600)).Format(time.RFC3339))
		require.WithinDuration(t, due, p.messages("reports")[0].ReadyAt, 0)
		p.ok("reschedule", "reports", id, "-delay", "7d")
		require.True(t, p.messages("reports")[0].ReadyAt.After(due))
	})
}
