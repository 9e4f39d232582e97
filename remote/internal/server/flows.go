package server

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func init() {
	handleAction(protocol.AddSteps, afterPublishes, (*session).addSteps)
	handle(protocol.OfferSteps, afterPublishes, (*session).offerSteps)
	handleAction(protocol.AwaitStepRoom, asWatch, (*session).awaitStepRoom)
	handleAction(protocol.CancelFlow, afterPublishes, func(c *session, ctx context.Context, q backend.FlowQuery) error {
		if _, err := c.mayUseFlow(ctx, backend.FlowQuery{ID: q.ID}, true); err != nil {
			return err
		}
		return c.backend.CancelFlow(ctx, q.ID)
	})
	handleAction(protocol.RetryFlow, afterPublishes, func(c *session, ctx context.Context, q backend.FlowQuery) error {
		if _, err := c.mayUseFlow(ctx, backend.FlowQuery{ID: q.ID}, true); err != nil {
			return err
		}
		return c.backend.RetryFlow(ctx, q.ID)
	})
	handleAction(protocol.SkipStep, afterPublishes, func(c *session, ctx context.Context, s backend.FlowStep) error {
		if _, err := c.mayUseFlow(ctx, backend.FlowQuery{ID: s.Flow}, true); err != nil {
			return err
		}
		return c.backend.SkipStep(ctx, s)
	})
	handle(protocol.Flow, largeResult, (*session).flow)
	handle(protocol.WaitFlow, asWatch, (*session).waitFlow)
	handle(protocol.ListFlows, largeResult, func(c *session, ctx context.Context, q backend.FlowsQuery) (backend.FlowsPage, error) {
		page, err := c.backend.ListFlows(ctx, q)
		access := c.flowAccess(ctx)
		page.Flows = slices.DeleteFunc(page.Flows, func(f backend.FlowReport) bool { return access.check(f.Names, false) != nil })
		for i := range page.Flows {
			access.withholdReason(&page.Flows[i])
		}
		return page, err
	})
}

func (c *session) flow(ctx context.Context, q backend.FlowQuery) (backend.FlowReport, error) {
	access := c.flowAccess(ctx)
	report, err := c.backend.Flow(ctx, backend.FlowQuery{ID: q.ID, Steps: q.Steps, Activities: q.Activities})
	if err == nil {
		err = access.check(report.Names, false)
	}
	if err == nil {
		err = c.withholdSteps(ctx, &report, access)
	}
	if err != nil {
		return backend.FlowReport{}, err
	}
	access.withholdReason(&report)
	return report, nil
}

func (c *session) waitFlow(ctx context.Context, q backend.FlowQuery) (backend.FlowReport, error) {
	before, err := c.mayUseFlow(ctx, backend.FlowQuery{ID: q.ID}, false) // a refusal must not wait for the flow
	if err != nil {
		return before, err
	}
	report, err := c.backend.Flow(ctx, backend.FlowQuery{ID: q.ID, Wait: true})
	access := c.flowAccess(ctx)
	if err == nil {
		names := report.Names
		if report.Flow.Number == before.Flow.Number { // it may have ended because its queues were deleted
			names = slices.Concat(before.Names, names)
		}
		err = access.check(names, false)
	}
	if err != nil {
		return backend.FlowReport{}, err
	}
	access.withholdReason(&report)
	return report, nil
}

func (c *session) addSteps(ctx context.Context, a backend.FlowAddition) error {
	if err := c.mayAddSteps(ctx, &a); err != nil {
		return err
	}
	err := c.backend.AddSteps(ctx, a)
	if err == nil {
		c.published.Add(uint64(len(a.Messages)))
	}
	return err
}

func (c *session) offerSteps(ctx context.Context, o backend.StepOffer) (backend.StepsTaken, error) {
	if err := c.mayAddSteps(ctx, &o.Addition); err != nil {
		return backend.StepsTaken{}, err
	}
	taken, err := c.backend.OfferSteps(ctx, o)
	if err == nil {
		c.published.Add(uint64(taken.Count))
	}
	return taken, err
}

// awaitStepRoom needs the same permissions as adding a step for the queue, since it keeps the flow open.
func (c *session) awaitStepRoom(ctx context.Context, w backend.StepWait) error {
	a := backend.FlowAddition{FlowAddition: model.FlowAddition{Flow: w.Flow}, Messages: []model.Message{{RoutingKey: w.Queue}}}
	if err := c.mayAddSteps(ctx, &a); err != nil {
		return err
	}
	return c.backend.AwaitStepRoom(ctx, w)
}

