package browsertest

// Goal: what the web UI says is what the broker has and does. Method: each test compares the words and figures of a page with the broker.

import (
	"bytes"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestExpiredMessagesGoWhereThePageSays(t *testing.T) {
	s := newSite(t, bourse.Options{Logger: slog.New(slog.DiscardHandler)})
	p := s.open("#/queues")
	p.click("", "New queue")
	p.want(script(`test.$("[name=dead_letter_routing_key]").placeholder === %s`, parked))
	p.fill("name", "form")
	p.fill("message_ttl_ms", "2"+kb.Enter)
	p.see("main", "The queue is empty")
	s.put("form", jobs("expired", 1)...)
	s.clock.Advance(3 * time.Second)
	testenv.Until(t, func() bool { q := s.stats("form"); return q.Dead == 1 && q.Dying == 0 })
	equal(t, "parked", s.ids(parked), "expired-0")

	bounded := func(name string, to bourse.DeadLetter) bourse.Queue {
		return bourse.Queue{Name: name, TTL: time.Second, MaxMessages: 1, Overflow: bourse.DropHead, DeadLetter: to}
	}
	s.declare(bourse.Queue{Name: "dead"}, bounded("plain", bourse.DeadLetter{}), bounded("routed", bourse.DeadLetter{RoutingKey: "dead"}),
		bounded("lossy", bourse.DeadLetter{Discard: true}))
	const dropped, toParked, toDead = "are discarded", "go to " + parked, "go to dead"
	for _, c := range []struct {
		queue, rejected, others string
		discarded               uint64
	}{{"plain", toParked, dropped, 2}, {"routed", toDead, toDead, 0}, {"lossy", dropped, dropped, 3}} {
		s.put(c.queue, jobs("rejected", 1)...)
		s.check(s.take(c.queue).Reject(""))
		testenv.Until(t, func() bool { q := s.stats(c.queue); return q.Dead == 1 && q.Dying == 0 })
		s.put(c.queue, jobs("evicted-then-expired", 2)...)
		s.clock.Advance(2 * time.Second)
		testenv.Until(t, func() bool { return s.stats(c.queue).Dead == 3 })
		equal(t, "discarded by "+c.queue, s.stats(c.queue).Discarded, c.discarded)
		p.visit(queueAddress(c.queue) + "&tab=settings")
		p.see(".facts", "out of retries "+c.rejected, "Expired messages "+c.others, "Evicted messages "+c.others)
	}
	p.visit(queueAddress("form") + "&tab=settings")
	p.see(".facts", "Expired messages "+toParked, "never evicts")
	p.picture("settings-ttl")
}

func (p *tab) reload() {
	p.t.Helper()
	p.do(chromedp.Reload())
	p.until("test.settled()")
}

func TestAJobHasOneAddress(t *testing.T) {
	const id = markup + "&a=b"
	s := mailSite(t)
	s.put("mail", delayed(time.Hour, []bourse.Message{invoice(id, 1)})...)
	s.serve(admin.Options{Password: "secret"})
	p := openTab(t, strings.Replace(s.url, "//", "//ops:secret@", 1), "#/queues") // a browser may not replace such a URL by one without
	p.fill("search", "mai")
	p.rows("main", 1)
	var links []string // of the lists
	address := script(`"#/job?" + new URLSearchParams({name: "mail", job: %s})`, id)
	openIn := func(list, state string) {
		t.Helper()
		p.visit(list)
		p.rows(".records", 1)
		links = append(links, eval[string](p, `test.$(".records td.main a").hash`))
		p.clickOn(`test.$(".records td.main a")`)
		p.see(".title", state)
		p.until("location.hash === " + address)
	}
	openIn(queueAddress("mail"), "scheduled")
	s.clock.Advance(time.Hour)
	s.attempt(func() error { return bourse.Reject(errors.New("no")) })
	p.reload()
	p.see(".title", "dead")
	openIn("#/jobs", "dead")
	openIn(queueAddress(parked), "dead")
	p.click("main", "Replay")
	p.see("main", "No dead letters")
	p.want(`test.$("#notifications a").hash === ` + address + ` && !test.$("#notifications img")`)
	s.attempt(succeed)
	eval[chromedp.Void](p, "history.back()")
	p.see(".title", "done")
	openIn(queueAddress("mail"), "done")
	for _, link := range links {
		p.visit(link)
		p.see(".title", "done")
	}

	// A later job with the same ID takes the short address, so the first keeps its long one.
	s.put("mail", invoice(id, 2))
	p.visit(links[len(links)-1])
	p.reload()
	p.see("main", "invoice done", `"Customer": 1`)
}

func TestNoticesLinkToTheirJobs(t *testing.T) {
	s := mailSite(t)
	s.declare(bourse.Exchange{Name: "x", Kind: bourse.Fanout}, bourse.Binding{Exchange: "x", Queue: "mail"},
		bourse.Schedule{Name: "nightly", Every: time.Hour, Message: bourse.Message{RoutingKey: "mail"}})
	p := s.open("")
	follow := func(says string) {
		t.Helper()
		p.see("#notifications", says)
		id := p.text("#notifications a")
		p.clickOn(`test.$("#notifications a")`)
		p.see("h1", id)
		p.until(script(`location.hash === "#/job?" + new URLSearchParams({name: "mail", job: %s})`, id))
	}
	for id, address := range map[string]string{"direct": queueAddress("mail"), "routed": "#/exchange?name=x"} {
		p.visit(address)
		p.click(".heading", "Publish")
		p.fill("message_id", id+kb.Enter)
		follow("Published " + id)
	}
	p.click("main", "Reschedule")
	p.fill("delay_ms", "1h"+kb.Enter)
	follow("is due")
	p.visit("#/schedules")
	p.click("main", "Run now")
	p.click("dialog", "Run now")
	follow("Published nightly@manual-")
	p.visit("#/job?job=unknown")
	p.see("main", "No queue has a job with this ID")
}

func (s *site) drain(queue string, acked uint64) {
	s.t.Helper()
	_, err := s.b.StartWork(s.ctx, queue, func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{Concurrency: 64})
	s.check(err)
	testenv.Until(s.t, func() bool { return s.stats(queue).Acked == acked })
}

func TestCountsAreOfOneMoment(t *testing.T) {
	s := mailSite(t)
	s.put("mail", ofKind("welcome", jobs("job", 3000))...)
	p := s.open(queueAddress("mail"))
	p.see(".pills", "All 3,000 Scheduled 0 Waiting 3,000")
	// Each drawing is checked, and not only the last.
	eval[chromedp.Void](p, `test.drawn = new Set(); new MutationObserver(() => test.drawn.add(
		[".pills", ".kinds tbody"].map((part) => test.words(test.$(part)).match(/[\d,]+/g).slice(0, 7).join(" ")).join(" | ")
	)).observe(test.$("main"), {subtree: true, childList: true, characterData: true}); test.$("#live").click()`)
	p.until("test.settled()")
	s.drain("mail", 3000)
	eval[chromedp.Void](p, `test.$("#live").click()`)
	p.see(".pills", "Waiting 0")
	for _, drawn := range eval[[]string](p, "[...test.drawn]") {
		const before, after = "3,000 0 3,000 0 0 0 0 | 0 3,000 0 0 0 0", "3,000 0 0 0 0 0 3,000 | 0 0 0 0 0 3,000"
		if !strings.HasPrefix(drawn, before) && !strings.HasPrefix(drawn, after) {
			t.Errorf("the states and the kinds were shown as %s", drawn)
		}
	}
}

// Jobs finish after the statistics have counted them as waiting, and before the finished jobs are counted.
func TestAJobThatMovesIsNotCountedTwice(t *testing.T) {
	t.Parallel()
	for view, address := range map[string]string{"queue": queueAddress("mail"), "jobs": "#/jobs"} {
		t.Run(view, func(t *testing.T) {
			s := mailSite(t)
			for i := range 101 { // With many queues, the overview reuses its statistics.
				s.declare(bourse.Queue{Name: fmt.Sprint("idle", i)})
			}
			s.put("mail", jobs("job", 11_000)...) // more than a count reads
			moved, release := context.WithCancel(s.ctx)
			defer release()
			s.intercept(func(_ http.ResponseWriter, r *http.Request) bool {
				if r.URL.Query().Has("count") {
					<-moved.Done()
				}
				return false
			})
			p := s.open("")
			eval[string](p, script("location.hash = %s", address))
			p.see("main", "Searching…")
			eval[chromedp.Void](p, `test.$("#live").click()`) // No refresh may correct the first result.
			for range 5 {
				s.check(s.take("mail").AckSync(s.ctx))
			}
			release()
			p.see(".pills", "Done 5")
			p.see(".pills", "All 11,000+ Scheduled 0 Waiting 11,000")
			p.see(".matches", "At least 11,000 jobs")

			p.visit("#/queues")
			p.visit(address)
			p.see(".pills", "All 11,000 Scheduled 0 Waiting 10,995")
		})
	}
}

func TestACountIsNotBelowItsRows(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	s.put("q", make([]bourse.Message, 11_000)...) // more than a count reads
	s.put("q", jobs("found", 300)...)
	p := s.open("#/jobs?q=example.com")
	p.rows(".records", 50)
	p.see(".pills", "All 50+", "Waiting 50+")
	p.see(".matches", "At least 50 jobs match")
}

// The page's clock for measuring is replaced by one that only answers advance, as if the network or the broker took that time.
func TestTheListIsLiveOrSaysThatItIsNot(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	p := s.open("")
	eval[chromedp.Void](p, `{
		const fetch = window.fetch;
		test.now = 0;
		test.searchTakes = 0;
		performance.now = () => test.now;
		window.fetch = async (url, options) => {
			const end = test.now + 150 + (url.pathname.endsWith("job-records") ? test.searchTakes : 0);
			const response = await fetch(url, options);
			test.now = Math.max(test.now, end);
			return response;
		};
	}`)
	p.visit(queueAddress("q"))
	arrive := func(id string) {
		s.put("q", bourse.Message{ID: id})
		p.refresh()
	}
	for _, id := range []string{"first", "second"} {
		before := eval[int](p, "test.now")
		arrive(id)
		p.see("main", id)
		p.want(script("test.now - %s < 4000", before))
	}
	eval[int](p, "test.searchTakes = 1000")
	arrive("third")
	p.see("main", "third")
	arrive("fourth")
	p.see("main", "All 3", "Jobs have changed since this search")
	equal(t, "the header above an old list", p.text("#live"), "Behind")
	p.click("", "Search again")
	p.see(".records", "fourth")
	p.see("#live", "Live")
}

func TestTheFailingQueueShowsItsDeadLetters(t *testing.T) {
	s := mailSite(t)
	s.declare(bourse.Queue{Name: "constructor"}, bourse.Queue{Name: "dead"},
		bourse.Queue{Name: "sms", DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}})
	s.put("sms", jobs("sms", 1)...)
	s.check(s.take("sms").Reject("no number"))
	reject := func(context.Context, *bourse.Delivery) error { return bourse.Reject(errors.New("no address")) }
	_, err := s.b.StartWork(s.ctx, "mail", reject, bourse.WorkOptions{})
	s.check(err)
	var n int
	testenv.Until(t, func() bool {
		n++
		s.put("mail", ofKind("welcome", jobs(fmt.Sprint("job-", n), 1))...)
		testenv.Until(t, func() bool { return s.stats(parked).Ready == n && s.stats("mail").Dying == 0 })
		s.clock.Advance(10 * time.Second)
		return slices.ContainsFunc(inspect.Stats(t, s.b).JobProblems, func(p bourse.JobProblem) bool { return p.Reason == "jobs_failing" })
	})

	p := s.open("#/queues?sort=dead_letters")
	column := `test.all("tbody tr").map((row) => ["Queue", "Dead letters"].map((label) =>
		test.words(row.querySelector("[data-label='" + label + "']")).split(" ")[0]).join(" ")).join()`
	want := fmt.Sprintf("%s %d,mail %d,dead 1,sms 1,constructor 0", parked, n, n)
	p.until(script(column+" === %s", want))
	p.inspect("queues-dead", "desk")
	p.visit("#/")
	p.until(script(column+".includes(%s)", fmt.Sprint("mail ", n)))
	p.see(".problem", "fail in mail", "replay the dead jobs")
	p.want(`!/promote/i.test(test.words(test.$("main")))`)
	p.click(".problem", "Inspect")
	p.see(".records", "job-1-0", "no address")
	p.want(`test.find("Replay all")`)
}

