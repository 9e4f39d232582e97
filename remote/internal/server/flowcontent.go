package server

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// One queue of a flow is enough to read its state. But the result and the error of a step need the permission for the queue of that step,
// as the status of a job does. The exception is a worker: the results of a flow are the input of its later steps, in whatever queue.

// shows reports whether the client may see the outcomes of the steps in a queue of a flow.
func (f flowAccess) shows(queue string) bool {
	if queue == "" {
		return f.withoutQueues() == nil
	}
	return f.queue(queue) == nil
}

// withholdReason withholds the error in the reason of a flow. A report does not say in which queue that step is, so all of them count.
func (f flowAccess) withholdReason(r *backend.FlowReport) {
	if r.Flow.Reason.Note != "" && slices.ContainsFunc(r.Names, func(queue string) bool { return !f.shows(queue) }) {
		r.Flow.Reason.Note = model.Withheld
	}
}

// withholdSteps withholds the results and errors in the page of r.
func (c *session) withholdSteps(ctx context.Context, r *backend.FlowReport, access flowAccess) error {
	var results []*string
	for i := range r.Page.Steps {
		s := &r.Page.Steps[i]
		retries := i < len(r.Activities) && r.Activities[i].LastError != ""
		if s.Text == "" && !retries || access.shows(queueOfStep(r, s)) {
			continue
		}
		if retries {
			r.Activities[i].LastError = model.Withheld
		}
		switch {
		case s.Text == "":
		case s.State == model.StepDone:
			results = append(results, &s.Text)
		default:
			s.Text = model.Withheld
		}
	}
	if len(results) == 0 {
		return nil
	}
	if works, err := c.worksOnLaterStep(ctx, r); works || err != nil {
		return err
	}
	for _, result := range results {
		*result = model.Withheld
	}
	return nil
}

// worksOnLaterStep reports whether the client consumes from a queue that has a step of the flow which follows other steps.
func (c *session) worksOnLaterStep(ctx context.Context, of *backend.FlowReport) (bool, error) {
	mayConsume := memoize(func(queue string) error { return c.may(Access{Action: Consume, Queue: queue}) })
	consumes := func(queue string) bool { return queue != "" && mayConsume(queue) == nil }
	if !slices.ContainsFunc(of.Names, consumes) {
		return false, nil
	}
	attached := map[string]bool{}
	for _, d := range slices.Concat(c.listConsumers(false), c.listConsumers(true)) {
		attached[d.info.Queue.DeclaredName()] = true
	}
	// A queue delivers a replayed step before its flow knows of the replay, so dead steps count too.
	steps := model.StepQuery{States: 1<<model.StepReleased | 1<<model.StepReplayed | 1<<model.StepDead}
	// A handler outlives a lost session, and may ask before its consumer is claimed again. Then the step must be unacked.
	isAttached := func(queue string) bool { return attached[queue] }
	q := backend.FlowQuery{ID: of.Flow.ID, Steps: &steps, Activities: !slices.ContainsFunc(of.Names, isAttached)}
	for {
		r, err := c.backend.Flow(ctx, q)
		if err != nil || r.Flow.Number != of.Flow.Number {
			return false, err
		}
		for i := range r.Page.Steps {
			s := &r.Page.Steps[i]
			follows := len(s.After) > 0 || s.Partial || s.Parent != "" || r.Flow.IsCallback(model.StepKeyOf(s.Name))
			unacked := i < len(r.Activities) && r.Activities[i].State == model.StateUnacked
			if queue := queueOfStep(&r, s); follows && (attached[queue] || unacked) && consumes(queue) {
				return true, nil
			}
		}
		if r.Page.Next == 0 {
			return false, nil
		}
		steps.From = r.Page.Next
	}
}

// queueOfStep returns the name of the queue of a step in r, or "" if it was deleted.
func queueOfStep(r *backend.FlowReport, s *model.StepStatus) string {
	if at := slices.Index(r.Flow.Queues, s.Queue); at >= 0 {
		return r.Names[at]
	}
	return ""
}
