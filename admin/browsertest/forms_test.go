package browsertest

// Goal: what is typed into a form reaches the broker unchanged, or is refused in the form.

import (
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

func TestFormsKeepWhatIsTyped(t *testing.T) {
	s := newSite(t, bourse.Options{})
	p := s.open("#/queues")
	p.click("", "New queue")
	p.fill("name", "q")
	p.fill("message_ttl_ms", "1.1")
	p.fill("max_length", "9007199254740993"+kb.Enter)
	p.see("dialog [role=alert]", "9007199254740993 is not a whole number of at most")
	p.fill("max_length", "5"+kb.Enter)
	p.see("main", "The queue is empty")
	q, _ := inspect.Queue(t, s.b, "q")
	equal(t, "TTL", q.TTL, 1100*time.Millisecond)

	p.click("", "Publish")
	p.fill("body", `"AT\u0026T"`)
	p.fill("headers", `{"a":1,"a":2}`)
	p.fill("delay_ms", "7y"+kb.Enter)
	p.see("dialog [role=alert]", `"a" twice`)
	p.fill("headers", "")
	p.click("", "Publish")
	p.see("dialog [role=alert]", `“Delay” is "7y"`, "a number of seconds", `such as "90s"`)
	p.fill("delay_ms", "7d"+kb.Enter)
	p.see(".messages", "due in 7 d")

	// An age that is not among the choices survives the next search.
	p.visit(queueAddress("q") + "&max_age_ms=5000")
	p.filter("text", "AT&T"+kb.Enter)
	p.see(".chips", "AT&T", "Newer than 5 s")
	p.see(".matches", "1 job matches")
}