func TestAProblemWithoutACount(t *testing.T) {
	s := mailSite(t)
	s.check(s.b.Pause(s.ctx, "mail"))
	s.open("").see(".problems", "mail is paused 0 messages waiting.")
}

func TestEditAsksFirst(t *testing.T) {
	s := mailSite(t)
	s.put("mail", invoice("j", 1))
	body := func() string { return string(s.find("mail", "j").Body) }
	p := s.open("#/job?name=mail&job=j")
	p.click("main", "Edit")
	p.fill("body", `{"Customer":3}`)
	s.check(s.b.Edit(s.ctx, s.find("mail", "j").Locator, func(m *bourse.Message) error {
		m.Body = []byte(`{"Customer":2}`)
		return nil
	}))
	p.refresh()
	p.click("dialog", "Save")
	p.see("dialog [role=alert]", "Somebody else has edited the message")
	equal(t, "after the warning", body(), `{"Customer":2}`)
	p.picture("dialog-conflict")
	p.click("dialog", "Save anyway")
	p.see(".body", `"Customer": 3`)

	p.click("main", "Edit")
	for _, broken := range []string{`{"Customer":`, `{"Customer":4`} {
		p.fill("body", broken)
		p.click("dialog", "Save")
		p.until(`test.$("dialog[open] [name=body]")?.ariaInvalid`)
		p.see("dialog [role=alert]", "The body is not JSON")
		equal(t, "after the warning", body(), `{"Customer":3}`)
	}
	p.click("dialog", "Save anyway")
	p.see(".body", `{"Customer":4`)

	p.visit(queueAddress("mail"))
	p.click(".heading", "Publish")
	p.fill("kind", "invoice"+kb.Enter)
	p.see("dialog [role=alert]", "The body is not JSON")
	equal(t, "jobs", s.ids("mail"), "j")
}

