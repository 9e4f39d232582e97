package admin_test

// Goal: an operator finds the flows that need attention, sees why, and continues them or learns why that is refused. Method: real flows, in
// this process and through a connection.

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

func twoSteps() []flow.Step {
	return flow.Chain(flow.NewStep("a", work, 1), flow.NewStep("b", work, 2))
}

// startTroubledFlows starts one flow for each reason for attention, and one that is done.
func (f *fixture) startTroubledFlows() {
	dies := func(started flow.Flow, deaths int, want flow.Attention) {
		f.startFlow(started)
		for range deaths {
			f.untilReady("q", 1)
			f.kill("q", 1, "card declined")
		}
		testenv.Until(f.t, func() bool {
			got, _ := f.ok("GET /flows/" + started.ID)["attention"].(string)
			return got == string(want)
		})
	}
	dies(flow.Flow{ID: "held", Name: "order", Timeout: 48 * time.Hour, Steps: twoSteps()}, 1, flow.AttentionReplay)
	dies(flow.Flow{ID: "failed", Name: "order", OnDead: flow.CancelRest, Steps: twoSteps()}, 1, flow.AttentionRetry)
	dies(flow.Flow{ID: "undo", OnDead: flow.CancelRest, OnFailure: flow.NewJob(work, 0), Steps: twoSteps()}, 2, flow.AttentionCompensation)
	dies(flow.Flow{ID: "done", Name: "order", Steps: []flow.Step{flow.NewStep("a", work, 1).OnDead(flow.Continue)}}, 1, "")
	f.awaitFlow("done")
	f.untilReady(bourse.ParkingQueue, 5)
	idle := bourse.Kind[int]{Name: "work", Queue: "idle"}
	f.startFlow(flow.Flow{ID: "idle", Steps: []flow.Step{flow.NewStep("a", idle, 1).OnDead(flow.Continue), flow.NewStep("b", idle, 2)}})
	f.untilReady("idle", 2)
}

func (f *fixture) flowProblems() (texts []string) {
	f.clock.Advance(time.Minute)
	problems, _ := f.ok("GET /overview")["problems"].([]any)
	for _, p := range problems {
		if p := resolved(p); strings.HasPrefix(p.text("kind"), "flow_") {
			texts = append(texts, p.text("kind")+": "+p.text("text"))
		}
	}
	return texts
}

func TestFlowsThatNeedAttention(t *testing.T) {
	nearAndFar(t, func(t *testing.T, f *fixture) {
		require.NotContains(t, admintest.Scrape(t, admin.Metrics(f.b)).Text, "bourse_flows")
		f.startTroubledFlows()
		for query, want := range map[string]string{
			"attention=true": "idle undo failed held", "name=order": "done failed held", "name=ord": "",
			"name=order&attention=true&state=running": "held",
		} {
			assert.Equal(t, want, f.ok("GET /flows?"+query).column("flows", "id"), query)
		}
		assert.Equal(t, "no_consumer compensation retry replay", f.ok("GET /flows?attention=true").column("flows", "attention"))
		f.ok("GET /flows/held").has(t, `{"timeout_ms":172800000,"deadline":"2030-01-03T00:00:00Z","recoverable":true,"reason":null}`)
		f.ok("GET /flows/undo").has(t, `{"outcome":"failed","on_failure":true,"recoverable":null,"dead_letter_queues":["bourse.parked"],
			"reason":{"cause":"dead","step":"a","text":"step \"a\" is dead: card declined"}}`)
		f.ok("GET /flows/undo/steps?step=OnFailure").has(t, `{"steps.0.callback":true,"steps.0.effect":"failed"}`)
		f.ok("GET /flows/done/steps").has(t, `{"steps.0.optional":true,"steps.0.on_dead":"continue"}`)

		problems := f.flowProblems()
		require.Len(t, problems, 4)
		for i, want := range []string{
			`^flow_compensation: Flow "undo" .* Replay the dead letter`, `^flow_waiting: Flow "held" .* retry the flow`,
			`^flow_no_consumer: Flow "idle" has steps in queue "idle".* Start a worker`, `^flow_failed: Flow "failed" .* Retry the flow`,
		} {
			assert.Regexp(t, want, problems[i])
		}
		admintest.Scrape(t, admin.Metrics(f.b)).Has(t, map[string]float64{
			"flows_running": 2, "flows_oldest_running_age_seconds": 60, "flows_steps_without_consumer": 2,
			`flows_needing_attention{reason="compensation"}`: 1, `flows_needing_attention{reason="replay"}`: 1,
			`flows_needing_attention{reason="retry"}`: 1, `flows_ended_total{outcome="done"}`: 1, `flows_ended_total{outcome="failed"}`: 2,
			`flows_ended_total{outcome="cancelled"}`: 0,
		})
		f.ok("POST /queues/idle/pause")
		assert.Equal(t, "undo failed held", f.ok("GET /flows?attention=true").column("flows", "id"), "a pause is on purpose")
	}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "idle", Shards: 2})
}

