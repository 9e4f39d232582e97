package browsertest

// Goal: the dead letters of a cancelled flow are marked, and no way of replaying moves them unless the user has chosen that after a
// warning; and the view of a flow says why its steps do not move. Method: real flows.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestReplaysWarnOfOrphans(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	const odd = "<b>order"
	for _, id := range []string{odd, "second", "third", "held", "late"} {
		s.startFlow(flow.Flow{ID: id, Steps: []flow.Step{step("charge", "card.charge")}})
		s.check(s.takeStep().Reject("declined"))
	}
	testenv.Until(t, func() bool { return s.stats(bourse.ParkingQueue).Ready == 5 })
	cancel := func(ids ...string) {
		for _, id := range ids {
			s.check(flow.Cancel(s.ctx, s.b, id))
		}
	}
	cancel(odd, "second", "third")
	p := s.open("#/")
	replayThemToo := func() {
		eval[bool](p, `test.$("dialog select").value = "replay", true`)
		p.click("dialog", "Replay")
	}
	p.click("main", "Replay")
	p.see("dialog", "No flow waits for 3 dead letters any more: <b>order (flow cancelled), second")
	p.click("dialog", "Back")

	p.visit(s.messageAddress(bourse.ParkingQueue, odd+"/charge"))
	p.see("main", "dead flow cancelled")
	p.click("main", "Replay")
	p.see("dialog", "No flow waits for 1 dead letter any more")
	p.picture("orphan-message")
	p.click("dialog", "Replay as a plain job")
	p.see("#notifications", "Replayed <b>order/charge")

	p.rows(".messages", 4)
	p.tick("second/charge")
	p.tick("held/charge")
	p.picture("orphans")
	p.click("main", "Replay 2")
	p.see("dialog", "second (flow cancelled)")
	p.click("dialog", "Replay")
	p.see("#notifications", "Replayed 1 job. Left out 1 that no flow waits for.")
	p.rows(".messages", 3)
	p.tick("second/charge")
	p.click("main", "Replay 1")
	replayThemToo()
	p.rows(".messages", 2)

	p.click("main", "Replay all")
	p.see("dialog", "No flow waits for 1 dead letter any more: third")
	p.picture("orphans-dialog")
	cancel("late") // while the dialog is open
	p.click("dialog", "Replay")
	p.see("#notifications", "Replayed 0 jobs. Left out 2 that no flow waits for.")
	p.click("main", "Replay all")
	p.see("dialog", "2 dead letters")
	replayThemToo()
	p.see("#notifications", "Replayed 2 jobs.")
}

func TestAFlowSaysWhyItDoesNotMove(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q", Retry: bourse.Backoff{Min: time.Hour}}, bourse.Queue{Name: "mail"})
	remind := flow.NewStep("remind", bourse.Kind[int]{Name: "mail.send", Queue: "mail"}.With(bourse.Message{Delay: 48 * time.Hour}), 0)
	s.startFlow(flow.Flow{ID: "order-17", Steps: []flow.Step{step("charge", "card.charge"), remind, step("ship", "ship", "charge")}})
	p := s.open("#/flow?flow=order-17")
	p.see("main", "Steps wait in the queue q, which has no consumer.", "active no consumer in the queue", "delayed, due in")

	_, err := s.b.StartWork(s.ctx, "q", func(context.Context, *bourse.Delivery) error { return errors.New(markup) }, bourse.WorkOptions{})
	s.check(err)
	testenv.Until(t, func() bool { return s.stats("q").Delayed == 1 })
	s.check(s.b.Pause(s.ctx, "mail"))
	p.refresh() // no count of the flow has changed
	p.see(".steps", "active retry in", "1 failed attempt", shownMarkup)
	p.see("main", "Steps wait in the queue mail, which is paused.", "retrying · card.charge")
	p.picture("flow-stalled")
	p.clickStep("charge: active")
	p.see("main", "Last error", shownMarkup, "1 failed attempt")
	p.picture("step-stalled")
	p.phone()
	p.visit("#/flow?flow=order-17")
	p.picture("flow-stalled-phone")
}
