package browsertest

// Goal: the web UI stays up to date without getting in the way, asks little of the broker, and says when it cannot.

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"

	"github.com/boursemq/bourse"
)

func TestRefreshKeepsFocusSelectionAndScroll(t *testing.T) {
	s := newSite(t, bourse.Options{})
	for i := range 40 {
		s.declare(bourse.Queue{Name: fmt.Sprintf("q%02d", i)})
		s.put(fmt.Sprintf("q%02d", i), jobs("job", 40-i)...)
	}
	p := s.open("#/queues?sort=ready")

	// The row with the focus moves ahead of another one.
	eval[chromedp.Void](p, `test.find("q21").focus(); scrollTo(0, 600)`)
	s.put("q21", jobs("more", 2)...)
	p.see("tbody", "q21 no consumer 21") // by the page's own timer
	p.want(`test.words(document.activeElement) === "q21" && scrollY === 600`)
	p.want(`test.all("td a").map(test.words).join().includes("q21,q20,q22")`)

	p.visit(queueAddress("q00"))
	p.fill("q", "half a wo")
	s.put("q00", jobs("more", 1)...)
	p.refresh()
	p.see(".pills", "All 41")
	p.want(`document.activeElement.value === "half a wo" && document.activeElement.selectionStart === 9`)

	// Selected text stays until it is let go, even if its message has left.
	eval[chromedp.Void](p, `document.activeElement.blur(); getSelection().selectAllChildren(test.find("job-0").nextElementSibling)`)
	s.check(s.take("q00").AckSync(s.ctx))
	s.check(s.take("q00").AckSync(s.ctx))
	p.refresh()
	p.until(`test.find("job-2") && !test.find("job-1")`)
	p.want(`String(getSelection()) === "job-0"`)
	eval[chromedp.Void](p, `getSelection().removeAllRanges()`)
	p.refresh()
	p.until(`!test.find("job-0")`)

	// The way back leads to where the list was left, even if its messages come late.
	p.click("", "job-30")
	p.see("h1", "job-30")
	late, release := context.WithCancel(s.ctx)
	defer release()
	s.intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.HasSuffix(r.URL.Path, "/job-records") {
			<-late.Done()
		}
		return false
	})
	eval[chromedp.Void](p, "history.back()")
	p.see("main", "Searching…")
	release()
	p.until(`test.find("job-30") && scrollY > 500`)
}

func TestNoRequestsWhileHiddenOrFrozen(t *testing.T) {
	s := newSite(t, bourse.Options{})
	p := s.open("")
	polls := func() int {
		t.Helper()
		before := p.asked("overview")
		p.pass(10 * time.Second)
		return p.asked("overview") - before
	}
	window := call(p, browser.GetWindowForTarget, browser.GetWindowForTargetParams{}).WindowID
	show := func(state browser.WindowState) {
		call(p, browser.SetWindowBounds, browser.SetWindowBoundsParams{WindowID: window, Bounds: &browser.Bounds{WindowState: state}})
		p.until(script("document.hidden === %s", state == "minimized"))
	}

	show("minimized")
	p.until("test.settled()")
	equal(t, "refreshes of a hidden tab", polls(), 0)
	show("normal")
	if n := polls(); n < 1 || n > 6 {
		t.Errorf("%d refreshes of a visible tab in ten seconds", n)
	}
	p.want(`test.$("#live").click() ?? test.words(test.$("#live")) === "Frozen"`)
	equal(t, "refreshes of a frozen page", polls(), 0)
}

func TestLongSearchIsNotRepeated(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	s.put("q", jobs("job", 3000)...)
	p := s.open(queueAddress("q") + "&text=needle")
	p.see("main", "No job matches")
	s.put("q", bourse.Message{Body: []byte("needle")})
	p.refresh()
	p.see("main", "Jobs have changed since this search.")
	equal(t, "searches", p.asked("job-records"), 2)
	p.click("", "Search again")
	p.see(".matches", "1 job matches")
}

