package browsertest

// Goal: after an outage, one list finds the jobs concerned and acts on exactly those, from the view of all jobs and from the page of a
// queue alike. Method: a real broker, which is asked afterwards what it holds.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// firstJobIsInSight holds if the name and the arguments of the first job are on the first screen.
const firstJobIsInSight = `test.$(".records tbody td.main").getBoundingClientRect().bottom + scrollY <= innerHeight`

func TestTenThousandRetryingJobsRecoverWithOneAction(t *testing.T) {
	const n = 10_000
	s := mailSite(t)
	var outage atomic.Bool
	var sent, others atomic.Int32
	outage.Store(true)
	_, err := s.b.StartWork(s.ctx, "mail", func(_ context.Context, d *bourse.Delivery) error {
		switch {
		case outage.Load():
			return errors.New("smtp: dial tcp mail.example.com:587: connection refused")
		case strings.HasPrefix(d.ID, "welcome-"):
			sent.Add(1)
		default:
			others.Add(1)
		}
		return nil
	}, bourse.WorkOptions{Concurrency: 64})
	s.check(err)
	s.put("mail", ofKind("invoice", jobs("invoice", 30))...)
	s.put("mail", ofKind("welcome", jobs("welcome", n))...)
	s.put("mail", delayed(time.Hour, ofKind("welcome", jobs("tomorrow", 2)))...)
	testenv.Until(t, func() bool { return s.stats("mail").Retrying == n+30 })

	p := s.open("#/jobs")
	p.see(".pills", "Retrying 10,030")
	p.inspect("outage", "desk")
	p.click(".kinds", "welcome")
	p.click(".pills", "Retrying")
	p.click("", "Run all now")
	p.see("dialog", "Run 10,000 jobs now?", "Kind welcome", "10,000 retrying")
	p.picture("outage-dialog")
	s.put("mail", ofKind("welcome", jobs("late", 5))...)
	testenv.Until(t, func() bool { return s.stats("mail").Retrying == n+35 })
	outage.Store(false)
	equal(t, "sent before the answer", sent.Load(), 0)
	p.click("dialog", "Run 10,000 jobs now")
	p.see("#notifications", "Made 10,000 jobs due now.")
	testenv.Until(t, func() bool { return s.stats("mail").Acked >= n })
	q := s.stats("mail")
	equal(t, "sent, others, retrying, delayed", fmt.Sprint(sent.Load(), others.Load(), q.Retrying, q.Delayed), "10000 0 35 37")
}

// outageSite has jobs in every state, in two queues.
func outageSite(t *testing.T) *site {
	s := newSite(t, bourse.Options{Logger: slog.New(slog.DiscardHandler)})
	s.declare(bourse.JobQueue("mail"), bourse.Queue{Name: "sms"})
	s.put("mail", ofKind("welcome", jobs("sent", 1))...)
	s.attempt(succeed)
	s.kill("mail", "550 no such user", ofKind("welcome", jobs("bounced", 2))...)
	s.kill("sms", "550 no such number", ofKind("code", jobs("unsent", 1))...)
	s.put("mail", ofKind("invoice", jobs("failing", 1))...)
	s.attempt(failWith("smtp: Connection refused"))
	s.put("mail", ofKind("invoice", jobs("due", 2))...)
	s.take("mail")
	s.put("sms", delayed(time.Hour, ofKind("code", jobs("later", 2)))...)
	return s
}

// listed waits until the list has these jobs, in any order.
func (p *tab) listed(sortedIDs string) {
	p.t.Helper()
	p.until(script(`test.settled() && test.all(".records .id").map(test.words).sort().join(" ") === %s`, sortedIDs))
}

