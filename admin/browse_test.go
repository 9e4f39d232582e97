package admin_test

// Goal: filters find exactly their messages, pages join up, and all that a publisher can send comes back unharmed and as text.

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

func TestFilters(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"}, bourse.Queue{Name: "jobs", DeadLetter: bourse.DeadLetter{RoutingKey: "q"}})
	f.send("q", bourse.Message{ID: "held"}, bourse.Message{ID: "old", Body: []byte(`{"city":"ZÜRICH"}`), GroupID: "g"})
	brokertest.Next(t, brokertest.Consume(t, f.b, "q", 1))
	f.clock.Advance(time.Minute)
	f.send("jobs", bourse.Message{ID: "dead"})
	f.kill("jobs", 1, "Timeout \xff")
	f.send("q", bourse.Message{ID: "tagged", Headers: map[string]any{"tenant": "acme", "n": 7, "a=b": 1.5, "big": 1e6}},
		bourse.Message{ID: "later", Delay: time.Hour, Headers: map[string]any{"tenant": "other"}})
	for query, want := range map[string]string{
		"": "old dead tagged later held", "state=unacked&state=delayed": "later held", "state=dying": "",
		"id=old&id=later&id=none": "old later", "id=ol": "",
		"header=tenant": "tagged later", "header=tenant=acme": "tagged", "header=tenant=acm": "", "header=ten": "",
		"header=tenant&header=n=7": "tagged", "header=a=b=1.5": "tagged", "header=big=1000000": "tagged",
		"text=z%C3%BCrich": "old", "text=ACME": "tagged", "text=timeout": "dead", "text=hel": "held",
		"min_age_ms=60000": "old held", "min_age_ms=60001": "", "max_age_ms=59999&state=ready": "dead tagged",
		"group_id=g": "old", "routing_key=q&limit=1": "old", "routing_key=": "",
		"reason=rejected": "dead", "reason=expired": "", "died_in=jobs": "dead", "died_in=q": "",
		"note=Timeout+%EF%BF%BD": "dead", "note=": "",
	} {
		assert.Equal(t, want, f.ids("q", query), query)
	}
	f.ok("GET /queues/q/summary").has(t,
		`{"matched":5,"scanned":5,"deaths":[{"queue":"jobs","reason":"rejected","note":"Timeout \ufffd","count":1}]}`)
	f.ok("GET /queues/q/messages/1").has(t, `{"state":"unacked","tag":"1","deadline":"2030-01-01T00:30:00Z","age_ms":60000,"deliveries":1}`)
	f.ok("GET /queues/q/messages/3").has(t, `{"deaths.0.note_base64":"VGltZW91dCD/","deaths.0.last":"2030-01-01T00:01:00Z"}`)
	f.ok("GET /queues/q/messages/5").has(t, `{"state":"delayed","ready_at":"2030-01-01T01:01:00Z"}`)
}

func TestCauseOfAStrayDeadLetter(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{Exchange: "missing"}})
	f.send("q", bourse.Message{ID: "m"})
	f.kill("q", 1, "timeout")
	f.ok("GET /queues/bourse.parked/summary").has(t, `{"deaths":[{"queue":"q","reason":"rejected","note":"timeout","count":1}]}`)
	assert.Equal(t, "m", f.ids(bourse.ParkingQueue, "reason=unroutable"))
}

func TestPagesJoinUp(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q", Priorities: 3})
	for i := range 60 {
		delay := time.Duration(i%4) / 3 * time.Hour
		f.send("q", bourse.Message{ID: fmt.Sprint(i), Priority: uint8(i % 3), Delay: delay, Transient: i%5 == 0})
	}
	for range 9 {
		_, err := f.b.Get(f.ctx, "q")
		require.NoError(t, err)
	}
	var pages []string
	for after := ""; ; {
		page := f.ok("GET /queues/q/messages?limit=6" + after)
		pages = append(pages, page.column("messages", "message_id"))
		if page["next"] == nil {
			break
		}
		after = "&after=" + page.text("next")
	}
	assert.Len(t, pages, 10)
	assert.Equal(t, f.ids("q", ""), strings.Join(pages, " "))
	for _, m := range f.ok("GET /queues/q/messages").at("messages").([]any) {
		m := object(m.(map[string]any))
		assert.Equal(t, m, f.ok("GET /queues/q/messages/"+m.text("ref")))
		assert.Equal(t, m, f.ok("GET /queues/q/messages/"+m.text("seq")))
	}
}