func TestErrorsAreShown(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	s.put("q", jobs("job", 1)...)
	p := s.open(queueAddress("q") + "&min_age_ms=soon")
	p.see("main [role=alert]", "min_age_ms")
	p.visit(queueAddress("q"))

	s.intercept(func(http.ResponseWriter, *http.Request) bool { panic(http.ErrAbortHandler) })
	p.refresh()
	p.see("#connection", "The server is not responding.", "Last updated at")
	p.see("#controls", "Offline")
	p.see("main", "job-0")
	p.picture("offline")
	p.click("", "Pause")
	p.see("#notifications", "The change may or may not have been applied.")

	for _, proxy := range []struct {
		status int
		says   string
	}{{502, "(HTTP 502: <html>). A proxy"}, {302, "(a redirect). If your session"}, {200, "<html>). If your session"}} {
		s.intercept(func(w http.ResponseWriter, _ *http.Request) bool {
			w.Header().Set("Location", "login")
			http.Error(w, "<html>", proxy.status)
			return true
		})
		p.refresh()
		p.see("#connection", proxy.says)
	}

	s.front.Store(nil)
	p.until(`test.words(test.$("#connection")) === ""`) // by itself
	s.check(s.b.Close())
	p.refresh()
	p.see("#connection", "closed")
}

func TestTenThousandQueues(t *testing.T) {
	s := newSite(t, bourse.Options{})
	var queues []bourse.Declaration
	var messages []bourse.Message
	for i := range 10_000 {
		name := fmt.Sprintf("tenant-%04d", i)
		queues = append(queues, bourse.Queue{Name: name})
		messages = append(messages, bourse.Message{RoutingKey: name})
	}
	for i := 0; i < len(queues); i += 1000 {
		s.declare(queues[i : i+1000]...)
	}
	s.check(s.b.PublishBatch(s.ctx, messages))
	s.put("tenant-7777", jobs("job", 5)...)

	p := s.open("")
	p.see(".problems", "tenant-7777 has no consumer")
	p.picture("ten-thousand")
	p.click("", "9,997 more: no consumer")
	p.see("footer", "1 to 50 of 10,000")
	p.click("", "Next")
	p.see("tbody tr", "tenant-0050")
	p.click("thead", "Waiting")
	p.see("tbody tr", "tenant-7777")
	p.fill("search", "T-999")
	p.rows("main", 10)
	p.click("", "tenant-9999")
	p.see(".pills", "All 1")

	// Neither the document nor any answer grows with the number of queues.
	p.visit("#/queues")
	p.want(`test.all("*").length < 2000`)
	p.want(`performance.getEntriesByType("resource").every((r) => r.decodedBodySize < 50_000)`)
}

// A cluster takes seconds to start, and another module. So this answer stands for it, except in TestRealCluster.
const clusterAnswer = `{"clustered":true,"node":"2","leader":"1","lag":1204,"leaderless":1,
	"nodes":[{"node":"1","leads":14,"load":5210.4,"session":1,"lease_ms":9200},
		{"node":"2","leads":13,"load":880,"session":3,"lease_ms":8700}],
	"members":[
		{"node":"1","address":"app-0.app.production.svc.cluster.local:7000","state":"up","last_contact_ms":80,"lag":0,"disk_free":5e10,
			"features":["a","b"]},
		{"node":"2","address":"[2001:db8::2]:7000","state":"catching_up","last_contact_ms":0,"lag":1204,"disk_free":4e10,"features":["a","b"]},
		{"node":"3","address":"<b>app-2</b>:7000","state":"down","features":[]}],
	"problems":[{"kind":"unreachable","severity":"warning","node":"3","reporter":"2","text":"<img src=x> does not answer"}],
	"health":{"live":true,"ready":false,"safe_to_stop":false,"why_not_ready":"it is behind","why_not_safe":"node 3 is down"},
	"voters":0,"replicas":0,"moves":[],"moves_paused":false,"stopped":[],
	"busiest":[{"queue":"mail","leader":"1","load":4100,"lag":1200},{"queue":"images","load":0,"lag":4}]}`

func (s *site) pretendCluster() {
	s.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.HasSuffix(r.URL.Path, "/broker/cluster") {
			return false
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, clusterAnswer)
		return true
	})
}
