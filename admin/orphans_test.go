package admin_test

// Goal: the API marks and counts the dead letters that no flow waits for, replays them only on request, and says why an active
// step does not move. Method: real flows, in this process and through a connection.

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// killFlow starts a flow with steps in the queue q, all of which die.
func (f *fixture) killFlow(settings flow.Flow, steps int) {
	f.t.Helper()
	for i := range steps {
		settings.Steps = append(settings.Steps, flow.NewStep(fmt.Sprint("s", i), work, i))
	}
	f.startFlow(settings)
	f.untilReady("q", steps)
	f.kill("q", steps, "no")
}

func TestOrphans(t *testing.T) {
	nearAndFar(t, func(t *testing.T, f *fixture) {
		f.killFlow(flow.Flow{ID: "old", OnDead: flow.Continue, Retention: time.Second}, 1)
		f.awaitFlow("old")
		f.clock.Advance(time.Minute)
		f.killFlow(flow.Flow{ID: "order"}, 2)
		f.ok("POST /flows/order/cancel")
		f.killFlow(flow.Flow{ID: "lost", OnDead: flow.CancelRest}, 1)
		f.killFlow(flow.Flow{ID: "held"}, 2)
		const marks = "forgotten cancelled cancelled retryable <nil> <nil>"
		require.Equal(t, marks, f.ok("GET /queues/dlq/messages").column("messages", "orphan"))
		require.Equal(t, marks, f.ok("GET /queues/dlq/arrivals").column("messages", "orphan"))
		f.ok("GET /queues/dlq/messages/2").has(t, `{"orphan":"cancelled"}`)
		f.ok("GET /queues/dlq/orphans").has(t, `{"orphans":4,"unknown":0,"flows.1.id":"order","flows.2.reason":"retryable"}`)
		f.ok("GET /queues/dlq/orphans?header=bourse.flow=held").has(t, `{"orphans":0,"flows":[]}`)

		f.fails("invalid", "skip_orphans", "POST /queues/dlq/replay?skip_orphans=maybe")
		f.fails("invalid", "run_orphans", "POST /queues/dlq/replay?skip_orphans=true&run_orphans=true")
		f.ok("POST /queues/dlq/messages/2/replay?skip_orphans=false").has(t, `{"matched":1,"done":0,"orphans":1}`)
		f.ok("POST /queues/dlq/messages/2/replay?skip_orphans=true").has(t, `{"matched":1,"done":0,"orphans":1}`)
		f.ok("POST /queues/dlq/replay?skip_orphans=true&limit=1").has(t, `{"matched":5,"done":1,"orphans":4,"complete":false}`)
		f.ok("POST /queues/dlq/replay").has(t, `{"matched":5,"done":1,"orphans":4,"complete":true}`)
		f.ok("POST /queues/dlq/messages/2/replay?run_orphans=true").has(t, `{"matched":1,"done":1}`)
		f.ok("POST /queues/dlq/replay?run_orphans=true").has(t, `{"matched":3,"done":3}`)
	}, bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{RoutingKey: "dlq"}}, bourse.Queue{Name: "dlq"})
}

// countingBackend counts reads of flows and of messages, and can fail the former.
type countingBackend struct {
	backend.Backend
	lookups, pages atomic.Int64
	down           bool
}

func (c *countingBackend) Flow(ctx context.Context, q backend.FlowQuery) (backend.FlowReport, error) {
	c.lookups.Add(1)
	if c.down {
		return backend.FlowReport{}, bourse.ErrNoQuorum
	}
	return c.Backend.Flow(ctx, q)
}

func (c *countingBackend) Browse(
	ctx context.Context, r backend.BrowseRequest, page []backend.Browsed,
) ([]backend.Browsed, backend.Cursor, error) {
	c.pages.Add(1)
	return c.Backend.Browse(ctx, r, page)
}

func TestTheCostOfFindingOrphans(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	parts := backend.PartsOf(f.b)
	calls := &countingBackend{Backend: parts.Backend}
	f.h = admin.Handler(backend.NewBroker(calls, parts.Clock, parts.Log).(*bourse.Broker), admin.Options{BehindLogin: true})
	f.sendMany("q", 3, bourse.Message{})
	f.kill("q", 3, "no")
	f.ok("GET /queues/bourse.parked/orphans").has(t, `{"orphans":0}`)
	require.Zero(t, calls.pages.Load(), "a broker without flows needs no scan")
	f.ok("GET /queues/bourse.parked/messages")
	require.Zero(t, calls.lookups.Load())

	f.killFlow(flow.Flow{ID: "f"}, 100)
	f.ok("GET /queues/bourse.parked/messages?limit=1000")
	require.EqualValues(t, 1, calls.lookups.Load())

	calls.down = true
	f.ok("GET /queues/bourse.parked/messages/4").has(t, `{"orphan":"unknown"}`)
	f.ok("GET /queues/bourse.parked/orphans").has(t, `{"orphans":0,"unknown":100}`)
	f.fails("no_quorum", "", "POST /queues/bourse.parked/replay")
	require.Equal(t, 100, f.stats(bourse.ParkingQueue).Ready)

	calls.down = false
	for i := range 260 {
		f.startFlow(flow.Flow{ID: fmt.Sprint(i), OnDead: flow.Continue, Steps: []flow.Step{flow.NewStep("a", work, 1)}})
	}
	f.kill("q", 263, "no")
	first := f.ok("GET /queues/bourse.parked/orphans")
	first.has(t, `{"orphans":255}`)
	require.Len(t, first.at("flows"), 10)
	f.ok("GET /queues/bourse.parked/orphans?after="+first.text("next")).has(t, `{"orphans":5}`)
}

func TestStepActivity(t *testing.T) {
	nearAndFar(t, func(t *testing.T, f *fixture) {
		f.startFlow(flow.Flow{ID: "f", Steps: flow.Chain(flow.NewStep("a", work, 1), flow.NewStep("b", work, 2))})
		f.untilReady("q", 1)
		fail := func(context.Context, *bourse.Delivery) error { return errors.New("declined") }
		require.NoError(t, f.b.WorkOne(f.ctx, "q", fail, bourse.WorkOptions{}))
		testenv.Until(t, func() bool { return f.stats("q").Delayed == 1 })
		f.ok("POST /queues/q/pause")
		steps := f.ok("GET /flows/f/steps?step=a&step=b")
		steps.has(t, `{"steps.0.activity":{"state":"backoff","attempts":1,"last_error":"declined","due":"2030-01-01T01:00:00Z",
			"no_consumer":true,"paused":true}}`)
		require.Nil(t, steps.at("steps.1.activity"))
	}, bourse.Queue{Name: "q", Retry: bourse.Backoff{Min: time.Hour}})
}
