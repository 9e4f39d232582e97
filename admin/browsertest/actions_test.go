package browsertest

// Goal: each button does what it says, and one that destroys something asks first and says how much.

import (
	"fmt"
	"testing"
	"time"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp/kb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

func TestFromAnEmptyBroker(t *testing.T) {
	s := newSite(t, bourse.Options{})
	p := s.open("")
	p.see(".empty", "Declare your first queue", "b.Declare(")
	p.picture("empty")
	for section, teaches := range map[string]string{
		"Queues": "bourse.JobQueue(", "Exchanges": "bourse.Exchange{", "Schedules": "bourse.Schedule{", "Cluster": "replicate.Start(",
	} {
		p.click("#sections", section)
		p.see(".empty", teaches)
	}

	p.click("#sections", "Overview")
	p.click("", "Declare a queue here")
	p.fill("name", "bourse.mine"+kb.Enter)
	p.see("dialog [role=alert]", "reserved")
	p.until(`document.activeElement.name === "name" && document.activeElement.ariaInvalid`)
	p.fill("max_retries", "0")
	p.fill("name", "mail"+kb.Enter)
	p.see(".empty", "The queue is empty", `b.Enqueue(ctx, "mail"`)
	p.click(".tabs", "Consumers")
	p.see(".empty", `b.Work(ctx, "mail"`)
	p.click(".tabs", "Settings")
	p.see(".facts", "Retries 0", "go to bourse.parked")

	p.click("#sections", "Exchanges")
	p.click("", "New exchange")
	p.fill("name", "orders"+kb.Tab+"t")
	p.click("", "Declare")
	p.see(".title", "orders topic")
	p.click("", "Publish")
	p.click("", "Publish")
	p.until(`test.$("dialog [role=alert]")`) // nothing is bound
	p.keys(kb.Escape)
	p.click("", "Bind a queue")
	p.fill("queue", "mail"+kb.Tab+"order.*"+kb.Enter)
	p.see("main table", "orders mail order.*")

	p.click("", "Publish")
	p.fill("routing_key", "order.paid"+kb.Tab+"hello"+kb.Tab+"{n}")
	p.click("", "Publish")
	p.see("dialog [role=alert]", "The headers are not JSON")
	p.picture("dialog-publish")
	p.fill("headers", `{"n": 9007199254740993}`)
	p.click("", "Publish")
	p.see("#notifications", "Published")
	d := s.take("mail")
	equal(t, "message", fmt.Sprintf("%s %v", d.Body, d.Headers), "hello map[n:9007199254740993]")

	p.click("", "Unbind")
	p.click("", "Unbind")
	p.see("main", "Nothing is bound")
	p.click("", "Delete")
	p.see("dialog", "0 bindings")
	p.click("", "Delete exchange")
	p.see("main", "There are no exchanges yet")
}

func TestActionsOnAQueue(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	s.put("q", jobs("job", 8)...)
	s.put("q", bourse.Message{Delay: time.Hour}, bourse.Message{Delay: time.Hour})
	p := s.open(queueAddress("q") + "&state=delayed")

	p.click("", "Pause")
	p.see(".title", "paused")
	equal(t, "paused", s.stats("q").Paused, true)
	p.click("", "Resume")
	p.see(".heading", "Pause")
	equal(t, "paused", s.stats("q").Paused, false)

	p.click("", "Run all now")
	p.click("", "Run 2 jobs now")
	p.see(".pills", "Scheduled 0 Waiting 10")

	// No more are cancelled than the question has said.
	p.visit(queueAddress("q") + "&header=tenant%3Dacme")
	p.click("", "Cancel all")
	p.see("dialog", "Cancel 4 jobs?", "Header tenant=acme")
	p.picture("dialog-cancel")
	s.put("q", jobs("late", 1)...)
	p.click("", "Cancel 4 jobs")
	p.see("#notifications", "Cancelled 4 jobs")
	s.find("q", "late-0")

	// Enter alone destroys nothing.
	for _, ask := range [][2]string{{"Cancel all", "Cancel 1 job?"}, {"Purge", "Purge 7 jobs?"}, {"Delete", "with 7 messages"}} {
		p.click("", ask[0])
		p.see("dialog[open]", ask[1])
		p.keys(kb.Enter)
		p.until(`!test.$("dialog[open]")`)
	}
	equal(t, "left", s.stats("q").Ready, 7)

	p.click("", "Delete")
	p.click("dialog", "Delete queue")
	p.see("h1", "Queues")
	_, exists := inspect.QueueStats(t, s.b, "q")
	equal(t, "exists", exists, false)
	p.visit(queueAddress("q"))
	p.see("h1", "Not found")
}

func TestActionsOnAMessage(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	headers := map[string]any{"big": int64(1<<62 + 1), "raw": []byte{255}, "float": 2.0, "to": "a"}
	s.put("q", bourse.Message{ID: "m", Delay: time.Hour, Body: []byte("one\r\ntwo"), Headers: headers})
	p := s.open(s.messageAddress("q", "m"))
	p.see(".headers", "big 4611686018427387905 integer", "raw /w== bytes, as Base64")

	p.click("", "Edit")
	p.fill("body", "one\rthree")
	p.want(`((e) => e.value = e.value.replace('"a"', '"b"'))(test.$("dialog [name=headers]"))`)
	p.click("", "Save")
	p.see(".body", "one three")
	m := s.find("q", "m")
	headers["to"] = "b"
	equal(t, "body", string(m.Body), "one\r\nthree")
	equal(t, "headers", fmt.Sprintf("%#v %T", m.Headers, m.Headers["float"]), fmt.Sprintf("%#v float64", headers))

	p.click("", "Run now")
	p.see(".title", "waiting")
	p.click("", "Cancel job")
	p.see("dialog", "Cancel 1 job?")
	equal(t, "ready", s.stats("q").Ready, 1)
	p.click("", "Cancel 1 job")
	p.see("main", "The queue is empty")
}

func TestKeyboardAlone(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "mail"})
	s.kill("mail", "no", jobs("job", 3)...)
	p := s.open("")
	tabTo := func(label string) {
		t.Helper()
		p.until(script("test.settled() && test.find(%s)", label))
		for range 60 {
			p.keys(kb.Tab)
			if p.is(script("document.activeElement === test.find(%s)", label)) {
				p.want(`getComputedStyle(document.activeElement).outlineStyle === "solid"`)
				return
			}
		}
		t.Fatalf("Tab does not reach %q", label)
	}

	tabTo("Skip to content")
	p.keys(kb.Enter)
	p.want(`document.activeElement.id === "main"`)
	tabTo("Queues")
	p.keys(kb.Enter)
	p.until(`document.activeElement.matches("h1") && test.words(document.activeElement) === "Queues"`)
	// KeyEvent would type the slash even if the web UI has taken the key.
	call(p, input.DispatchKeyEvent, input.DispatchKeyEventParams{Type: "keyDown", Key: "/", Text: "/"})
	p.keys("park")
	p.rows("main", 1)
	p.want(`document.activeElement.value === "park"`)
	tabTo(parked)
	p.keys(kb.Enter)

	tabTo("Replay all")
	p.keys(kb.Enter)
	p.see("dialog", "Replay 3 jobs?")
	p.keys(kb.Escape)
	p.until(`!test.$("dialog[open]") && test.words(document.activeElement) === "Replay all"`)
	p.keys(" ")
	tabTo("Replay 3 jobs")
	p.keys(kb.Enter)
	p.see("main", "No dead letters")
	p.want(`test.$("main").contains(document.activeElement)`) // although its button has gone
	equal(t, "replayed", s.stats("mail").Ready, 3)
	equal(t, "clicks", p.clicks, 0)
}
