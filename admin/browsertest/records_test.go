package browsertest

// Goal: with the README's queue, an operator finds a job, sees why it has failed, and runs it again. Method: real handlers on a stopped
// clock.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func mailSite(t *testing.T) *site {
	s := newSite(t, bourse.Options{Logger: slog.New(slog.DiscardHandler)})
	s.declare(bourse.JobQueue("mail"))
	return s
}

func invoice(id string, customer int) bourse.Message {
	return bourse.Message{
		ID: id, Body: fmt.Appendf(nil, `{"Customer":%d,"Name":"Ann Lee"}`, customer), Headers: map[string]any{bourse.KindHeader: "invoice"},
	}
}

// attempt runs the next job of "mail" for two seconds, and lets end decide its outcome.
func (s *site) attempt(end func() error) {
	s.t.Helper()
	s.check(s.b.WorkOne(s.ctx, "mail", func(context.Context, *bourse.Delivery) error {
		s.clock.Advance(2 * time.Second)
		return end()
	}, bourse.WorkOptions{}))
	testenv.Until(s.t, func() bool { q := s.stats("mail"); return q.Unacked+q.Dying == 0 })
}

func succeed() error { return nil }

func failWith(text string) func() error { return func() error { return errors.New(text) } }

func TestWhyDidItFailYesterday(t *testing.T) {
	s := mailSite(t)
	s.put("mail", invoice("flaky", 42))
	for _, end := range []func() error{failWith("smtp: refused"), func() error { panic("no template") }, failWith("smtp: timeout"), succeed} {
		s.attempt(end)
		s.clock.Advance(time.Minute)
	}
	s.put("mail", invoice("hopeless", 42))
	s.attempt(func() error { return bourse.Reject(errors.New("no address")) })
	s.clock.Advance(24 * time.Hour)
	others := make([]bourse.Message, 100_000)
	for i := range others {
		others[i] = invoice(fmt.Sprint("other-", i), i) // also 42, 142 and 420
	}
	s.put("mail", others...)
	ctx, stop := context.WithCancel(s.ctx)
	defer stop()
	_, err := s.b.StartWork(ctx, "mail", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{Concurrency: 64})
	s.check(err)
	testenv.Until(t, func() bool { return s.stats("mail").Acked == 100_001 })

	p := s.open("")
	p.click("#sections", "Jobs")
	p.rows(".records", 50)
	p.see("main", "Dead 1", "+ means at least")
	p.filter("arg", "Customer=42"+kb.Enter)
	p.rows(".records", 3)
	p.see(".records", "hopeless", "other-42 ", "flaky")
	p.see(".pills", "All 3 Scheduled 0 Waiting 0 Running 0 Retrying 0 Dead 1 Done 2")

	searches := p.asked("job-records")
	s.put("mail", delayed(time.Hour, jobs("later", 1))...)
	p.refresh()
	p.see("main", "Jobs have changed since this search")
	equal(t, "searches after a refresh", p.asked("job-records"), searches)

	p.click(".records", "flaky")
	p.see(".attempts", "Attempt 4 done", "Attempt 3 failed after 2 s 1 d ago", "smtp: timeout", "no template", "smtp: refused",
		fmt.Sprint("PID ", os.Getpid()))
	p.see("main", "Attempts 4, 3 failed", `"Customer": 42`)
	p.clickOn(`test.$("summary")`)
	p.refresh()
	p.see(".attempts details", "records_test.go")
	equal(t, "reads of the record", p.asked("job-records"), searches+2) // by its seq, and by its ID
	p.inspect("record-done", "desk")

	p.visit("#/jobs?state=dead")
	p.click(".records", "hopeless")
	p.see("main", "invoice dead hopeless · 1 attempt", "Attempts 1, 1 failed", "no address")
	p.click("main", "Replay")
	p.see("main", "invoice done hopeless · 2 attempts", "Attempt 2 done", "Attempt 1 rejected")
}

func TestFixingAJob(t *testing.T) {
	s := mailSite(t)
	s.put("mail", invoice("j", 1))
	s.attempt(failWith("refused"))
	p := s.open(s.messageAddress("mail", "j"))
	p.see("main", "invoice retrying j · attempt 2 of 21 is due", "Attempt 1 failed")
	page := p.text(".columns")
	p.visit("#/job?name=mail&job=j")
	p.see(".columns", page)
	p.click("main", "Reschedule")
	p.fill("delay_ms", "2h"+kb.Enter)
	p.see("main", "Due in 2 h")
	p.click("main", "Run now")
	p.see(".title", "waiting")
	p.click("main", "Cancel job")
	p.click("dialog", "Cancel 1 job")
	p.see(".title", "cancelled")
	p.click("main", "Enqueue again")
	p.click("dialog", "Enqueue")
	p.clickOn(`test.$("#notifications a")`)
	p.see("main", "waiting", `"Customer": 1`)
	s.attempt(func() error { return bourse.Reject(errors.New("no address")) })
	p.refresh()
	p.see("main", "Dead letter in "+parked, "Attempt 1 rejected")

	s.put("mail", invoice("j", 2))
	p.visit("#/jobs?state=cancelled")
	p.click(".records", "j")
	p.see("main", "invoice cancelled j", `"Customer": 1`) // and not the later job with its ID
	p.click("main", "Erase")
	p.click("dialog", "Erase")
	p.rows(".records", 2)

	s.check(s.b.Delete(s.ctx, bourse.Queue{Name: "mail"}))
	p.visit("#/jobs?state=dead")
	p.clickOn(`test.$(".records a")`)
	p.see("main", "Attempt 1 rejected")
}