func TestAQueueShowsTheSameList(t *testing.T) {
	s := outageSite(t)
	p := s.open("")
	for filter, ids := range map[string]string{
		"":                        "bounced-0 bounced-1 due-0 due-1 failing-0 sent-0",
		"&state=dead":             "bounced-0 bounced-1",
		"&kind=invoice":           "due-0 due-1 failing-0",
		"&header=tenant%3Dglobex": "bounced-1 due-1",
		"&state=ready":            "due-1", // this and the rest are old addresses, which bookmarks may have
		"&state=unacked":          "due-0",
		"&state=delayed":          "failing-0",
		"&waiting=retrying":       "failing-0",
	} {
		for _, address := range []string{"#/jobs?queue=mail", queueAddress("mail")} {
			p.visit(address + filter)
			p.listed(ids)
		}
	}
	p.visit(queueAddress(parked) + "&state=ready&died_in=sms&reason=rejected")
	p.listed("unsent-0")
	p.visit(queueAddress(parked) + "&after=" + s.find(parked, "bounced-0").Token())
	p.listed("bounced-1 unsent-0")
}

// The broker answers as that of a client does whose server cannot search jobs.
func TestAQueueIsListedWithoutTheSearchForJobs(t *testing.T) {
	s := newSite(t, bourse.Options{Logger: slog.New(slog.DiscardHandler)})
	s.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.Contains(r.URL.Path, "/job-records") {
			return false
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusNotImplemented)
		fmt.Fprint(w, `{"error":{"type":"unsupported","message":"the server is too old"}}`)
		return true
	})
	s.declare(bourse.Queue{Name: "q"})
	s.kill("q", "no address", jobs("dead", 2)...)
	s.put("q", jobs("due", 52)...)
	s.take("q")
	s.put("q", delayed(time.Hour, jobs("later", 3))...)
	p := s.open("#/jobs")
	p.see("main [role=alert]", "too old")
	p.visit(queueAddress("q"))
	p.see(".pills", "All 55 Scheduled 3 Waiting 51 Running 1")
	p.click("", "Next")
	p.rows(".records", 5)
	p.fill("q", "user1@"+kb.Enter)
	p.listed("due-1 later-1")
	p.click("", "Run all now")
	p.click("dialog", "Run 1 job now")
	p.see("#notifications", "Made 1 job due now.")
	p.visit(queueAddress("q") + "&state=waiting")
	p.click("", "Cancel all")
	p.click("dialog", "Cancel 52 jobs")
	p.see("#notifications", "Cancelled 52 jobs.")

	p.visit(queueAddress(parked))
	p.see(".records", "dead rejected no address")
	p.tick("dead-1")
	p.click("", "Replay 1")
	p.click("dialog", "Replay 1 job")
	p.listed("dead-0")
	p.click("", "Replay all")
	p.click("dialog", "Replay 1 job")
	p.see("main", "No dead letters")
	equal(t, "jobs", s.ids("q"), "dead-0 dead-1 due-0 later-0 later-2")
}

// Applications of RabbitMQ delay a message by letting it expire into the queue that works on it.
func TestDelayedByDeadLetteringIsNotDead(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "work"}, bourse.Queue{Name: "wait", TTL: time.Minute, DeadLetter: bourse.DeadLetter{RoutingKey: "work"}})
	_, err := s.b.Subscribe(s.ctx, "work", bourse.SubscribeOptions{Prefetch: 1})
	s.check(err)
	s.put("wait", jobs("j", 3)...)
	s.clock.Advance(2 * time.Minute)
	testenv.Until(t, func() bool { q := s.stats("work"); return q.Ready == 2 && q.Unacked == 1 })
	p := s.open(queueAddress("work"))
	p.see(".pills", "All 3 Scheduled 0 Waiting 2 Running 1 Retrying 0 Dead 0")
	p.want(`!test.find("Replay all")`)
	p.click(".pills", "Waiting")
	p.click("", "Cancel all")
	p.click("dialog", "Cancel 2 jobs")
	p.see("#notifications", "Cancelled 2 jobs.")
	equal(t, "left", s.ids("work"), "j-0")
}

func TestOneSearchBox(t *testing.T) {
	p := outageSite(t).open("#/jobs")
	p.want(`test.all("main :is(input, select):not([type=checkbox])").filter((e) => e.checkVisibility()).length === 1`)
	for typed, ids := range map[string]string{
		" user1@example.com ": "bounced-1 due-1 later-1", "later-0": "later-0",
		"connection REF": "failing-0", "550": "bounced-0 bounced-1 unsent-0",
	} {
		p.fill("q", typed+kb.Enter)
		p.listed(ids)
	}
	p.fill("q", "order=7001"+kb.Enter)
	p.click("main", "Search as an argument")
	p.listed("bounced-1 due-1 later-1")
	p.see(".chips", "Arguments order=7001")
	p.filter("kind", "code"+kb.Enter)
	p.listed("later-1")
	p.want(`test.$("#finder").hidden && test.$("main").contains(document.activeElement)`)
	p.unfold()
	p.inspect("filters", "desk")
	p.phone()
	p.inspect("filters", "phone")
}

