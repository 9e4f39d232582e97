package browsertest

// Goal: messages are shown in each state and whole, and what users publish stays text.

import (
	"bytes"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestStatesAndFilters(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "full", MaxMessages: 1}, bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{RoutingKey: "full"}})
	s.put("full", bourse.Message{})
	s.put("q", bourse.Message{ID: "doomed"}, bourse.Message{ID: "taken"}, bourse.Message{ID: "later", Delay: time.Hour})
	s.check(s.take("q").Reject("bad input"))
	s.check(s.take("q").Nack())
	s.take("q")
	s.put("q", jobs("old", 10)...)
	s.clock.Advance(11 * time.Minute)
	s.put("q", jobs("new", 50)...)
	testenv.Until(t, func() bool { return s.stats("q").Dying == 1 })

	p := s.open(queueAddress("q"))
	p.see(".pills", "All 63 Scheduled 1 Waiting 60 Running 1 Retrying 0 Dead 1 Done 0 Dying 1")
	for _, state := range [][]string{
		{"Scheduled", "later", "in 49 min"}, {"Dying", "doomed", "dead dying rejected bad input"}, {"Running", "taken running 2 0 B"},
	} {
		p.visit(queueAddress("q") + "&state=done")
		p.click(".pills", state[0])
		p.see(".messages", state[1:]...)
		p.rows(".messages", 1)
	}
	p.click("", "taken")
	p.see(".facts", "Attempts 2, 1 failed", "Ack deadline in 19 min")
	eval[chromedp.Void](p, "history.back()")

	p.click(".pills", "Waiting")
	p.rows(".messages", 50)
	p.click("", "Next")
	p.rows(".messages", 10)
	p.see(".messages", "new-49")
	p.want(`test.$(".messages").getBoundingClientRect().top > 0`)

	p.filter("header", "tenant=acme"+kb.Enter)
	p.see(".matches", "30 jobs match")
	p.filter("header", "tenant=acme"+kb.Tab+kb.ArrowDown+kb.ArrowDown) // older than 10 minutes
	p.click("", "Search")
	p.see(".matches", "5 jobs match")
	p.click(".chips", "Header")
	p.see(".matches", "10 jobs match")
	p.want(`test.$("[name=header]").value === ""`)
	p.filter("id", "old-3"+kb.Enter)
	p.see(".matches", "1 job matches")
}

func TestBodies(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	const object = `{"n":12345678901234567890, "2":1.0,"1":[ ],"n":{"s":"a,{\"b\": \\"}}`
	binary := []byte("\x89PNG\r\n\x1a\n\x00\xff")
	large := []byte(strings.Repeat("a line of a long text\r\n", 100_000) + "the very end")
	s.put("q", bourse.Message{ID: "json", Body: []byte(object)}, bourse.Message{ID: "binary", Body: binary},
		bourse.Message{ID: "large", Body: large}, bourse.Message{ID: "empty"},
		bourse.Message{ID: "deep", Body: []byte(strings.Repeat("[", 30_000) + strings.Repeat("]", 30_000))})
	body := func(p *tab) string { return eval[string](p, `test.$(".body").textContent`) }

	p := s.open(s.messageAddress("q", "json"))
	equal(t, "JSON", body(p), `{
  "n": 12345678901234567890,
  "2": 1.0,
  "1": [],
  "n": {
    "s": "a,{\"b\": \\"
  }
}`)
	p.spent = true
	call(p, emulation.SetFocusEmulationEnabled, emulation.SetFocusEmulationEnabledParams{Enabled: true})
	_, err := chromedp.CallBrowser(p.ctx, browser.SetPermission, browser.SetPermissionParams{
		Permission: &browser.PermissionDescriptor{Name: "clipboard-read"}, Setting: "granted",
		BrowserContextID: chromedp.FromContext(p.ctx).BrowserContextID,
	})
	p.check(err)
	p.click("", "Copy")
	p.see("#notifications", "Copied the body as it was published")
	equal(t, "clipboard", eval[string](p, "navigator.clipboard.readText()"), object)
	p.click("", "Text")
	equal(t, "text", body(p), object)

	p.visit(s.messageAddress("q", "binary"))
	equal(t, "hex", p.text(".body"), "00000000 89 50 4e 47 0d 0a 1a 0a 00 ff .PNG......")
	// Over plain HTTP, on any other host than this one, there is no navigator.clipboard.
	eval[chromedp.Void](p, `test.clipboard = navigator.clipboard; delete Navigator.prototype.clipboard`)
	p.click("", "Copy")
	p.see("#notifications", "Copied the body as hex")
	equal(t, "clipboard", eval[string](p, "test.clipboard.readText()"), "89504e470d0a1a0a00ff")
	name, content := p.download("Download")
	equal(t, "download", name+" "+string(content), "binary.bin "+string(binary))

	p.visit(s.messageAddress("q", "large"))
	p.see("footer", "2.19 MiB, part 1 of 24")
	p.click("", "Last")
	p.see(".body", "the very end")
	_, content = p.download("Download")
	equal(t, "the download is the body", bytes.Equal(content, large), true)
	p.refresh()
	equal(t, "reads of the large body", p.asked("queues/-/messages/"+url.PathEscape(s.find("q", "large").Token())+"/body"), 1)

	p.visit(s.messageAddress("q", "deep"))
	p.see("footer", "58.6 KiB")
	p.visit(s.messageAddress("q", "empty"))
	p.see("main", "The body is empty")

	s.check(s.b.Cancel(s.ctx, s.find("q", "empty").Locator))
	p.refresh()
	p.see("main", "This job has left the queue", "The body is empty")
	p.want(`!test.find("Cancel job")`)
}