// mayUseFlow answers q if the client may see the flow, or with all if it may cancel or continue the flow.
func (c *session) mayUseFlow(ctx context.Context, q backend.FlowQuery, all bool) (backend.FlowReport, error) {
	report, err := c.backend.Flow(ctx, q)
	if err == nil {
		err = c.flowAccess(ctx).check(report.Names, all)
	}
	if err != nil {
		return backend.FlowReport{}, err
	}
	return report, nil
}

// mayAddSteps checks the queues of the new steps, and that the client can be the submitter of the flow, or the handler of the parent step.
func (c *session) mayAddSteps(ctx context.Context, a *backend.FlowAddition) error {
	if c.Authorize == nil {
		return nil
	}
	if err := c.mayPublishAll(a.Messages); err != nil {
		return err
	}
	query := backend.FlowQuery{ID: a.Flow}
	if a.Parent != "" {
		query.Steps = &model.StepQuery{Names: []string{a.Parent}}
	}
	have, err := c.backend.Flow(ctx, query)
	switch {
	case err != nil && (a.Parent != "" || !errors.Is(err, engine.ErrNotFound)):
		return errtext.Errorf("flow %q: %w", a.Flow, err)
	case a.Parent != "":
		return c.mayRunStep(ctx, &have, a.Parent)
	case len(have.Names) == 0 && len(a.Messages) > 0:
		return nil
	}
	// The worker of a new step gets the results of all queues of the flow, so it needs them all. For a mere submitter one is enough, since
	// the jobs of its batch may have added steps elsewhere.
	consumes := func(m model.Message) bool { return c.may(Access{Action: Consume, Queue: m.RoutingKey}) == nil }
	works := slices.ContainsFunc(a.Messages, consumes)
	if works && c.AMQPRules { // Publish alone then says nothing about a queue
		if err := c.flowAccess(ctx).check(have.Names, true); err != nil {
			return err
		}
	}
	publishes := func(queue string) error { return c.may(Access{Action: Publish, Queue: queue}) }
	return c.newFlowAccess(ctx, publishes).check(have.Names, works)
}

// mayRunStep checks that the client may consume from the queue of the only step in r.
func (c *session) mayRunStep(ctx context.Context, r *backend.FlowReport, name string) error {
	var queue string
	if len(r.Page.Steps) > 0 {
		queue = queueOfStep(r, &r.Page.Steps[0])
	}
	if queue != "" {
		return c.may(Access{Action: Consume, Queue: queue})
	}
	if err := c.flowAccess(ctx).check(r.Names, false); err != nil {
		return err
	}
	return errtext.Errorf("%w: step %q has ended, or its queue was deleted", engine.ErrPrecondition, name)
}

// flowAccess decides by the queues of a flow whether a client may use it. It remembers answers, so it serves one call.
type flowAccess struct {
	queue         func(name string) error
	anyQueue      func() error
	withoutQueues func() error
}

// flowAccess admits those who may publish to a queue, or consume from it.
func (c *session) flowAccess(ctx context.Context) flowAccess {
	return c.newFlowAccess(ctx, c.mayPublishOrConsume)
}

func (c *session) newFlowAccess(ctx context.Context, mayUse func(queue string) error) flowAccess {
	return flowAccess{
		queue:         memoize(mayUse),
		anyQueue:      sync.OnceValue(func() error { return c.mayUseAnyQueue(ctx, mayUse) }),
		withoutQueues: sync.OnceValue(func() error { return c.may(Access{Action: Administer}) }),
	}
}

// check returns nil if the client may use one of the queues of a flow, or all of them. The name of a deleted queue is not known any more,
// so it grants nothing.
func (f flowAccess) check(names []string, all bool) (denied error) {
	if len(names) == 0 { // an empty batch has no queue, but its submitter still starts it and waits for it
		return f.anyQueue()
	}
	allGone := true
	for _, name := range names {
		if name == "" {
			continue
		}
		allGone = false
		denied = f.queue(name)
		if (denied != nil) == all {
			return denied
		}
	}
	if !allGone {
		return denied
	}
	if err := f.withoutQueues(); err != nil {
		return errtext.Errorf("the queues of the flow were deleted: %w", err)
	}
	return nil
}

func (c *session) mayUseAnyQueue(ctx context.Context, mayUse func(queue string) error) error {
	if c.Authorize == nil {
		return nil
	}
	t, err := c.backend.Topology(ctx)
	if err != nil {
		return err
	}
	for def := range t.AllNamed {
		if mayUse(def.Name) == nil {
			return nil
		}
	}
	return errtext.Errorf("%w: client %q may use no queue, and so no flow; see ServerOptions.Authorize", protocol.ErrDenied, c.who.Name)
}