func TestTheFirstJobIsOnTheFirstScreenOfAPhone(t *testing.T) {
	s := outageSite(t)
	// These add a second row to the sections and to the tabs of the queue, and a panel of groups.
	s.declare(bourse.Schedule{Name: "nightly", Every: time.Hour, Message: bourse.Message{RoutingKey: "sms"}})
	s.put("mail", bourse.Message{GroupID: "acme"}, bourse.Message{Delay: time.Hour})
	p := s.open("")
	p.phone()
	for name, address := range map[string]string{
		"all": "#/jobs", "found": "#/jobs?q=example.com&kind=invoice", "queue": queueAddress("mail"), "parked": queueAddress(parked),
	} {
		p.visit(address)
		p.until(`test.$(".records") && test.$(".kinds")`)
		p.want(firstJobIsInSight)
		p.inspect("list-"+name, "phone")
	}
}

func TestActionsAcrossQueues(t *testing.T) {
	s := outageSite(t)
	p := s.open("#/jobs")
	p.listed("bounced-0 bounced-1 due-0 due-1 failing-0 later-0 later-1 sent-0 unsent-0")
	p.want(`test.all("tbody .tick").length === 8`) // no action applies to a finished job
	p.click("", "Run all now")
	p.see("dialog", "Run 3 jobs now?", "This includes 2 scheduled jobs.")
	p.click("dialog", "Back")
	for _, id := range []string{"failing-0", "later-0", "bounced-0"} {
		p.tick(id)
	}
	p.inspect("list-ticked", "desk")
	p.click("", "Run 2 now")
	p.click("dialog", "Run 2 jobs now")
	p.see("#notifications", "Made 2 jobs due now.")
	equal(t, "due", s.ids("mail", bourse.StateReady)+", "+s.ids("sms", bourse.StateReady), "due-1 failing-0, later-0")
	p.click("", "Replay 1")
	p.click("dialog", "Replay 1 job")
	p.see("#notifications", "Replayed 1 job.")

	p.fill("q", "550"+kb.Enter)
	p.click("", "Replay all")
	p.see("dialog", "Replay 2 jobs?", "Queue all queues", "Search 550")
	s.check(s.take("sms").Reject("550 late"))
	testenv.Until(t, func() bool { return s.stats(parked).Ready == 3 })
	p.click("dialog", "Replay 2 jobs")
	p.see("#notifications", "Replayed 2 jobs.")
	equal(t, "still dead", s.ids(parked), "later-0")

	// A queue that fails is named, and the others have their turn.
	p.fill("q", "user1@example.com"+kb.Enter)
	p.click("", "Cancel all")
	p.see("dialog", "Cancel 3 jobs?", "2 in mail, 1 in sms")
	s.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		refuse := r.Method == http.MethodPost && r.URL.Query().Get("name") == "mail"
		if refuse {
			http.Error(w, "", http.StatusBadGateway)
		}
		return refuse
	})
	p.click("dialog", "Cancel 3 jobs")
	p.see("#notifications .error", "In mail: ", "HTTP 502", "Cancelled 1 job.")
	equal(t, "left", s.ids("sms"), "unsent-0")
}

