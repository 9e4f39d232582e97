package browsertest

// Goal: an action on ticked rows hits those rows and no other, by mouse or by keyboard. Method: the queue changes between the tick and
// the action, and afterwards the broker is asked what it holds.

import (
	"testing"
	"time"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp/kb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
)

func (p *tab) tick(what string) {
	p.t.Helper()
	p.clickOn(script(`test.all(".tick input").find((e) => e.ariaLabel === %s)`, "Tick "+what))
}

func TestTickedRows(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	s.put("q", bourse.Message{ID: "same", Body: []byte("older")}, bourse.Message{ID: "same", Body: []byte("newer")})
	s.put("q", delayed(time.Hour, jobs("later", 3))...)
	p := s.open(queueAddress("q"))
	p.tick("same")
	p.tick("later-1")
	p.see(".matches", "2 ticked of 5")
	p.want(`test.$(".matches .tick input").indeterminate && !test.find("Cancel all") && !test.find("Replay") && !test.find("Abort")`)
	p.click("", "Run 1 now")
	p.click("", "Run 1 job now")
	p.see("#notifications", "Made 1 job due now.")
	equal(t, "ready", s.ids("q", bourse.StateReady), "later-1 same same")

	// The tick stays on a message that changes its state.
	s.take("q")
	s.clock.Advance(time.Second)
	p.wait("the delivery", func() bool { p.refresh(); return p.is(`test.find("Abort 1")`) })
	p.click("", "Abort 1")
	p.click("", "Abort 1 job")
	p.see("#notifications", "Aborted 1 job.")
	equal(t, "the duplicate that is left", string(s.find("q", "same").Body), "newer")
	p.rows(".messages", 4)

	p.tick("all on this page")
	p.click("", "Cancel 4")
	s.put("q", jobs("new", 1)...)
	s.check(s.take("q").Ack())
	p.click("", "Cancel 4 jobs")
	p.see("#notifications", "Cancelled 3 jobs. Skipped 1")
	equal(t, "left", s.ids("q"), "new-0")
	p.rows(".messages", 1)
	p.want(`test.all(".tick :checked").length === 0`)
}

func TestTickedRowsByKeyboard(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q", MaxMessages: 4})
	s.kill("q", "no", jobs("dead", 4)...)
	s.put("q", jobs("filler", 3)...)
	p := s.open(queueAddress(parked))
	p.rows(".messages", 4)
	eval[bool](p, `test.$(".matches .tick input").focus(), true`)
	p.keys(kb.ArrowDown + kb.ArrowDown + " " + kb.ArrowDown + kb.ArrowDown + " ")
	// keys sends the character of a key even if the web UI has prevented the keydown, which a keyboard does not.
	call(p, input.DispatchKeyEvent, input.DispatchKeyEventParams{Type: "keyDown", Key: "Enter", Text: "\r"})
	p.want(`document.activeElement === test.find("Replay 2")`)
	p.keys(kb.Enter)
	p.see("dialog", "Replay 2 jobs?", "user1@example.com")
	p.want(`test.all("dialog .id").map(test.words).join(" ") === "dead-1 dead-3"`)
	p.keys(kb.Tab + kb.Enter)
	p.see("#notifications", "Replayed 1 job. Failed for 1")
	equal(t, "replayed", s.ids("q"), "dead-1 filler-0 filler-1 filler-2")
	p.rows(".messages", 3)
	p.want(`test.all("tbody .tick :checked").map((e) => e.ariaLabel).join() === "Tick dead-3"`)
}

func TestNoTicksIfReadOnly(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(tracked)
	s.put("q", jobs("j", 1)...)
	s.serve(admin.Options{ReadOnly: true})
	p := s.open(queueAddress("q"))
	p.rows(".messages", 1)
	p.want(`!test.$(".tick")`)
	p.visit("#/job?name=q&job=j-0")
	p.see("main", "waiting")
	p.want(`!test.find("Abort") && !test.find("Cancel job")`)
}
