package admin_test

// Goal: an action reaches all messages that match and no other, and its counts are true, also when it is cut short.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
)

func TestActionsOnAllThatMatch(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	f.sendMany("q", 2500, bourse.Message{Delay: time.Hour})
	f.ok("POST /queues/q/promote?header=even=true&limit=50").has(t, `{"matched":50,"done":50,"complete":false}`)
	f.ok("POST /queues/q/promote?header=even=true&limit=1200").has(t, `{"matched":1200,"done":1200,"complete":true}`)
	f.ok("GET /queues/q/summary?state=ready&header=even=true").has(t, `{"matched":1250,"scanned":1250}`)
	f.ok("POST /queues/q/cancel?header=even=false").has(t, `{"matched":1250,"done":1250,"skipped":0,"failed":0,"complete":true}`)
	f.ok("GET /queues/q").has(t, `{"queue.ready":1250,"queue.delayed":0,"queue.totals.cancelled":1250}`)

	f.kill("q", 1100, "timeout")
	f.kill("q", 150, "bad input")
	f.send(bourse.ParkingQueue, bourse.Message{ID: "never died"})
	const parked = "/queues/" + bourse.ParkingQueue
	assert.Equal(t, "1100 150", f.ok("GET "+parked+"/summary").column("deaths", "count"))
	f.ok("POST "+parked+"/replay?note=timeout&limit=50").has(t, `{"matched":50,"done":50,"complete":false}`)
	f.ok("POST "+parked+"/replay?note=timeout&limit=1050").has(t, `{"matched":1050,"done":1050,"complete":true}`)
	assert.Equal(t, 1100, f.stats("q").Ready)

	f.ok(`PATCH /queues/q {"max_length":1110}`)
	result := f.ok("POST " + parked + "/replay")
	result.has(t, `{"matched":151,"done":10,"skipped":1,"failed":140,"failures.0.type":"queue_full"}`)
	assert.Len(t, result["failures"], 100)
	f.ok("POST /queues/q/purge").has(t, `{"purged":1110}`)
}

func TestInterruptedReplay(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	f.sendMany("q", 10, bourse.Message{})
	f.kill("q", 10, "no")
	ctx, cancel := context.WithCancel(f.ctx)
	f.ctx = ctx
	answer := f.later("POST /queues/bourse.parked/replay?rate=1", func() bool { return f.stats("q").Ready == 1 })
	f.clock.Advance(0)
	cancel()
	answer().has(t, `{"error.type":"interrupted","result.done":1,"result.complete":false}`)
}

// endingContext ends when a condition first holds, as if the client had gone then.
type endingContext struct {
	context.Context
	cancel func()
	when   func() bool
}

func (c endingContext) Err() error {
	if c.when() {
		c.cancel()
	}
	return c.Context.Err()
}

func TestInterruptedCancel(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	f.sendMany("q", 3000, bourse.Message{})
	ctx, cancel := context.WithCancel(f.ctx)
	f.ctx = endingContext{ctx, cancel, func() bool { s, _ := inspect.QueueStats(t, f.b, "q"); return s.Cancelled >= 600 }}
	o := f.decoded(f.serve("POST /queues/q/cancel?all=true"))
	f.clock.Advance(0)
	assert.Contains(t, []any{"interrupted", "unknown_outcome"}, o.at("error.type"))
	gone, done := float64(f.stats("q").Cancelled), o.at("result.done").(float64)
	assert.Positive(t, done)
	assert.LessOrEqual(t, done, gone)
	assert.GreaterOrEqual(t, o.at("result.matched"), gone)
	assert.Less(t, gone, 3000.0)
	if o.at("error.type") == "interrupted" {
		assert.Equal(t, gone, done)
	}
}

func TestActionsOnOne(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q", Priorities: 3})
	f.send("q", bourse.Message{ID: "same"}, bourse.Message{ID: "same"}, bourse.Message{ID: "held"},
		bourse.Message{ID: "later", Delay: time.Hour, Body: []byte("old"), Headers: map[string]any{"a": 1}})
	f.kill("q", 2, "no")
	brokertest.Next(t, brokertest.Consume(t, f.b, "q", 1))
	const later = "/queues/q/messages/4"
	f.ok("PATCH " + later + ` {"body":"new"}`)
	f.ok("GET "+later).has(t, `{"body":"new","headers.a":1}`)
	f.ok("PATCH " + later + ` {"headers":{},"timestamp":"2031-01-01T01:00:00+01:00"}`)
	f.ok("PATCH " + later + ` {"priority":2}`)
	f.ok("POST " + later + "/promote")
	f.ok("GET "+later).has(t, `{"body":"new","headers":null,"timestamp":"2031-01-01T00:00:00Z","level":2,"state":"ready"}`)
	f.fails("invalid", "priority", "PATCH "+later+` {"priority":1,"body":""}`)
	f.fails("invalid", "request", "PATCH "+later+` {}`)
	f.ok("PATCH " + later + ` {"body":"one","headers":{"n":1}}`)
	f.fails("precondition", "expected", "PATCH "+later+` {"body":"lost","expected":{"body_base64":""}}`)
	f.fails("precondition", "expected", "PATCH "+later+` {"body":"lost","expected":{"headers":{}}}`)
	f.fails("precondition", "expected", "PATCH "+later+` {"body":"lost","expected":{"headers":{"n":1.5}}}`)
	f.fails("invalid", "expected", "PATCH "+later+` {"body":"lost","expected":{"body_base64":"?"}}`)
	f.fails("invalid", "expected", "PATCH "+later+` {"priority":1,"expected":{"headers":{}}}`)
	f.ok("PATCH " + later + ` {"body":"two","expected":{"body_base64":"b25l","headers":{"n":1}}}`)
	f.ok("GET "+later).has(t, `{"body":"two"}`)
	f.fails("not_dead", "", "POST "+later+"/replay")
	f.fails("not_waiting", "", `PATCH /queues/q/messages/3 {"body":""}`)
	f.fails("not_waiting", "", "POST /queues/q/messages/3/replay")

	f.ok("POST /queues/bourse.parked/messages/2/replay").has(t, `{"done":1,"complete":true}`)
	assert.Equal(t, "1", f.ok("GET /queues/bourse.parked/messages").column("messages", "seq"))

	ref := f.ok("GET /queues/q/messages/3").text("ref")
	f.ok("DELETE " + later)
	f.fails("not_found", "", "DELETE "+later)
	f.ok("DELETE /queues/q")
	f.fails("queue_gone", "", "POST /queues/bourse.parked/messages/1/replay")
	f.ok("PUT /queues/q")
	f.sendMany("q", 3, bourse.Message{})
	f.fails("queue_gone", "", "DELETE /queues/q/messages/"+ref)
	assert.Equal(t, 3, f.stats("q").Ready)

	f.ok("POST /queues/q/pause")
	_, err := f.b.Get(f.ctx, "q")
	require.ErrorIs(t, err, bourse.ErrHeldBack)
	f.ok("POST /queues/q/resume")
	assert.False(t, f.stats("q").Paused)
}
