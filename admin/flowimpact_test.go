package admin_test

// Goal: the API says what a removal would do to flows, and names the memory that consumers cannot free. Method: real flows, in this process
// and through a connection.

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestFlowImpacts(t *testing.T) {
	nearAndFar(t, func(t *testing.T, f *fixture) {
		later := bourse.Kind[int]{Name: "work", Queue: "later"}
		f.startFlow(flow.Flow{ID: "held", Steps: []flow.Step{flow.NewStep("a", work, 1)}})
		f.untilReady("q", 1)
		f.kill("q", 1, "no")
		testenv.Until(t, func() bool { return f.ok("GET /flows/held").at("counts.dead") == 1.0 })
		chain := flow.Chain(flow.NewStep("a", work, 1), flow.NewStep("b", later, 2))
		f.startFlow(flow.Flow{ID: "chain", OnDead: flow.CancelRest, Steps: chain})
		f.startFlow(flow.Flow{ID: "goes-on", OnDead: flow.Continue, Steps: []flow.Step{flow.NewStep("a", work, 1)}})
		f.send("q", bourse.Message{ID: "plain/1"})
		f.untilReady("q", 3)
		for query, want := range map[string]string{
			"q/flows":                                "chain goes-on: cancels fails",
			"q/flows?scope=messages":                 "chain goes-on: cancels fails",
			"q/flows?scope=queue":                    "chain goes-on held: cancels fails fails",
			"q/flows?id=goes-on/a":                   "goes-on: fails",
			"q/flows?id=plain/1":                     ": ",
			"q/flows?step=chain/a&step=plain/1":      "chain: cancels",
			"q/flows?step=chain/b&step=chain/z&step": ": ",
			"later/flows":                            ": ",
			"later/flows?scope=messages":             ": ",
			"later/flows?scope=queue":                "chain: cancels",
			"dlq/flows":                              "held: fails",
			"dlq/flows?scope=queue":                  "held: fails",
			"dlq/flows?step=held/a":                  "held: fails",
		} {
			answer := f.ok("GET /queues/" + query)
			assert.Equal(t, want, answer.column("flows", "id")+": "+answer.column("flows", "effect"), query)
		}
		assert.Contains(t, f.ok("GET /queues/q/flows").text("flows.0.text"), `the flow "chain", 2 of its 2 steps`)
		f.fails("invalid", "id", "GET /queues/q/flows?scope=queue&id=x")
		f.fails("invalid", "scope", "GET /queues/q/flows?scope=queue&step=x")
	}, bourse.Queue{Name: "dlq"}, bourse.Queue{Name: "later"}, bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{RoutingKey: "dlq"}})
}

func TestADeletedQueueTakesOnFailureAlong(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"}, bourse.Queue{Name: "later"})
	later := bourse.Kind[int]{Name: "work", Queue: "later"}
	steps := flow.Chain(flow.NewStep("a", work, 1), flow.NewStep("b", later, 2))
	f.startFlow(flow.Flow{ID: "saga", Steps: steps, OnFailure: flow.NewJob(work, 0)})
	f.untilReady("q", 1)
	for query, want := range map[string]string{
		"q/flows?scope=queue":     "will not be undone",
		"q/flows?scope=messages":  "Then OnFailure runs",
		"later/flows?scope=queue": "Then OnFailure runs",
	} {
		assert.Contains(t, f.ok("GET /queues/"+query).text("flows.0.text"), want, query)
	}
}

func TestPinnedMemoryIsAProblem(t *testing.T) {
	f := newFixtureWith(t, bourse.Options{MemoryLimit: 8 << 20}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "later", Transient: true},
		bourse.Queue{Name: "unique", Dedup: bourse.Dedup{Window: time.Hour}, MaxMessages: 1, Overflow: bourse.DropHead})
	pinned := func() (texts []string) {
		f.clock.Advance(time.Minute)
		problems, _ := f.ok("GET /overview")["problems"].([]any)
		for _, p := range problems {
			if p := resolved(p); p["kind"] == "memory_pinned" {
				texts = append(texts, p.text("text"))
			}
		}
		return texts
	}
	f.sendMany("later", 1, bourse.Message{Delay: time.Hour, Body: make([]byte, 1<<20)})
	require.Empty(t, pinned(), "most of the limit is free")

	ids := make([]bourse.Message, 15_000)
	for i := range ids {
		ids[i] = bourse.Message{RoutingKey: "unique", ID: fmt.Sprint(i)}
	}
	require.NoError(t, f.b.PublishBatch(f.ctx, ids))
	steps := []flow.Step{flow.NewStep("first", work, 0)}
	for i := range 5000 {
		steps = append(steps, flow.NewStep(fmt.Sprint(strings.Repeat("s", 140), i), work, 0, "first"))
	}
	f.startFlow(flow.Flow{ID: "import-17", Steps: steps})
	texts := pinned()
	require.Len(t, texts, 3)
	assert.Regexp(t, `^Running flows .* take \d\d % .* flow "import-17" has the most`, texts[0])
	assert.Regexp(t, `^Delayed messages take 12 % .* queue "later"`, texts[1])
	assert.Regexp(t, `Queue.Dedup .* queue "unique"`, texts[2])
}