func TestRescheduleToThePastAsksFirst(t *testing.T) {
	s := mailSite(t)
	s.put("mail", delayed(time.Hour, jobs("j", 1))...)
	p := s.open("#/job?name=mail&job=j-0")
	p.click("main", "Reschedule")
	p.want(`test.$("[name=deliver_at]").value = "2029-02-03T04:05"`)
	p.click("dialog", "Reschedule")
	p.see("dialog [role=alert]", "in the past", "run at once")
	equal(t, "delayed", s.stats("mail").Delayed, 1)
	p.click("dialog", "Reschedule anyway")
	p.see(".title", "waiting")
}

func TestDeleteNamesWhatDependsOnIt(t *testing.T) {
	s := mailSite(t)
	schedule := func(name, exchange, key string) bourse.Schedule {
		return bourse.Schedule{Name: name, Every: time.Hour, Message: bourse.Message{Exchange: exchange, RoutingKey: key}}
	}
	s.declare(bourse.Queue{Name: "sms", DeadLetter: bourse.DeadLetter{RoutingKey: "mail"}}, bourse.Queue{Name: "free"},
		bourse.Exchange{Name: "x", Kind: bourse.Fanout}, bourse.Binding{Exchange: "x", Queue: "mail"},
		schedule(markup, "", "mail"), schedule("digest", "x", ""), schedule("other", "", "sms"))
	s.kill("mail", "no", jobs("dead", 2)...)
	p := s.open(queueAddress("mail"))
	p.click("main", "Delete")
	p.see("dialog", "Schedules publish to it: "+shownMarkup+".", "to its exchanges: digest.", "a dead-letter queue of sms.",
		"It has 2 dead letters in other queues")
	p.want(`!test.$("dialog img")`)
	p.picture("dialog-delete")
	p.visit("#/exchange?name=x")
	p.click("main", "Delete")
	p.see("dialog", "Schedules publish to it: digest.")
	p.visit(queueAddress("free"))
	p.click("main", "Delete")
	p.see("dialog", "Delete the queue free?")
	p.want(`!test.$("dialog .banner")`)
}

