package browsertest

// Goal: wherever a durable job is shown, an operator sees how far it has come and what it waits for, and can wake it. Method: real durable
// jobs at every stage.

import (
	"context"
	"errors"
	"net/url"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/ordertest"
)

func orderSite(t *testing.T) *site {
	s := newSite(t, bourse.Options{})
	ordertest.Fill(t, s.b, 0)
	s.clock.Advance(time.Minute)
	return s
}

func orderAddress(id string) string { return "#/job?name=orders&job=" + url.QueryEscape(id) }

func TestTimelineViews(t *testing.T) {
	s := orderSite(t)
	p := s.open("")
	stopped := []string{"charge step", ordertest.Charge, "Stopped here", "no address"}
	views := []struct {
		name, address string
		shows         []string
	}{
		{"awaiting", orderAddress(ordertest.Awaiting), []string{
			"awaits the signal approval. The wait times out in 2 d 23 h", "charge step 1 min ago", ordertest.Charge, "coupon timed out",
			shownMarkup + " signal stored", "‹U+009B›2J‹U+202E›",
		}},
		{"sleeping", s.messageAddress("orders", ordertest.Sleeping), []string{"It wakes up in 23 h 59 min", "approval signal received"}},
		{"dead-job", orderAddress(ordertest.Dead), stopped},
		{"dead-letter", s.messageAddress(parked, ordertest.Dead), stopped},
		{"parked", queueAddress(parked), []string{"dead after charge"}},
		{"list", queueAddress("orders"), []string{"Suspended 2", "suspended awaits approval times out in", "scheduled due in"}},
		{"queues", "#/queues", []string{"3 2"}},
		{"overview", "#/", []string{"2 suspended"}},
	}
	for _, screen := range []string{"desk", "phone"} {
		if screen == "phone" {
			p.phone()
		}
		for _, view := range views {
			p.visit(view.address)
			p.see("main", view.shows...)
			p.want(`!test.$("main img")`)
			p.inspect("durable-"+view.name, screen)
		}
	}
}

func TestReadOnlyWakesNoJob(t *testing.T) {
	s := orderSite(t)
	s.serve(admin.Options{ReadOnly: true})
	p := s.open(orderAddress(ordertest.Sleeping))
	p.see(".timeline", "cool-off sleeping")
	p.want(`!test.find("Send signal") && !test.find("Run now")`)
}

func TestSendingASignal(t *testing.T) {
	s := orderSite(t)
	p := s.open(s.messageAddress(parked, ordertest.Dead))
	p.want(`!test.find("Send signal")`)
	p.visit(s.messageAddress("orders", ordertest.Awaiting))
	p.want(`test.find("Send signal") && !test.find("Run now")`)
	p.visit(orderAddress(ordertest.Awaiting))
	p.click("main", "Send signal")
	p.until(`test.$("dialog [name=signal]").value === "approval" && document.activeElement.name === "value"`)
	p.click("dialog", "Send")
	p.see("dialog", "“Value, as JSON” is empty")
	p.fill("value", "{id: 1}")
	p.click("dialog", "Send")
	p.see("dialog", "is not JSON at line 1, column 2")
	p.want(`test.$("dialog [name=value]").ariaInvalid`)
	p.picture("durable-signal")
	p.fill("value", `{"id": 18446744073709551617}`)
	p.click("dialog", "Send")
	p.see("#notifications", "Sent the signal approval to "+ordertest.Awaiting)
	p.see(".timeline", "approval signal received", `{"id":18446744073709551617}`)

	p.visit(orderAddress(ordertest.Sleeping))
	p.click("main", "Run now")
	p.see(".timeline", "cool-off slept")
}

func TestActionsOnSuspendedJobs(t *testing.T) {
	s := orderSite(t)
	p := s.open(queueAddress("orders"))
	counts := map[string]string{"Purge": "Purge 3 jobs?", "Delete": "3 messages", "Cancel all": "1 in " + parked + ", 3 in orders"}
	for action, count := range counts {
		p.click("main", action)
		p.see("dialog", count, "This removes 2 suspended jobs.")
		p.picture("durable-" + action)
		p.click("dialog", "Back")
	}
	p.tick(ordertest.Awaiting)
	p.want(`test.find("Cancel 1") && !test.find("Run")`)
	p.tick(ordertest.Scheduled)
	p.click("main", "Run 1 now")
	p.click("dialog", "Run 1 job now")
	p.see("#notifications", "Made 1 job due now. Left 1 that awaits a signal.")

	p.click("main", "Suspended")
	p.rows(".messages", 2)
	p.click("main", "Run all now")
	p.see("dialog", "1 job awaits a signal")
	p.click("dialog", "Run 1 job now")
	p.see("#notifications", "Made 1 job due now, including 1 suspended job. Left 1 that awaits a signal.")
	p.click("main", "Run all now")
	p.see("dialog", "No job can be made due")
	p.click("dialog", "Close")
	p.click(".chips", "Wait reason")
	p.rows(".messages", 4) // with the dead letter

	p.click("main", "Purge")
	p.click("dialog", "Purge without counting")
	p.see("#notifications", "Purged 3 jobs, including 1 suspended job.")
}

func TestAStepLeadsToItsTimeline(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(tracked)
	s.startFlow(flow.Flow{ID: "order-17", Steps: []flow.Step{step("approve", "approve")}})
	s.check(durable.Handler(func(ctx context.Context, r *durable.Run, _ int) error {
		_, err := durable.Await[bool](ctx, r, "approval", time.Hour)
		return err
	})(s.ctx, 0, s.takeStep()))
	p := s.open("#/flow?flow=order-17")
	p.clickStep("approve: active")
	p.see("main", "awaits the signal approval", "approval awaiting signal")
	p.click("main", "Send signal")
	p.fill("value", "true")
	p.click("dialog", "Send")
	p.see(".timeline", "approval signal received")
}

func TestFailedStepAndSeveralSignals(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(tracked)
	s.check(s.b.Publish(s.ctx, bourse.Message{RoutingKey: "q", ID: "order-17", GroupID: "acme"}))
	s.check(durable.Handler(func(ctx context.Context, r *durable.Run, _ int) error {
		_, _ = durable.Step(ctx, r, "first card", func(context.Context) (int, error) { return 0, errors.New("declined") })
		_, _ = durable.Version(ctx, r, "tax", 1)
		_, _, err := durable.AwaitAny[bool](ctx, r, "answer", time.Hour, "approve", "cancel")
		return err
	})(s.ctx, 0, s.takeStep()))
	p := s.open("#/queue?name=q&tab=groups&group=acme")
	p.see(".groups", "Suspended")
	p.visit("#/job?name=q&job=order-17")
	p.see("main", "awaits the signal approve or cancel", "first card step failed", `"declined"`, "tax version")
	p.inspect("durable-failed-step", "desk")
	p.click("main", "Send signal")
	p.fill("value", "true")
	p.click("dialog", "Send")
	p.see(".timeline", "answer signal received", "Signal: approve")
}
