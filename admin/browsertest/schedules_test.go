package browsertest

// Goal: an operator makes up for a missed run, pauses a schedule, and moves a job to another time.

import (
	"testing"
	"time"

	"github.com/boursemq/bourse"
)

func TestScheduleControls(t *testing.T) {
	const name = "<b>nightly</b>"
	opts := bourse.Options{Dir: t.TempDir(), Preallocate: 1}
	s := newSite(t, opts)
	s.declare(bourse.JobQueue("mail"),
		bourse.Schedule{Name: name, Every: 24 * time.Hour, CatchUp: bourse.CatchUpSkip, Message: bourse.Message{RoutingKey: "mail"}})
	s.clock.Advance(time.Minute)
	s.check(s.b.Close())
	s.clock.Advance(30 * time.Hour)
	s.start(opts)
	s.clock.Advance(time.Minute)

	p := s.open("#/")
	p.see("main", "The schedule "+name+" has missed a run")
	p.picture("missed-run")
	p.click("", "Run now")
	p.click("dialog", "Run now")
	p.see("body", "Published "+name+"@manual-")
	equal(t, "jobs", s.stats("mail").Enqueued, 1)
	p.until(`!test.find("Run now")`)

	p.visit("#/schedules")
	p.click("main", "Pause")
	p.see("main", "paused")
	p.picture("paused-schedule")
	s.clock.Advance(48 * time.Hour)
	p.click("main", "Resume")
	p.see("body", "Resumed")
	s.clock.Advance(24 * time.Hour)
	equal(t, "jobs", s.stats("mail").Enqueued, 2)
}

func TestReschedule(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "mail", Status: bourse.StatusMemory{Window: time.Hour}})
	s.put("mail", bourse.Message{ID: "reminder"})
	p := s.open(s.messageAddress("mail", "reminder"))
	p.click("", "Reschedule")
	p.click("dialog", "Reschedule")
	p.see("dialog", "Fill in one of the two fields")
	p.picture("reschedule")
	p.fill("delay_ms", "2h")
	p.click("dialog", "Reschedule")
	p.see("body", "reminder is due")
	equal(t, "delay", s.find("mail", "reminder").ReadyAt.Sub(s.clock.Now()), 2*time.Hour)

	p.visit("#/job?name=mail&job=reminder")
	p.click("", "Reschedule")
	due := eval[int64](p, `new Date(test.$("[name=deliver_at]").value = "2031-02-03T04:05").getTime()`)
	p.click("dialog", "Reschedule")
	p.wait("the new time", func() bool { return s.find("mail", "reminder").ReadyAt.UnixMilli() == due })
}