func TestRetryAndSkip(t *testing.T) {
	nearAndFar(t, func(t *testing.T, f *fixture) {
		f.startTroubledFlows()
		for line, kind := range map[string]string{
			"undo/retry": "precondition", "undo/skip?step=a": "precondition", "idle/skip?step=a": "precondition", "x/retry": "not_found",
			"held/skip?step=x": "not_found",
		} {
			f.fails(kind, "", "POST /flows/"+line)
		}
		for _, query := range []string{"", "?step=", "?step=a&step=b"} {
			f.fails("invalid", "step", "POST /flows/held/skip"+query)
		}
		f.ok("POST /flows/failed/retry")
		for range 2 {
			f.untilReady("q", 1)
			f.finish("q", "")
		}
		f.ok("GET /flows/failed?wait_ms=50s").has(t, `{"state":"done","resumed":1,"attention":null,"reason":null}`)
		f.ok("POST /flows/held/skip?step=a")
		f.untilReady("q", 1)
		f.finish("q", "")
		f.ok("GET /flows/held?wait_ms=50s").has(t, `{"state":"done","counts.skipped":1}`)
	}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "idle"})
}

func TestImpactsAfterAFailure(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"}, bourse.Queue{Name: "idle"})
	f.startTroubledFlows()
	for query, want := range map[string]string{
		"bourse.parked/flows":                "held undo failed: fails fails prevents_retry",
		"bourse.parked/flows?scope=messages": "held undo failed: fails fails prevents_retry",
		"q/flows?scope=queue":                "held undo failed: fails fails prevents_retry",
		"q/flows?scope=messages":             ": ",
		"bourse.parked/flows?step=undo/a":    ": ",
		"bourse.parked/flows?step=done/a":    ": ",
		"idle/flows?id=idle/a":               ": ",
		"idle/flows":                         "idle: fails", // its first job is optional
	} {
		answer := f.ok("GET /queues/" + query)
		assert.Equal(t, want, answer.column("flows", "id")+": "+answer.column("flows", "effect"), query)
	}
	warnings := f.ok("GET /queues/bourse.parked/flows")
	assert.Contains(t, warnings.text("flows.0.text"), "will fail")
	assert.Contains(t, warnings.text("flows.1.text"), "will not be undone")

	f.ok("POST /queues/bourse.parked/purge")
	f.ok("GET /flows/held?wait_ms=50s").has(t, `{"state":"failed","reason.cause":"dead_letter_gone","counts.cancelled":1}`)
	f.fails("precondition", "", "POST /flows/failed/retry")
}

func TestProblemsNameFlowsOnlyForAdministrators(t *testing.T) {
	far := newFixture(t, bourse.Queue{Name: "q"}, bourse.Queue{Name: "idle"})
	far.startTroubledFlows()
	near := far.dialled(remote.ServerOptions{Authorize: func(a remote.Access) bool { return a.Action == remote.Connect }})
	attention := inspect.Stats(t, near.b).Flows.Attention
	require.Len(t, attention, 4)
	for _, a := range attention {
		assert.Equal(t, "(withheld by bourse)", a.Flow, fmt.Sprint(a))
	}
	near.fails("denied", "", "POST /flows/held/retry")
	near.fails("denied", "", "POST /flows/held/skip?step=a")
}
