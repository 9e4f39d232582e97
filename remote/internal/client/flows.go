package client

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func (c *Client) AddSteps(ctx context.Context, a backend.FlowAddition) error {
	if _, err := a.Check(int(c.maxBodyBytes.Load()), c.Clock); err != nil { // invalid headers have no encoding
		return err
	}
	r := newCall(protocol.AddSteps, a)
	if a.Parent == "" { // the steps that a handler adds do not wait for memory
		r.share = submitting
	}
	return errorOf(exchange[protocol.None](ctx, c, r, nil))
}

func (c *Client) OfferSteps(ctx context.Context, o backend.StepOffer) (backend.StepsTaken, error) {
	if _, err := o.Addition.Check(int(c.maxBodyBytes.Load()), c.Clock); err != nil { // invalid headers have no encoding
		return backend.StepsTaken{}, err
	}
	r := newCall(protocol.OfferSteps, o)
	r.share = submitting
	return exchange[backend.StepsTaken](ctx, c, r, nil)
}

func (c *Client) AwaitStepRoom(ctx context.Context, w backend.StepWait) error {
	r := newCall(protocol.AwaitStepRoom, w)
	r.class = watching
	r.query = true
	return errorOf(exchange[protocol.None](ctx, c, r, nil))
}

func (c *Client) CancelFlow(ctx context.Context, id string) error {
	return errorOf(change(ctx, c, protocol.CancelFlow, backend.FlowQuery{ID: id}))
}

func (c *Client) RetryFlow(ctx context.Context, id string) error {
	return errorOf(change(ctx, c, protocol.RetryFlow, backend.FlowQuery{ID: id}))
}

func (c *Client) SkipStep(ctx context.Context, s backend.FlowStep) error {
	return errorOf(change(ctx, c, protocol.SkipStep, s))
}

func (c *Client) Flow(ctx context.Context, q backend.FlowQuery) (backend.FlowReport, error) {
	if !q.Wait {
		return query(ctx, c, protocol.Flow, q)
	}
	r := newCall(protocol.WaitFlow, q)
	r.class = watching
	r.query = true
	return exchange[backend.FlowReport](ctx, c, r, nil)
}

func (c *Client) ListFlows(ctx context.Context, q backend.FlowsQuery) (backend.FlowsPage, error) {
	return query(ctx, c, protocol.ListFlows, q)
}