func TestCSVHasTheStateOfEachJob(t *testing.T) {
	s := mailSite(t)
	s.put("mail", bourse.Message{ID: "done", GroupID: "acme"})
	for range 5 {
		s.attempt(failWith("refused"))
		s.clock.Advance(time.Hour)
	}
	s.attempt(func() error { return bourse.Reject(errors.New("no address")) })
	_, err := s.b.Replay(s.ctx, parked, bourse.ReplayOptions{})
	s.check(err)
	s.attempt(succeed)
	s.kill("mail", "no user", bourse.Message{ID: "dead"})
	s.put("mail", bourse.Message{ID: "later", DeliverAt: time.Date(2031, 2, 3, 4, 5, 0, 0, time.UTC)})

	_, content := s.open("#/jobs").download("Export CSV")
	rows, err := csv.NewReader(bytes.NewReader(bytes.TrimPrefix(content, []byte("\ufeff")))).ReadAll()
	s.check(err)
	var got []string
	for _, row := range rows[1:] {
		for _, column := range []string{"message_id", "deliveries", "attempts", "died_in", "reason", "note", "due", "tenant"} {
			if i := slices.Index(rows[0], column); i >= 0 && row[i] != "" {
				got = append(got, row[i])
			}
		}
	}
	equal(t, "cells", strings.Join(got, ","), "dead,1,1,mail,rejected,no user,later,0,0,2031-02-03T04:05:00Z,done,7,7,acme")
}