func TestSinceAMark(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q", Priorities: 2})
	f.sendMany("q", 500, bourse.Message{})
	f.sendMany("q", 500, bourse.Message{Priority: 1, Transient: true})
	first := f.ok("GET /queues/q/messages?since=now")
	first.has(t, `{"scanned":0}`)
	f.send("q", bourse.Message{ID: "a"}, bourse.Message{ID: "b", Priority: 1}, bourse.Message{ID: "c", Delay: time.Hour},
		bourse.Message{ID: "d", Transient: true})
	second := f.ok("GET /queues/q/messages?since=" + first.text("mark"))
	assert.Equal(t, "b a c d", second.column("messages", "message_id"))
	second.has(t, `{"scanned":4}`)
	f.send("q", bourse.Message{ID: "e"})
	assert.Equal(t, "e", f.ids("q", "since="+second.text("mark")))
	f.ok("POST /queues/q/cancel?since="+first.text("mark")+"&until="+second.text("mark")).has(t, `{"done":4}`)

	f.ok("DELETE /queues/q")
	f.ok("PUT /queues/q")
	f.send("q", bourse.Message{ID: "anew"})
	assert.Equal(t, "anew", f.ids("q", "since="+second.text("mark")))
}

func TestScansAreBounded(t *testing.T) {
	testenv.NotQuick(t)
	f := newFixture(t, bourse.Queue{Name: "many", Transient: true}, bourse.Queue{Name: "large", Transient: true})
	f.send("many", make([]bourse.Message, admin.MaxScanMessages)...)
	f.sendMany("large", admin.MaxScanBytes>>23, bourse.Message{Body: make([]byte, 1<<23)})
	for queue, n := range map[string]float64{"many": admin.MaxScanMessages, "large": admin.MaxScanBytes >> 23} {
		f.send(queue, bourse.Message{Headers: map[string]any{"last": true}})
		page := f.ok("GET /queues/" + queue + "/messages?header=last")
		assert.Equal(t, n, page["scanned"])
		assert.Empty(t, page["messages"])
		f.ok("GET /queues/"+queue+"/summary?header=last&after="+page.text("next")).has(t, `{"matched":1,"scanned":1,"next":null}`)
		f.ok("POST /queues/"+queue+"/cancel?header=last").has(t, `{"done":1,"complete":true}`)
	}
}

func TestContentSurvives(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"}, bourse.Queue{Name: "copy"})
	f.send("q", bourse.Message{ID: "m", Body: []byte("\xff\x00"), Headers: map[string]any{
		"text": "<script>\x1b\u009b\x7f©", "latin": "\xe9", "bytes": []byte{1}, "time": f.clock.Now().Add(1), "yes": true, "small": -7,
		"large": int64(1<<53 + 1), "low": int64(math.MinInt64), "huge": uint64(math.MaxUint64), "whole": 2.0, "half": 0.5,
		"inf": math.Inf(-1), "vast": 1e300,
	}})
	w := f.serve("GET /queues/q/messages/1")
	assert.False(t, strings.ContainsFunc(strings.TrimSpace(w.Body.String()), func(r rune) bool { return unicode.IsControl(r) || r == '<' }))
	read := f.decoded(w) // with floats for all numbers, as in a browser
	again, err := json.Marshal(object{"headers": read["headers"], "header_types": read["header_types"], "body_base64": read["body_base64"]})
	require.NoError(t, err)
	id := f.ok("POST /queues/copy/messages " + string(again)).text("message_id")
	first, err := inspect.Find(f.ctx, f.b, "q", "m")
	require.NoError(t, err)
	second, err := inspect.Find(f.ctx, f.b, "copy", id)
	require.NoError(t, err)
	assert.Equal(t, first.Headers, second.Headers)
	assert.Equal(t, first.Body, second.Body)

	odd := map[string]any{"nan": math.NaN(), "far": time.Unix(1<<40, 0)}
	f.send("q", bourse.Message{Headers: odd, Transient: true, Body: []byte("a€€")})
	f.ok("GET /queues/q/messages?preview=6").has(t, `{"messages.1.headers.nan":"NaN",
		"messages.1.body":"a€","messages.1.body_truncated":true,"messages.1.body_size":7,"messages.0.body_truncated":null}`)
}

