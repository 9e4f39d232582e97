package browsertest

// Goal: a job can be found by its id or kind, its outcome is shown as text, and Abort stops its handler. Method: a real broker and
// handler.

import (
	"context"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/testenv"
)

var tracked = bourse.Queue{Name: "q", Status: bourse.StatusMemory{Window: time.Hour, List: true}}

const markup = "<img src=x>\u202e"

// shownMarkup is markup as the web UI must show it.
const shownMarkup = "<img src=x>‹U+202E›"

func ofKind(kind string, ms []bourse.Message) []bourse.Message {
	for i := range ms {
		ms[i].Headers[bourse.KindHeader] = kind
	}
	return ms
}

// finish acks the next message with a result.
func (s *site) finish(queue, result string) {
	s.t.Helper()
	d := s.take(queue)
	s.check(d.SetResult([]byte(result)))
	s.check(d.AckSync(s.ctx))
}

func TestJobByID(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(tracked, bourse.Queue{Name: "plain"})
	s.put("q", bourse.Message{ID: "a/b&c"})
	s.finish("q", `{"n":12345678901234567890,"html":"`+markup+`"}`)
	s.kill("q", markup, jobs("dead", 1)...)
	p := s.open(queueAddress("q"))
	p.click(".tabs", "Status")
	p.fill("job", "a/b&c"+kb.Enter)
	p.see("main", "a/b&c done", `"n": 12345678901234567890`, shownMarkup)
	p.visit("#/job?name=q&job=dead-0")
	p.see("main", "rejected", shownMarkup)
	p.click("main", parked)
	p.see("main", "1 job matches")
	p.visit("#/job?name=q&job=other")
	p.see("main", "no job with this ID")
	p.visit("#/job?name=plain&job=other")
	p.see("main", "keeps no status")
	p.visit("#/job?name=gone&job=other")
	p.see("main", "Not found", `no queue "gone"`)
}

func TestFinishedJobs(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(tracked)
	s.put("q", ofKind(markup, jobs("odd", 1))...)
	s.finish("q", markup)
	s.clock.Advance(time.Second)
	s.kill("q", "no address", ofKind("mail", jobs("dead", 1))...)
	s.clock.Advance(time.Second)
	s.put("q", ofKind("mail", jobs("mail", 50))...)
	for range 50 {
		s.finish("q", "")
	}
	p := s.open(queueAddress("q") + "&tab=jobs")
	p.rows(".outcomes", 50)
	p.click("", "Next")
	p.rows(".outcomes", 2)
	p.see(".outcomes", "dead-0 mail dead rejected no address", "odd-0 "+shownMarkup+" done "+shownMarkup)
	p.click("", shownMarkup)
	p.rows(".outcomes", 1)
	p.click("", "Dead")
	p.see("main", "No job matches")
	p.fill("kind", "mail"+kb.Enter)
	p.click("", "dead-0")
	p.see("main", "Dead letter in "+parked, "Replay")
}

func TestProgress(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(tracked)
	s.put("q", jobs("j", 1)...)
	d := s.take("q")
	p := s.open(queueAddress("q"))
	p.rows(".messages", 1)
	s.check(d.SaveProgress(s.ctx, bourse.Progress{Done: 1200, Total: 5000, Checkpoint: []byte(markup)}))
	p.see(".messages", "1,200 of 5,000") // although no figure of the queue has changed
	for _, address := range []string{s.messageAddress("q", "j-0"), "#/job?name=q&job=j-0"} {
		p.visit(address)
		p.see("main", "1,200 of 5,000 Checkpoint "+shownMarkup)
	}
}

