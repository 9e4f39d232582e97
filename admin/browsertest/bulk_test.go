package browsertest

// Goal: every bulk action acts on exactly the messages that its dialog counted. Method: the queue changes while the dialog is open, and
// afterwards the broker is asked what it holds.

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// ids returns the sorted ids of the messages in these states, or in any.
func (s *site) ids(queue string, states ...bourse.State) string {
	s.t.Helper()
	var ids []string
	for m, err := range s.b.Browse(s.ctx, queue, bourse.BrowseOptions{States: states}) {
		s.check(err)
		ids = append(ids, m.ID)
	}
	slices.Sort(ids)
	return strings.Join(ids, " ")
}

func delayed(by time.Duration, ms []bourse.Message) []bourse.Message {
	for i := range ms {
		ms[i].Delay = by
	}
	return ms
}

func TestCancelAllSparesLaterArrivals(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	s.put("q", delayed(time.Hour, jobs("old", 3))...)
	p := s.open(queueAddress("q"))
	p.click("", "Cancel all")
	p.see("dialog", "Cancel 3 jobs?")
	s.put("q", jobs("new", 3)...)
	p.click("", "Cancel 3 jobs")
	p.see("#notifications", "Cancelled 3 jobs.")
	equal(t, "left", s.ids("q"), "new-0 new-1 new-2")
}

// A mark of the queue would not help here: the messages that begin to match were there before the dialog opened.
func TestBulkActionsSpareWhatBeginsToMatch(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	s.put("q", jobs("retry", 1)...)
	running := s.take("q")
	s.put("q", delayed(time.Hour, jobs("later", 2))...)
	p := s.open(queueAddress("q") + "&state=delayed")
	p.click("", "Run all now")
	p.see("dialog", "Run 2 jobs now?")
	s.check(running.NackAfter(20 * time.Minute))
	s.put("q", delayed(20*time.Minute, jobs("new", 1))...)
	p.click("", "Run 2 jobs now")
	p.see("#notifications", "Made 2 jobs due now.")
	equal(t, "promoted", s.ids("q", bourse.StateReady), "later-0 later-1")

	// The counted messages are cancelled even though they have become too old for the filter, and ready.
	s.clock.Advance(10 * time.Minute)
	s.put("q", delayed(time.Minute, jobs("young", 2))...)
	p.visit(queueAddress("q") + "&state=delayed&max_age_ms=1m")
	p.click("", "Cancel all")
	p.see("dialog", "Cancel 2 jobs?")
	s.clock.Advance(2 * time.Minute)
	p.click("", "Cancel 2 jobs")
	p.see("#notifications", "Cancelled 2 jobs.")
	equal(t, "left", s.ids("q"), "later-0 later-1 new-0 retry-0")

	// One that a consumer has taken is skipped, and no other takes its place.
	p.visit(queueAddress("q") + "&state=ready")
	p.click("", "Cancel all")
	p.see("dialog", "Cancel 2 jobs?")
	s.take("q")
	s.clock.Advance(10 * time.Minute)
	p.click("", "Cancel 2 jobs")
	p.see("#notifications", "Cancelled 1 job. Skipped 1")
	equal(t, "left", s.ids("q"), "later-0 new-0 retry-0")
}

func TestReplayOfTheRowWithoutAnError(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "mail"})
	s.kill("mail", "timeout", jobs("timeout", 5)...)
	s.kill("mail", "", jobs("silent", 1)...)
	p := s.open("")
	p.click(".deaths tbody tr:last-child", "Replay")
	p.see("dialog", "Replay 1 job?", "Error (none given)")
	p.keys(kb.Escape)

	p.click("", "(none given)")
	p.see(".matches", "1 job matches")
	p.filter("text", "welcome"+kb.Enter)
	p.see(".chips", "welcome", "(none given)")
	_, csv := p.download("Export CSV")
	equal(t, "exported", strings.Count(string(csv), "\r\n")-1, 1)
	p.click("", "Replay all")
	p.see("dialog", "Replay 1 job?")
	s.kill("mail", "", jobs("new", 1)...)
	p.click("", "Replay 1 job")
	p.see("#notifications", "Replayed 1 job.")
	equal(t, "replayed", s.ids("mail"), "silent-0")
}