func TestDownload(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	body := append([]byte("<!doctype html><script>alert(1)</script>"), make([]byte, 2<<20)...)
	f.send("q", bourse.Message{ID: `x".html`, Body: body, Headers: map[string]any{"Content-Type": "text/html"}})
	w := f.serve("GET /queues/q/messages/1/body")
	assert.True(t, bytes.Equal(body, w.Body.Bytes()))
	assert.Equal(t, "application/octet-stream", w.Header().Get("Content-Type"))
	assert.Equal(t, `attachment; filename="message-1.bin"`, w.Header().Get("Content-Disposition"))
	assert.Equal(t, "nosniff", w.Header().Get("X-Content-Type-Options"))
	assert.Equal(t, "no-store", w.Header().Get("Cache-Control"))
	assert.Contains(t, w.Header().Get("Content-Security-Policy"), "sandbox")
	w = f.serve("GET /queues/q/messages/1/body", "Range", "bytes=2-8")
	assert.Equal(t, http.StatusPartialContent, w.Code)
	assert.Equal(t, "doctype", w.Body.String())
}

func TestCorruptMessage(t *testing.T) {
	fs := new(storage.MemFS)
	brokertest.Stored(t, fs, bourse.Queue{Name: "q"}, "good", "is damaged")
	brokertest.Flip(t, fs, "is damaged")
	f := newFixtureWith(t, bourse.Options{Engine: brokertest.OnFS(t, fs)})
	list := f.ok("GET /queues/q/messages")
	assert.Equal(t, "good", list.at("messages.0.body"))
	assert.NotEmpty(t, list.at("messages.1.error"))
	assert.NotEmpty(t, f.ok("GET /queues/q/messages/2").at("error"))
	f.fails("storage", "", "GET /queues/q/messages/2/body")
	f.ok("POST /queues/q/cancel?routing_key=").has(t, `{"matched":0}`) // nobody knows its key
	f.ok("POST /queues/q/cancel?all=true").has(t, `{"done":2}`)
}

func TestRetryingJobs(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q", Retry: bourse.Backoff{Min: time.Hour}})
	f.send("q", bourse.Message{ID: "failed"}, bourse.Message{ID: "binary"}, bourse.Message{ID: "snoozed"},
		bourse.Message{ID: "later", Delay: 3 * time.Hour})
	_, err := f.b.StartWork(f.ctx, "q", func(_ context.Context, d *bourse.Delivery) error {
		switch d.ID {
		case "failed":
			return errors.New(`status 503: {"error":"AT\u0026T is down"}`)
		case "binary":
			return errors.New("\xff")
		}
		return d.Release(2 * time.Hour)
	}, bourse.WorkOptions{})
	require.NoError(t, err)
	testenv.Until(t, func() bool { return f.stats("q").Delayed == 4 })
	require.NoError(t, f.b.Pause(f.ctx, "q"))
	f.send("q", bourse.Message{ID: "new"})

	f.ok("GET /queues/q/messages/1").has(t, `{"waiting":"retrying","last_error":"status 503: {\"error\":\"AT\\u0026T is down\"}"}`)
	f.ok("GET /queues/q/messages/2").has(t, `{"last_error":null,"last_error_base64":"/w=="}`)
	f.ok("POST /queues/q/messages/2/promote")
	for query, want := range map[string]string{
		"waiting=retrying": "binary failed", "waiting=retrying&state=delayed": "failed", "waiting=scheduled": "later",
		"waiting=released&waiting=scheduled": "snoozed later", "text=at%26t+is": "failed",
	} {
		assert.Equal(t, want, f.ids("q", query), query)
	}
	f.fails("invalid", "waiting", "POST /queues/q/cancel?waiting=retry")
}
