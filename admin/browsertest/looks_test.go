package browsertest

// Goal: each view is readable in both themes and fits a phone. Method: one broker with something of everything. With -screenshots the
// test leaves pictures to look at.

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// busySite has five minutes of history.
func busySite(t *testing.T) *site {
	s := newSite(t, bourse.Options{Dir: t.TempDir()})
	s.declare(
		bourse.Queue{Name: "mail", Retry: bourse.DefaultBackoff}, bourse.Queue{Name: "images", Priorities: 3},
		bourse.Queue{Name: "reports"},
		bourse.Queue{Name: "billing.invoices", MaxMessages: 10_000, TTL: time.Hour}, bourse.Exchange{Name: "orders", Kind: bourse.Topic},
		bourse.Binding{Exchange: "orders", Queue: "billing.invoices", Key: "order.*.paid"},
		bourse.Binding{Exchange: "orders", Queue: "mail", Key: "order.#"},
		bourse.Schedule{Name: "nightly", Cron: "0 3 * * *", TimeZone: "Europe/Berlin", Message: bourse.Message{RoutingKey: "reports"}},
		bourse.Schedule{Name: "sweep", Every: 2 * time.Minute, Message: bourse.Message{RoutingKey: "reports"}})
	s.serve(admin.Options{})
	for tick := range 60 {
		batch := jobs(fmt.Sprint("mail-", tick), 10+tick%13+tick/4)
		s.put("mail", batch...)
		for range batch {
			s.check(s.take("mail").Ack())
		}
		if tick > 40 && tick < 46 {
			s.kill("mail", "smtp: dial tcp mail.example.com:587: connection refused", jobs(fmt.Sprint("welcome-", tick), tick%3+1)...)
		}
		s.put("images", jobs(fmt.Sprint("image-", tick), 2)...)
		s.clock.Advance(5 * time.Second)
		response, err := http.Get(s.url + "overview")
		s.check(err)
		response.Body.Close()
	}
	s.kill("billing.invoices", "invoice 7001: the customer has no address", jobs("invoice", 2)...)
	_, err := s.b.Subscribe(s.ctx, "images", bourse.SubscribeOptions{Prefetch: 4})
	s.check(err)
	testenv.Until(t, func() bool { return s.stats("images").Unacked == 4 && s.stats("reports").Ready == 2 })
	s.pretendCluster()
	return s
}

// inspect checks the present view in both themes. screen is "desk" or "phone".
func (p *tab) inspect(name, screen string) {
	p.t.Helper()
	for _, theme := range []string{"light", "dark"} {
		p.prefer(theme)
		p.picture(name + "-" + screen + "-" + theme)
		if screen == "phone" {
			continue
		}
		if lowest := eval[map[string]any](p, "test.contrast()"); lowest["ratio"].(float64) < 4.5 {
			p.t.Errorf("%s, %s: the lowest contrast is %v", name, theme, lowest)
		}
	}
	// Nothing scrolls sideways, and each control has a name.
	p.want(script(`innerWidth === %s`, map[string]int{"desk": 1280, "phone": 360}[screen]))
	p.want(`test.all("html, .list, #sections, .tabs").every((e) => e.scrollWidth <= e.clientWidth)`)
	p.want(`test.all("a, button, input, select").every((e) => e.textContent.trim() || e.ariaLabel)`)
}

func TestJobViews(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(tracked)
	s.put("q", ofKind("invoice.render", jobs("invoice", 2))...)
	s.finish("q", `{"pages":3,"url":"/invoices/7000.pdf"}`)
	s.finish("q", "")
	s.kill("q", "the customer has no address", ofKind("invoice.send", jobs("send", 1))...)
	s.put("q", ofKind("import.rows", jobs("import", 3))...)
	s.put("q", delayed(time.Hour, ofKind("welcome", jobs("welcome", 2)))...)
	s.check(s.take("q").SaveProgress(s.ctx, bourse.Progress{Done: 1200, Total: 5000, Checkpoint: []byte(`{"offset":88213}`)}))
	s.clock.Advance(time.Minute)
	p := s.open("")
	for _, screen := range []string{"desk", "phone"} {
		if screen == "phone" {
			p.phone()
		}
		p.visit(queueAddress("q"))
		p.tick("import-0")
		p.tick("welcome-1")
		p.inspect("ticked", screen)
		for _, view := range [][3]string{
			{"jobs", queueAddress("q") + "&tab=jobs", "Look up"}, {"job-done", "#/job?name=q&job=invoice-0", "7000.pdf"},
			{"job-dead", "#/job?name=q&job=send-0", "no address"}, {"job-running", "#/job?name=q&job=import-0", "running"},
		} {
			p.visit(view[1])
			p.see("main", view[2])
			p.inspect(view[0], screen)
		}
	}
}

func TestViews(t *testing.T) {
	s := busySite(t)
	p := s.open("#/cluster")
	views := []struct {
		name, address string
		shows         []string
	}{
		{"overview", "#/", []string{"dead letters in", "connection refused", "Published", "peak 7.2/s"}},
		{"queues", "#/queues", []string{"billing.invoices", "at prefetch"}},
		{"dead", queueAddress(parked), []string{"Dead letters by cause", "invoice-1"}},
		{"settings", queueAddress("mail") + "&tab=settings", []string{"Ack deadline 30 min"}},
		{"message", s.messageAddress(parked, "welcome-41-0"), []string{"user0@example.com"}},
		{"exchange", "#/exchange?name=orders", []string{"order.*.paid"}},
		{"schedules", "#/schedules", []string{"0 3 * * * Europe/Berlin", "in 13 h 55 min", "not yet", "every 2 min", "in 1 min", "1 min ago"}},
		{"cluster", "#/cluster", []string{
			"Lag 1,204", "node 1 leader", "node 2 this node", "node 3 no lease", "4,100", "1 of 3", "catching up", "<b>app-2</b>",
			"Node 3 is unreachable", "<img src=x> does not answer", "no: node 3 is down", "46.6 GiB",
		}},
	}
	for _, screen := range []string{"desk", "phone"} {
		if screen == "phone" {
			p.phone()
		}
		for _, view := range views {
			p.visit(view.address)
			p.see("main", view.shows...)
			p.inspect(view.name, screen)
		}
	}

	p.visit("#/")
	p.want(`test.all(".chart .line").length === 6 && test.$(".chart .line").getBBox().height > 20`)
	p.click("", "Replay")
	p.see("dialog", "Replay 10 jobs?")
	p.want(`test.all("dialog button").every((e) => e.offsetHeight >= 40 && e.getBoundingClientRect().right <= innerWidth)`)
	p.picture("dialog-phone")
	p.click("", "Replay 10 jobs")
	p.see("#notifications", "Replayed 10 jobs")
}

func TestTheme(t *testing.T) {
	p := newSite(t, bourse.Options{}).open("")
	dark := `getComputedStyle(document.body).backgroundColor.match(/\d+/)[0] < 50`
	p.prefer("dark")
	p.until(dark)
	p.prefer("light")
	p.until("!(" + dark + ")")
	p.click("", "Use the dark theme")
	p.until(dark)
	p.do(chromedp.Reload())
	p.until("test.settled() && " + dark)
}