// A job is also delivered when no handler is free, when no worker knows its kind, and before each snooze.
func TestADeliveryThatWasRequeuedIsNoAttempt(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.JobQueue("mail"), bourse.Queue{Name: "plain"})
	p := s.open("")
	for _, queue := range []string{"mail", "plain"} {
		s.put(queue, bourse.Message{ID: "passed"})
		for range 3 {
			s.check(s.take(queue).Release(0))
		}
		testenv.Until(t, func() bool { return s.stats(queue).Released == 3 })
		p.visit(queueAddress(queue))
		p.see(".messages", "passed waiting 0 B")
		p.click(".messages", "passed")
		p.see(".facts", "Attempts none", "Deliveries 3")

		s.take(queue)
		p.visit(queueAddress(queue))
		p.see(".messages", "passed running 1 0 B")
		p.click(".messages", "passed")
		p.see(".facts", "Attempts 1, 0 failed", "Deliveries 4")
	}
}

func TestAManualRunIsFound(t *testing.T) {
	s := mailSite(t)
	s.declare(bourse.Schedule{Name: "nightly", Every: time.Hour, Message: bourse.Message{RoutingKey: "mail"}})
	s.put("mail", jobs("other", 1)...)
	p := s.open("#/schedules")
	p.click("main", "Run now")
	p.click("dialog", "Run now")
	p.see("#notifications", "Published")
	p.see("thead", "Last scheduled Scheduled runs")
	p.click("main", "Manual runs")
	p.see(".matches", "1 job matches")
	p.see(".records", "nightly@manual-")
}

func TestOnlyAServerThatDoesNotAnswerIsOffline(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Exchange{Name: "x"})
	p := s.open("#/exchange?name=x")
	s.check(s.b.Delete(s.ctx, bourse.Exchange{Name: "x"}))
	p.refresh()
	p.see("main", "Not found", "See all exchanges")
	equal(t, "a deleted exchange", p.text("#live"), "Live")
	p.visit("#/queues?sort=colour")
	equal(t, "a refused request", p.text("#live"), "Error")
	s.intercept(func(http.ResponseWriter, *http.Request) bool { panic(http.ErrAbortHandler) })
	p.refresh()
	p.see("#live", "Offline")
}

func TestTheFormForAQueue(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: " "})
	p := s.open("#/queues")
	p.see("tbody", "‹U+0020›")
	p.click("", "New queue")
	const inLine = `test.all("dialog .half input").map((e) => e.getBoundingClientRect())
		.every((box, i, all) => box.top === all[i ^ 1].top && box.height === all[i ^ 1].height && box.width === all[0].width)`
	p.want(inLine)
	p.picture("dialog-queue-desk")
	p.phone()
	p.want(inLine)
	p.picture("dialog-queue-phone")
	p.fill("name", "   "+kb.Enter)
	p.see("dialog [role=alert]", "cannot begin or end with a space")
	p.fill("name", "q")
	p.fill("status", "soon"+kb.Enter)
	p.see("dialog [role=alert]", `“Keep job statuses for” is "soon"`)
	p.fill("status", "1 day"+kb.Enter)
	p.see("main", "The queue is empty")
	q, _ := inspect.Queue(t, s.b, "q")
	equal(t, "window", q.Status.Window, 24*time.Hour)
}