func TestJobsView(t *testing.T) {
	s := mailSite(t)
	hostile := bourse.Message{ID: markup, GroupID: markup, Body: []byte(markup), Headers: map[string]any{bourse.KindHeader: markup}}
	s.put("mail", invoice("sent", 42), hostile)
	s.attempt(succeed)
	s.attempt(func() error { panic(markup) })
	s.clock.Advance(time.Hour)
	s.attempt(func() error { return bourse.Reject(errors.New(markup)) })
	s.put("mail", invoice("failing", 7), invoice("busy", 8), invoice("next", 9))
	s.attempt(failWith("smtp: connection refused"))
	s.take("mail")
	s.put("mail", delayed(time.Hour, ofKind("welcome", jobs("welcome", 1)))...)

	p := s.open(queueAddress("mail") + "&tab=settings")
	p.see("main", "History 7 d, at most 64 MiB")
	p.click(".tabs", "Jobs")
	p.filter("arg", "Name=Ann Lee customer=7"+kb.Enter)
	p.rows(".records", 1)
	p.filter("arg", markup+kb.Enter)
	p.see("main [role=alert]", "such as Customer=42")
	p.click(".chips", "Arguments")
	p.rows(".records", 6)
	p.want(`test.$("[name=until]").value = new Date("2030-01-01T12:30Z").toLocaleString("sv").replace(" ", "T")`)
	p.click("main", "Search")
	p.rows(".records", 2) // the job that was done by then, and the one that had failed
	for _, filter := range []string{"error", "id", "kind", "group_id"} {
		p.visit("#/jobs?" + filter + "=" + url.QueryEscape(markup))
		p.rows(".records", 1)
	}
	const onlyText = `!test.$("main img") && !document.body.textContent.includes("\u202e")`
	for _, screen := range []string{"desk", "phone"} {
		if screen == "phone" {
			p.phone()
		}
		p.visit("#/jobs")
		p.rows(".records", 6)
		p.see("main", "All 6 Scheduled 1 Waiting 1 Running 1 Retrying 1 Dead 1 Done 1")
		p.see(".kinds", "1 1 2 s", shownMarkup)
		p.want(onlyText)
		p.inspect("records", screen)
		p.click(".records", shownMarkup)
		p.see(".attempts", shownMarkup)
		p.want(onlyText)
		p.inspect("record-dead", screen)
	}
}

func TestLargeValuesOfAJob(t *testing.T) {
	s := mailSite(t)
	large := strings.Repeat("x", 128<<10-2)
	s.put("mail", bourse.Message{ID: "agent", Body: []byte(large)})
	d := s.take("mail")
	s.check(durable.Handler(func(ctx context.Context, r *durable.Run, _ int) error {
		_, err := durable.Step(ctx, r, "draft", func(context.Context) (string, error) { return large, nil })
		return err
	})(s.ctx, 0, d))
	p := s.open(s.messageAddress("mail", "agent"))
	for _, state := range []string{"running", "done"} {
		if state == "done" {
			s.check(d.AckSync(s.ctx))
			p.refresh()
		}
		p.see("main", "agent "+state, "A value of 128 KiB", "128 KiB, part 1 of 2")
		_, content := p.download("Download value")
		equal(t, "value", string(content), `"`+large+`"`)
	}
}

func TestTabsAndJobsOfARestrictedUser(t *testing.T) {
	s := mailSite(t)
	s.declare(bourse.Queue{Name: "plain"})
	s.put("mail", invoice("secret", 42))
	s.put("plain", bourse.Message{ID: "open"})
	p := s.open(queueAddress("plain"))
	p.want(`test.all("#sections a").map((a) => a.firstChild.data).join() === "Overview,Jobs,Queues,Exchanges"`)
	p.want(`!test.find("Status", ".tabs")`)

	h := admin.Handler(s.b, admin.Options{})
	s.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		h.ServeHTTP(w, admin.WithView(r, admin.View{Reads: func(queue string) bool { return queue == "plain" }}))
		return true
	})
	p.visit("#/jobs")
	p.see("main", "All 1", "open")
	p.want(`!/secret|invoice/.test(document.body.textContent)`)
	p.visit("#/job?name=mail&job=secret")
	p.see("main", "The record cannot be read")
}
