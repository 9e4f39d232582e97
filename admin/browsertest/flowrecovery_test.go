package browsertest

// Goal: an operator gets from the problem list to a flow that needs attention, and retries it, skips a step or gives it up. Method: real
// flows, whose names and errors have markup.

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func (s *site) failFlow(f flow.Flow, deaths int) {
	s.t.Helper()
	f.OnDead = flow.CancelRest
	f.Steps = flow.Chain(step("charge", "pay"), step("mail", "send").OnDead(flow.Continue), step("ship", "ship"))
	s.startFlow(f)
	for range deaths {
		s.check(s.takeStep().Reject("declined " + markup))
	}
	_, err := flow.Wait(s.ctx, s.b, f.ID)
	s.check(err)
}

func TestFlowRecovery(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	s.failFlow(flow.Flow{ID: "order-1", Name: markup, OnFailure: step("", "refund").Job}, 2)
	s.failFlow(flow.Flow{ID: "order-2", Name: "order", Timeout: time.Hour}, 1)
	p := s.open("")
	p.see("main", "1 flow not undone", `Flow "order-2" has failed`)
	p.inspect("flow-problems", "desk")
	p.visit("#/flow?flow=order-1")
	p.see("main", "not undone", "declined "+shownMarkup, "OnFailure has been released", "OnFailure dead")
	p.want(`!test.all("main button").some((e) => ["Retry", "Skip"].includes(e.textContent))`)
	p.inspect("flow-not-undone", "desk")

	p.visit("#/flows")
	p.click(".pills", "Needs attention")
	p.see(".flows", "can be retried", "not undone", "declined "+shownMarkup)
	p.inspect("flows-attention", "desk")
	p.click(".flows", "order")
	p.rows(".flows", 1)
	p.click(".flows", "order-2")
	p.see("main", "Timeout 1", "cancelled optional")
	p.inspect("flow-failed", "desk")
	p.click("main", "Retry")
	p.see("dialog", "Its dead steps leave their dead-letter queues", "The timeout starts again.")
	p.click("dialog", "Retry flow")
	p.see("#notifications", "Retrying the flow")
	s.check(s.takeStep().Reject("declined again"))
	_, err := flow.Wait(s.ctx, s.b, "order-2")
	s.check(err)
	testenv.Until(t, func() bool { return s.stats("q").Dying == 0 }) // the flow fails before its job is parked
	_, err = s.b.Purge(s.ctx, bourse.ParkingQueue)
	s.check(err)
	p.refresh()
	p.see("main", "declined again")
	p.click("main", "Retry")
	p.click("dialog", "Retry flow")
	p.see("dialog", `the job of step "charge" is gone`, "skip that step first")
	p.picture("flow-refused")
	p.click("dialog", "Back")

	p.clickStep("charge: dead")
	p.see("main", "Job ID")
	p.inspect("flow-step-skip", "desk")
	p.click("main", "Skip")
	p.see("dialog", "Skip the step charge?", "permanently removed")
	p.click("dialog", "Skip step")
	p.see("#notifications", "Skipped the step")
	s.finishSteps(1, "")
	s.check(s.takeStep().Reject("no stock"))
	_, err = flow.Wait(s.ctx, s.b, "order-2")
	s.check(err)
	p.phone()
	p.visit("#/flows?attention=true")
	p.see(".flows", "no stock")
	p.inspect("flows-attention", "phone")
	p.visit("#/flow?flow=order-2")
	p.see("main", "Skipped 1", "Resumed 2 times")
	p.inspect("flow-failed", "phone")
	p.click("main", "Give up")
	p.click("dialog", "Give up flow")
	p.see("main", "It cannot be retried")
}

func TestEmptyPageOfFlowsIsNotTheEnd(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.HasSuffix(r.URL.Path, "/flows") {
			return false
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write([]byte(`{"flows":[],"next":"a"}`))
		return true
	})
	p := s.open("#/flows?attention=true")
	p.see("main", "No match so far", "Next")
}

func TestSkippingAStepThatKeepsFailing(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(tracked)
	undo := flow.NewJob(bourse.Kind[int]{Name: "undo", Queue: "q"}, 0)
	s.startFlow(flow.Flow{ID: "order-17", OnFailure: undo, Steps: []flow.Step{step("mail", "mail"), step("ship", "ship", "mail")}})
	s.check(s.takeStep().NackAfter(time.Hour))
	p := s.open("#/flow?flow=order-17")
	p.click("main", "Skip")
	p.see("dialog", "Skip the step mail?")
	p.click("dialog", "Skip step")
	p.see("#notifications", "Skipped the step")
	s.check(s.takeStep().Reject("no stock"))
	p.refresh()
	p.see("main", "OnFailure runs only if you cancel the flow.")
	p.inspect("flow-waits-before-undo", "desk")
}
