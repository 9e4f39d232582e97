package server

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func init() {
	handleAction(protocol.AddSteps, afterPublishes, (*session).addSteps)
	handleAction(protocol.CancelFlow, afterPublishes, func(c *session, ctx context.Context, q backend.FlowQuery) error {
		if _, err := c.mayUseFlow(ctx, backend.FlowQuery{ID: q.ID}, true); err != nil {
			return err
		}
		return c.backend.CancelFlow(ctx, q.ID)
	})
	handle(protocol.Flow, largeResult, func(c *session, ctx context.Context, q backend.FlowQuery) (backend.FlowReport, error) {
		return c.mayUseFlow(ctx, backend.FlowQuery{ID: q.ID, Steps: q.Steps}, false)
	})
	handle(protocol.WaitFlow, asWatch, func(c *session, ctx context.Context, q backend.FlowQuery) (backend.FlowReport, error) {
		if report, err := c.mayUseFlow(ctx, backend.FlowQuery{ID: q.ID}, false); err != nil { // a refusal must not wait for the flow
			return report, err
		}
		return c.mayUseFlow(ctx, backend.FlowQuery{ID: q.ID, Wait: true}, false)
	})
	handle(protocol.ListFlows, largeResult, func(c *session, ctx context.Context, q backend.FlowsQuery) (backend.FlowsPage, error) {
		page, err := c.backend.ListFlows(ctx, q)
		page.Flows = slices.DeleteFunc(page.Flows, func(f backend.FlowReport) bool { return c.mayUseQueues(f.Names, false) != nil })
		return page, err
	})
}

func (c *session) addSteps(ctx context.Context, a backend.FlowAddition) error {
	if c.Authorize != nil {
		if err := c.mayPublishAll(a.Messages); err != nil {
			return err
		}
		if have, err := c.backend.Flow(ctx, backend.FlowQuery{ID: a.Flow}); err == nil {
			if err := c.mayUseQueues(have.Names, false); err != nil {
				return err
			}
		}
	}
	err := c.backend.AddSteps(ctx, a)
	if err == nil {
		c.published.Add(uint64(len(a.Messages)))
	}
	return err
}

// mayUseFlow answers q if the client may see the flow, or with all if it may cancel the flow.
func (c *session) mayUseFlow(ctx context.Context, q backend.FlowQuery, all bool) (backend.FlowReport, error) {
	report, err := c.backend.Flow(ctx, q)
	if err == nil {
		err = c.mayUseQueues(report.Names, all)
	}
	if err != nil {
		return backend.FlowReport{}, err
	}
	return report, nil
}

// mayUseQueues checks that the client may publish to or consume from one of the queues of a flow, or all of them. One is enough to read a
// flow, since the worker of one step reads the results of steps in other queues.
func (c *session) mayUseQueues(names []string, all bool) (denied error) {
	for _, name := range slices.Compact(slices.Clone(names)) {
		if name == "" {
			continue
		}
		err := c.may(Access{Action: Publish, Queue: name})
		if err != nil {
			err = c.may(Access{Action: Consume, Queue: name})
		}
		if (err != nil) == all {
			return err
		}
		denied = err
	}
	return denied
}
