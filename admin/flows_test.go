package admin_test

// Goal: the API shows a flow as package flow does, in pages, and cancels it. Method: real flows, in this process and through a connection.

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

var work = bourse.Kind[int]{Name: "work", Queue: "q"}

func (f *fixture) startFlow(started flow.Flow) {
	f.t.Helper()
	_, err := flow.Start(f.ctx, f.b, started)
	require.NoError(f.t, err)
}

func (f *fixture) awaitFlow(id string) {
	f.t.Helper()
	_, err := flow.Wait(f.ctx, f.b, id)
	require.NoError(f.t, err)
}

// untilReady waits for released steps.
func (f *fixture) untilReady(queue string, n int) {
	f.t.Helper()
	testenv.Until(f.t, func() bool { return f.stats(queue).Ready == n })
}

func TestFlows(t *testing.T) {
	nearAndFar(t, func(t *testing.T, f *fixture) {
		f.ok("GET /flows").has(t, `{"flows":[]}`)
		f.startFlow(flow.Flow{ID: "..", Name: "import", OnSuccess: flow.NewJob(work, 0), Steps: []flow.Step{
			flow.NewStep("a", work, 1), flow.NewStep("b", work, 2, "a"), flow.NewStep("c", work, 3, "b"),
		}})
		f.untilReady("q", 1)
		f.ok("GET /queues/q/messages").has(t, `{"messages.0.flow":"..","messages.0.step":"a","messages.0.message_id":"../a"}`)
		f.finish("q", "12345678901234567890")
		f.untilReady("q", 1)
		f.kill("q", 1, "no")
		testenv.Until(t, func() bool { return f.ok("GET /flows/-?flow=..").at("counts.dead") == 1.0 })
		f.ok("GET /flows/-?flow=..").has(t, `{"id":"..","name":"import","state":"running","on_dead":"wait","queues":["q"],"ended":null,
			"counts":{"total":3,"waiting":1,"active":0,"done":1,"dead":1,"cancelled":0},"dead_letter_queues":["dlq"]}`)
		f.ok("GET /flows/-/steps?flow=..&step=a&step=b&step=OnSuccess").has(t, `{"steps.0.result":"12345678901234567890",
			"steps.0.callback":null,"steps.1.state":"dead","steps.1.note":"no","steps.1.after":["a"],"steps.1.queue":"q",
			"steps.1.kind":"work","steps.1.message_id":"../b","steps.2.callback":true,"steps.3":null}`)
		assert.Equal(t, "b", f.ok("GET /flows/-/steps?flow=..&state=dead").column("steps", "name"))

		f.startFlow(flow.Flow{ID: "other", Steps: []flow.Step{flow.NewStep("a", work, 1)}})
		f.ok("POST /flows/-/cancel?flow=..")
		f.ok("GET /flows/-?flow=..&wait_ms=50s").has(t, `{"state":"cancelled","expires":"2030-01-02T00:00:00Z"}`)
		for query, want := range map[string]string{"": "other ..", "state=running": "other", "state=done": ""} {
			assert.Equal(t, want, f.ok("GET /flows?"+query).column("flows", "id"), query)
		}

		for _, line := range []string{"GET /flows/x", "GET /flows/x?wait_ms=1s", "GET /flows/x/steps", "POST /flows/x/cancel"} {
			f.fails("not_found", "", line)
		}
		for line, field := range map[string]string{
			"GET /flows?state=dead": "state", "GET /flows?after=!": "after", "GET /flows/other/steps?state=running": "state",
			"GET /flows/other/steps?step=": "step", "GET /flows/other/steps?after=!": "after", "POST /flows/-/cancel?flow=": "flow",
			"GET /flows/other/steps?state=done&state=dead": "state", "POST /flows/other/cancel?flow=x": "flow",
		} {
			f.fails("invalid", field, line)
		}
	}, bourse.Queue{Name: "dlq"}, bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{RoutingKey: "dlq"}})
}

func TestStepsOfABatchComeInPages(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	batch, err := flow.NewBatch(f.b, flow.Flow{ID: "b"})
	require.NoError(t, err)
	for i := range 300 {
		require.NoError(t, batch.Add(f.ctx, flow.NewJob(work, i)))
	}
	require.NoError(t, batch.Flush(f.ctx))
	f.ok("GET /flows/b").has(t, `{"open":true,"counts.total":300}`)
	page := f.ok("GET /flows/b/steps")
	assert.Len(t, page["steps"], 256)
	f.ok("GET /flows/b/steps?after="+page.text("next")).has(t, `{"steps.0.name":"257","steps.43.name":"300","next":null}`)
}

func TestWaitForAFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, bourse.Queue{Name: "q"})
		blocked := func() bool { synctest.Wait(); return true }
		f.startFlow(flow.Flow{ID: "f", Steps: []flow.Step{flow.NewStep("a", work, 1)}})
		early, late := f.later("GET /flows/f?wait_ms=1s", blocked), f.later("GET /flows/f?wait_ms=2s", blocked)
		f.clock.Advance(time.Second)
		early().has(t, `{"state":"running"}`)
		require.NoError(t, f.take("q").Ack())
		late().has(t, `{"state":"done"}`)
	})
}

func TestJobsAndFlowsNeedPermission(t *testing.T) {
	far := newFixture(t, tracked)
	far.startFlow(flow.Flow{ID: "f", Steps: []flow.Step{flow.NewStep("a", work, 1)}})
	far.untilReady("q", 1)
	near := far.dialled(remote.ServerOptions{Authorize: func(a remote.Access) bool { return a.Action == remote.Connect }})
	for _, line := range []string{
		"GET /queues/q/jobs", "GET /queues/q/jobs/f%2Fa", "GET /queues/q/jobs/f%2Fa?wait_ms=1s", "POST /queues/q/jobs/f%2Fa/abort",
		"POST /queues/q/messages/1/abort", "POST /queues/q/abort?all=true", "GET /flows/f/steps", "POST /flows/f/cancel",
	} {
		near.fails("denied", "", line)
	}
	far.ok("GET /flows/f").has(t, `{"state":"running","counts.active":1}`)
}