func TestFormsForJobs(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{
		Name: "unique", Dedup: bourse.Dedup{UntilStarted: true, OnDuplicate: bourse.DebounceWaiting}, BackoffFreesGroup: true,
		GroupRate: bourse.Rate{Deliveries: 5, Per: time.Minute},
	})
	p := s.open(queueAddress("unique") + "&tab=settings")
	p.see("main", "until started (debounce)", "Rate limit per group 5 in 1 min", "Backoff frees the group yes")
	for _, told := range []string{"Published j.", "j is a duplicate"} {
		p.click("", "Publish")
		p.fill("kind", `wel"come`)
		p.fill("body", "{}")
		p.fill("headers", `{"tenant": "acme"}`)
		p.fill("message_id", "j")
		p.fill("max_retries", "0"+kb.Enter)
		p.see("#notifications", told)
	}
	equal(t, "retries", s.find("unique", "j").MaxRetries, bourse.NoRetry)
	equal(t, "kind", s.find("unique", "j").Kind(), `wel"come`)
	p.visit("#/queues")
	p.click("", "New queue")
	p.fill("name", "q")
	p.fill("status", "2h")
	p.fill("concurrency", "3"+kb.Enter)
	p.click("", "Settings")
	p.see("main", "Concurrency limit 3", "2 h, with a list of finished jobs")
}

func TestAbort(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(tracked)
	ctx, stop := context.WithCancel(s.ctx)
	causes, ended := make(chan error, 3), make(chan error)
	go func() { // ends with ctx; the test waits for it
		ended <- s.b.Work(ctx, "q", func(ctx context.Context, _ *bourse.Delivery) error {
			causes <- nil
			<-ctx.Done()
			causes <- context.Cause(ctx)
			return nil
		}, bourse.WorkOptions{})
	}()
	p := s.open("")
	for _, way := range [][3]string{{"#/job?name=q&job=j-0", "Abort", "Abort 1 job"}, {"#/message?name=q&ref=2", "Abort", "Abort 1 job"},
		{queueAddress("q") + "&state=unacked", "Abort all", "Abort 1 job"}} {
		s.put("q", jobs("j", 1)...)
		testenv.Within("the start", func() { <-causes })
		p.visit(way[0])
		p.click("", way[1])
		p.click("dialog", way[2])
		testenv.Within("the abort", func() { equal(t, "cause", <-causes, bourse.ErrAborted) })
		p.until(`!test.$("dialog[open]")`)
	}
	stop()
	s.check(<-ended)
}

func TestKindsAndShards(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q", Shards: 2})
	s.put(bourse.ShardName("q", 0), ofKind("mail", jobs("mail", 3))...)
	s.put(bourse.ShardName("q", 1), ofKind(markup, jobs("odd", 2))...)
	p := s.open(queueAddress("q"))
	p.rows(".messages", 5)
	p.click(".kinds", shownMarkup)
	p.rows(".messages", 2)
	p.see(".chips", "Kind "+shownMarkup)
	p.click("", "odd-1")
	p.see("main", "Kind "+shownMarkup, "Shard 1")
	p.visit(queueAddress(bourse.ShardName("q", 1)))
	p.rows(".messages", 2)
	p.see(".messages", "odd-0", "shard 1")
	p.visit(queueAddress("q"))
	p.filter("kind", "mail"+kb.Enter)
	p.see(".matches", "3 jobs match")
	p.click("", "Cancel all")
	p.click("", "Cancel 3 jobs")
	p.see("#notifications", "Cancelled 3")
	equal(t, "left", s.ids("q"), "odd-0 odd-1")
}

func TestChartRanges(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q", TTL: 20 * time.Minute})
	s.serve(admin.Options{})
	for hour := range 24 {
		s.put("q", jobs("j", 90*(1+hour%7))...)
		s.clock.Advance(time.Hour)
	}
	p := s.open(queueAddress("q"))
	p.see(".chart", "5 min peak 0/s")
	p.click("", "24 hours")
	p.see(".chart", "24 h peak 0.7/s")
	p.picture("day")
	p.do(chromedp.Reload())
	p.until("test.settled()")
	p.visit("#/")
	p.see(".chart", "24 h peak 0.7/s")
	p.click("", "1 hour")
	p.see(".chart", "59 min peak 4.5/s")
}