func TestHostileNamesAndBodies(t *testing.T) {
	const markup = `"'><img src=x onerror=window.hacked=1><script>window.hacked=1</script>`
	const name = markup + "/../%2F?a=b#c&name=d +\u2069\u202eevil"
	const shown = markup + "/../%2F?a=b#c&name=d +‹U+2069›‹U+202E›evil"
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: name}, bourse.Exchange{Name: name}, bourse.Binding{Exchange: name, Queue: name, Key: name},
		bourse.Schedule{Name: name, Every: time.Hour, Message: bourse.Message{Exchange: name, RoutingKey: name}})
	hostile := bourse.Message{
		ID: name, GroupID: name, Body: []byte(name + "\x1b[2J"), Headers: map[string]any{name: name, "__proto__": "p", "constructor": 1},
	}
	s.kill(name, name, hostile)
	s.put(name, hostile)

	p := s.open("#/queues")
	for _, address := range []string{
		"#/", "#/queues", queueAddress(name), queueAddress(name) + "&tab=consumers", queueAddress(name) + "&tab=bindings",
		s.messageAddress(parked, name), "#/exchanges", "#/exchange?name=" + url.QueryEscape(name), "#/schedules",
		queueAddress(parked), queueAddress(name) + "&text=" + url.QueryEscape(name), "#/jobs?q=" + url.QueryEscape(name),
		"#/jobs?state=dead&queue=" + url.QueryEscape(name), "#/jobs?note=" + url.QueryEscape(name),
	} {
		p.visit(address)
		p.see("main", shown)
		p.want(`!window.hacked && !test.$("main img, main script") && !/[\u202e\x1b]/.test(document.body.textContent + document.title)`)
		p.want(`document.documentElement.scrollWidth <= innerWidth`)
	}

	p.visit(s.messageAddress(parked, name))
	equal(t, "body", p.text(".body"), shown+"‹U+001B›[2J")
	p.see(".headers", "__proto__ p string", "constructor 1 integer")
	p.picture("hostile")
	file, _ := p.download("Download")
	equal(t, "file name", file, "_img_src_x_onerror_window_hacked_1_script_window_hacked_1_script_2F_a_b_c_name_d_evil.txt")

	// The links and actions of the web UI reach this very queue.
	p.visit("#/jobs")
	p.click("", "Cancel all")
	p.see("dialog", "Cancel 2 jobs?", "1 in "+shown)
	p.want(`!test.$("dialog img")`)
	p.click("dialog", "Back")
	p.visit(s.messageAddress(parked, name))
	p.click(".history", shown)
	p.click("", "Purge")
	p.see("dialog", shown)
	p.click("", "Purge 1 job")
	p.see("#notifications", "Purged 1 job")
	equal(t, "left", s.stats(name).Ready, 0)

	// The browser itself refuses markup, should a string ever reach a parser.
	p.want(`(() => { try { document.createElement("p").innerHTML = "<b>"; } catch { return true; } })()`)
	p.wait("the browser's report", func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		if len(p.wrong) != 1 || !strings.Contains(p.wrong[0], "TrustedHTML") {
			return false
		}
		p.wrong = nil
		return true
	})
}

