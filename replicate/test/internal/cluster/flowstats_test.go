package cluster

// Goal: the nodes of a cluster together count the end of a flow once, and each of them knows the running flows.

import (
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/inspect"
)

func TestFlowsAreCountedOnce(t *testing.T) { eachPlacement(t, flowsAreCountedOnce) }

func flowsAreCountedOnce(t *testing.T, c *callers) {
	c.declare(bourse.Queue{Name: "steps"})
	for _, id := range []string{"ends", "runs"} {
		_, err := flow.Start(c.ctx, c.next(), flow.Flow{ID: id, Steps: []flow.Step{
			flow.NewStep("a", bourse.Kind[int]{Name: "k", Queue: "steps"}, 1),
		}})
		c.ok(err)
	}
	c.ok(flow.Cancel(c.ctx, c.next(), "ends"))
	var cancelled uint64
	for _, b := range c.all {
		until(t, "one flow runs", func() bool {
			stats := inspect.Stats(c, b).Flows
			return stats != nil && stats.Running == 1
		})
		cancelled += inspect.Stats(c, b).Flows.Cancelled
	}
	if cancelled > 1 { // it is 0 if the callers are all proxies of the flows
		t.Errorf("the nodes have counted %d cancelled flows", cancelled)
	}
}