func TestReplayAllCountsWhatItCanReplay(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "mail"})
	s.kill("mail", "no", jobs("dead", 3)...)
	s.put(parked, jobs("alive", 1)...)
	s.take(parked)
	p := s.open(queueAddress(parked))
	p.click("", "Replay all")
	p.see("dialog", "Replay 2 jobs?")
	s.kill("mail", "no", jobs("new", 2)...)
	s.check(s.b.Cancel(s.ctx, s.find(parked, "dead-1").Locator))
	p.click("", "Replay 2 jobs")
	p.see("#notifications", "Replayed 1 job. Skipped 1")
	equal(t, "replayed", s.ids("mail"), "dead-2")
}

func TestPurgeSparesLaterArrivals(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	s.put("q", jobs("old", 3)...)
	s.put("q", delayed(time.Hour, jobs("later", 1))...)
	running := s.take("q")
	p := s.open(queueAddress("q"))
	p.click("", "Purge")
	p.see("dialog", "Purge 3 jobs?")
	p.picture("dialog-purge")
	s.put("q", jobs("new", 1)...)
	s.check(running.Release(0))
	testenv.Until(t, func() bool { return s.stats("q").Unacked == 0 })
	p.click("", "Purge 3 jobs")
	p.see("#notifications", "Purged 3 jobs.")
	equal(t, "left", s.ids("q"), "new-0 old-0")

	// A long backlog need not be counted first.
	s.intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Query().Has("select") {
			<-r.Context().Done()
		}
		return false
	})
	p.click("", "Purge")
	p.see("dialog", "Counting")
	eval[bool](p, `test.find("Purge without counting").click() ?? true`) // p.click waits for all reads
	p.see("#notifications", "Purged 2 jobs.")
	equal(t, "left", s.ids("q"), "")
}

// A count that takes several requests covers the queue as it was at the first, and the action covers all parts of the count.
func TestPurgeBeyondOneScan(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q", Transient: true})
	s.put("q", slices.Repeat([]bourse.Message{{ID: "large", Body: make([]byte, 8<<20)}}, 8)...)
	s.put("q", jobs("small", 2)...)
	s.intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if query := r.URL.Query(); query.Has("select") && query.Has("after") {
			s.b.Enqueue(s.ctx, "q", bourse.Message{ID: "new"})
		}
		return false
	})
	p := s.open(queueAddress("q"))
	p.click("", "Purge")
	p.click("", "Purge 10 jobs")
	p.see("#notifications", "Purged 10 jobs.")
	equal(t, "left", s.ids("q"), "new")
}

func TestDeleteAsksAgainAfterArrivals(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"}, bourse.Exchange{Name: "x"})
	p := s.open("#/exchange?name=x")
	p.click("", "Delete")
	p.see("dialog", "0 bindings")
	s.declare(bourse.Binding{Exchange: "x", Queue: "q"})
	p.click("dialog", "Delete exchange")
	p.see("dialog", "nothing was deleted", "1 binding")
	equal(t, "declarations", len(inspect.Declarations(t, s.b)), 3)
	p.click("dialog", "Delete exchange")
	p.see("main", "There are no exchanges yet")

	s.put("q", jobs("old", 2)...)
	p.visit(queueAddress("q"))
	p.click("", "Delete")
	p.see("dialog", "with 2 messages")
	s.check(s.b.Cancel(s.ctx, s.find("q", "old-0").Locator))
	s.put("q", jobs("new", 1)...)
	p.click("dialog", "Delete queue")
	p.see("dialog", "nothing was deleted")
	equal(t, "left", s.ids("q"), "new-0 old-1")
	p.click("dialog", "Delete queue")
	p.see("h1", "Queues")
	equal(t, "declarations", len(inspect.Declarations(t, s.b)), 0)
}

func TestDeleteEmptyTransientQueue(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q", Transient: true})
	p := s.open(queueAddress("q"))
	p.click("", "Delete")
	p.click("dialog", "Delete queue")
	p.see("h1", "Queues")
	equal(t, "declarations", len(inspect.Declarations(t, s.b)), 0)
}
