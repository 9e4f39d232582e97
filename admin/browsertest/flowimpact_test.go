package browsertest

// Goal: each dialog that ends a flow as a side effect says so before it can be confirmed. Method: a real flow, and every such dialog.

import (
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

func TestDialogsWarnOfFlows(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	s.startFlow(flow.Flow{ID: "letters", Steps: []flow.Step{step("1", "k"), step("2", "k"), step("3", "k")}})
	s.takeStep()
	s.put("q", bourse.Message{ID: "plain"})
	p := s.open(queueAddress("q"))
	warns := func(buttons ...string) {
		t.Helper()
		for _, button := range buttons {
			p.click("main", button)
			p.see("dialog", `This makes the flow "letters" fail, and cancels the steps that depend on what is removed`)
			p.click("dialog", "Back")
		}
	}
	warns("Purge", "Delete", "Cancel all")
	p.tick("plain")
	p.click("main", "Cancel 1")
	p.see("dialog", "Cancel 1 job?")
	p.want(`!test.$("dialog .banner")`)
	p.click("dialog", "Back")
	p.tick("letters/1")
	warns("Cancel 2", "Abort 2")
	p.visit(queueAddress("q") + "&state=unacked")
	warns("Abort all")
	p.visit(s.messageAddress("q", "letters/1"))
	warns("Abort", "Cancel job")
	p.visit("#/job?name=q&job=letters%2F2&flow=letters&step=2")
	warns("Cancel job")
}
