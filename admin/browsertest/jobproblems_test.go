package browsertest

// Goal: the web UI says that jobs fail, and leads to them.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestProblemsLeadToTheirJobs(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "mail", Retry: bourse.Backoff{Min: time.Hour}, MaxCrashes: 6})
	const group = "<i>acme</i>"
	s.put("mail", bourse.Message{ID: "first", GroupID: group}, bourse.Message{ID: "second", GroupID: group}, bourse.Message{},
		bourse.Message{}, bourse.Message{ID: "later", Delay: time.Hour})
	fail := func(context.Context, *bourse.Delivery) error { return errors.New("<b>smtp</b>: wrong password") }
	_, err := s.b.StartWork(s.ctx, "mail", fail, bourse.WorkOptions{})
	s.check(err)
	testenv.Until(t, func() bool { return s.stats("mail").Retrying == 3 })
	s.clock.Advance(3 * time.Minute)

	p := s.open("")
	p.see(".problems", "fail in mail", "<b>smtp</b>: wrong password", "1 blocked group in mail", group)
	p.see(".tiles", "Delayed 4 3 retrying")
	p.picture("job-problems")
	p.click(".problem:last-child", "Inspect")
	p.see(".messages", "first", "second")
	p.rows(".messages", 2)
	p.click(".problem:first-child", "Inspect")
	p.see(".chips", "Waiting retrying")
	p.rows(".messages", 3)
	p.picture("job-problems-queue")
	p.click("", "Settings")
	p.see("main", "Max crashes 6")
}