func TestOddNames(t *testing.T) {
	s := newSite(t, bourse.Options{})
	names := []string{".", "..", "-", "a/b", "%2e", "0", "__proto__", "שלום", strings.Repeat("W", 255), "z" + strings.Repeat("\u0301", 100)}
	for i, name := range names {
		s.declare(bourse.Queue{Name: name})
		s.put(name, bourse.Message{ID: fmt.Sprint("in-", i)})
	}
	p := s.open("#/queues")
	p.picture("odd-names")
	for i, name := range names {
		p.clickOn(script(`test.all("td a").find((a) => a.textContent === %s)`, name))
		p.see(".messages", fmt.Sprint("in-", i))
		p.want(`document.documentElement.scrollWidth <= innerWidth`)
		p.visit("#/queues")
	}
}

// Two names that are written from right to left keep their order in a list.
func TestWritingDirection(t *testing.T) {
	s := newSite(t, bourse.Options{})
	dead := bourse.DeadLetter{RoutingKey: "dead"}
	s.declare(bourse.Queue{Name: "dead"}, bourse.Queue{Name: "אא", DeadLetter: dead}, bourse.Queue{Name: "בב", DeadLetter: dead})
	p := s.open(queueAddress("dead") + "&tab=settings")
	p.see(".facts", "אא, בב")
	p.want(`test.find("אא").getBoundingClientRect().x < test.find("בב").getBoundingClientRect().x`)
}

func TestCSV(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	bodies := [][2]string{
		{"=1+1", "'=1+1"}, {"+1", "'+1"}, {"-1", "'-1"}, {"@A1", "'@A1"}, {"\tx", "'\tx"}, {" =1", "' =1"}, {"a;=1", "a;'=1"},
		{"a\n=1", "a\n'=1"}, {`grüße, "a=b"`, `grüße, "a=b"`},
	}
	for _, b := range bodies {
		s.put("q", bourse.Message{ID: "=id", Body: []byte(b[0])})
	}
	s.put("q", jobs("job", 1100)...)
	p := s.open(queueAddress("q"))
	name, content := p.download("Export CSV")
	rows, err := csv.NewReader(bytes.NewReader(bytes.TrimPrefix(content, []byte("\ufeff")))).ReadAll()
	p.check(err)
	equal(t, "file", fmt.Sprint(name, " ", len(rows), " ", rows[0][2], " ", rows[0][12]), "q.csv 1110 arrived_at body")
	for i, b := range bodies {
		equal(t, "cells", rows[1+i][0]+" "+rows[1+i][12], "'=id "+b[1])
	}
}

func TestRetryingJobShowsItsError(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q", Retry: bourse.Backoff{Min: time.Hour}})
	s.put("q", bourse.Message{ID: "failed"}, bourse.Message{ID: "later", Delay: time.Hour})
	fail := func(context.Context, *bourse.Delivery) error { return errors.New("<b>smtp</b>: connection refused") }
	_, err := s.b.StartWork(s.ctx, "q", fail, bourse.WorkOptions{})
	s.check(err)
	testenv.Until(t, func() bool { return s.stats("q").Delayed == 2 })

	p := s.open(queueAddress("q"))
	p.see(".messages", "retrying due in 1 h <b>smtp</b>: connection refused", "later scheduled")
	p.picture("retrying")
	p.want(`test.$("[name=waiting]").value = "retrying"`)
	p.filter("text", "refused"+kb.Enter)
	p.see(".chips", "Wait reason retrying")
	p.rows(".messages", 1)
	_, csv := p.download("Export CSV")
	equal(t, "exported", strings.Contains(string(csv), `"retrying","<b>smtp</b>: connection refused"`), true)
	p.click("", "failed")
	p.see("main", "Last error <b>smtp</b>: connection refused 1 failed attempt so far")
	p.picture("retrying-message")
}