// The count takes several requests here. What arrives between them is spared too.
func TestCancelAllBeyondOneRequest(t *testing.T) {
	const others = 250_000 // as many as one request examines
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q", Transient: true})
	s.put("q", ofKind("old", jobs("first", 2))...)
	for range 10 {
		s.put("q", make([]bourse.Message, others/10)...)
	}
	s.put("q", ofKind("old", jobs("last", 3))...)
	var arrived atomic.Bool
	s.intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if query := r.URL.Query(); query.Has("select") && query.Has("after") && !arrived.Swap(true) {
			s.b.Enqueue(s.ctx, "q", ofKind("old", jobs("new", 1))[0])
		}
		return false
	})
	p := s.open(queueAddress("q"))
	p.see(".pills", "Waiting 250,005")
	p.filter("kind", "old"+kb.Enter)
	p.click("", "Cancel all")
	p.click("", "Cancel 5 jobs")
	p.see("#notifications", "Cancelled 5 jobs.")
	equal(t, "left", s.stats("q").Ready, others+1)
	s.find("q", "new-0")
}

func TestAnUnreadableJobCanBeCancelled(t *testing.T) {
	fs := new(storage.MemFS)
	brokertest.Stored(t, fs, bourse.Queue{Name: "q"}, "good", "is damaged")
	brokertest.Flip(t, fs, "is damaged")
	s := newSite(t, bourse.Options{Engine: brokertest.OnFS(t, fs), Logger: slog.New(slog.DiscardHandler)})
	p := s.open(queueAddress("q"))
	p.see("main", "1 job cannot be read", "good")
	p.click("", "Cancel all")
	p.see("dialog", "Cancel 1 job?", "This leaves out 1 job that cannot be read.")
	p.click("dialog", "Back")
	p.click("main", "Show")
	p.click("dialog", "Job number 2")
	p.click("main", "Cancel job")
	p.click("dialog", "Cancel 1 job")
	p.rows(".records", 1)
	equal(t, "left", s.stats("q").Ready, 1)
	p.want(`!test.$("main .banner")`)
}

func TestAnActionLeadsBackToTheSearch(t *testing.T) {
	p := outageSite(t).open(queueAddress(parked) + "&kind=welcome")
	p.click(".records", "bounced-0")
	p.click("main", "Replay")
	p.listed("bounced-1")
}

func TestAJobBeginsWithKindArgumentsAndAttempt(t *testing.T) {
	s := mailSite(t)
	s.put("mail", invoice("inv-7", 42))
	for range 6 {
		s.clock.Advance(time.Minute)
		s.attempt(failWith("smtp: connection refused"))
	}
	p := s.open("#/job?name=mail&job=inv-7")
	p.see(".heading", "invoice retrying inv-7 · attempt 7 of 21 is due in")
	p.see(".columns .panel", "Arguments", `"Customer": 42`)
	p.inspect("job-retrying", "desk")
	p.phone()
	p.want(`test.$(".body").getBoundingClientRect().bottom + scrollY <= innerHeight`)
	p.inspect("job-retrying", "phone")
	p.click("main", "Run now")
	p.see(".heading", "attempt 7 of 21 is next")
	s.take("mail")
	p.refresh()
	p.see(".heading", "invoice running inv-7 · attempt 7 of 21")
}

func TestJobsAreNamedByKindAndArguments(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.JobQueue("mail"))
	// Only the last four escapes must stay: a quote, a backslash before a u, a hidden character and half of a surrogate pair.
	const body = `{"s":"Q\u0026A \u003cb\u003e M\u00fcller \ud83d\ude00 a\/b \u0022 \\u0026 \u202e \ud83d"}`
	const shown = `"Q&A <b> Müller 😀 a/b \u0022 \\u0026 \u202e \ud83d"`
	s.put("mail", bourse.Message{Body: []byte(body), Headers: map[string]any{"bourse.kind": "SendInvoice"}})
	s.put("mail", bourse.Message{Body: []byte(`C:\u0026`)}, bourse.Message{ID: "empty"})
	p := s.open("")
	p.see(".tiles", "Waiting 3", "Running 0")
	p.see("thead", "Waiting Running")
	p.visit("#/jobs")
	p.rows(".records", 3)
	p.want(script(`test.all(".records td.main a").map(test.words).sort().join() === %s`, `C:\u0026,SendInvoice {"s":`+shown+"},empty"))
	p.fill("q", "invoice"+kb.Enter)
	p.rows(".records", 1)
	p.click(".records", "SendInvoice")
	p.see(".body", shown)
	p.want(`!test.$("main b")`)
	p.click("", "Text")
	p.see(".body", body)
}
