package flow

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

var (
	// ErrNoResult means that a step has not succeeded, or has set no result.
	ErrNoResult = errors.New("bourse: the step has no result")
	// ErrResultDropped means that the results of a flow have exceeded MaxResultBytes, or that the flow has forgotten results which no step
	// was waiting for; see MaxDoneBytes.
	ErrResultDropped = errors.New("bourse: the result was dropped, since the results of a flow are limited to 64 MiB " +
		"or a quarter of Options.MemoryLimit, and those of all running flows are limited too")
)

// Result returns the result of another step of the flow that d belongs to. It decodes JSON, as bourse.WithResult stores it; for another
// encoding use Steps. The queues of a flow need no Queue.Status for results.
//
// Errors: bourse.ErrNotFound if the flow has no such step or its retention is over, and those of StepStatus.Decode.
func Result[R any](ctx context.Context, b *bourse.Broker, d *bourse.Delivery, step string) (r R, err error) {
	f, err := flowOf(b, d)
	if err != nil {
		return r, err
	}
	s, err := f.find(ctx, step)
	if err == nil {
		err = s.Decode(&r)
	}
	return r, err
}

// Results returns, by name, the results of the steps that the step of d has waited for: those in its After, or for a callback all steps.
// That includes the steps which those have added, so after a dynamic fan-out the fan-in gets the results of the added steps. Steps without
// a result are left out. All other results must decode as R, so earlier steps of a chain are left out too; Result reads those. Errors are
// those of Result.
func Results[R any](ctx context.Context, b *bourse.Broker, d *bourse.Delivery) (map[string]R, error) {
	f, err := flowOf(b, d)
	if err != nil {
		return nil, err
	}
	results := map[string]R{}
	take := func(s *StepStatus) error {
		var r R
		if s.Callback || s.Result == nil && !s.ResultDropped {
			return nil
		} else if err := s.Decode(&r); err != nil {
			return err
		}
		results[s.Name] = r
		return nil
	}
	complete, callback := false, f.step == OnSuccess || f.step == OnEnd
	if f.step == OnFailure { // which may also be the name of an ordinary step
		self, failed := f.find(ctx, f.step)
		if failed != nil {
			return nil, failed
		}
		callback = self.Callback
	}
	if callback {
		err = f.each(ctx, StepOptions{}, take)
	} else {
		complete, err = f.eachBefore(ctx, take)
	}
	if err == nil && !complete && f.status.LostResults {
		err = errtext.Errorf("results of flow %q, which has forgotten %d done steps: %w", f.id, f.status.Forgotten, ErrResultDropped)
	}
	if err != nil {
		return nil, err
	}
	return results, nil
}

// ownFlow reads the steps of the flow that a delivery belongs to.
type ownFlow struct {
	b        *bourse.Broker
	id, step string
	run      int64
	status   model.FlowStatus // as of the last page
}

func flowOf(b *bourse.Broker, d *bourse.Delivery) (*ownFlow, error) {
	id, step, err := stepOf(d)
	return &ownFlow{b: b, id: id, step: step, run: model.RunOf(d.Headers)}, err
}

// page is like Steps, but checks that the flow is still the same one. A replayed dead letter can outlive its flow, and must not read a
// later flow with the same ID.
func (f *ownFlow) page(ctx context.Context, opts StepOptions) (StepPage, error) {
	r, err := stepReport(ctx, f.b, f.id, opts)
	if err != nil {
		return StepPage{}, err
	}
	if f.run != 0 && r.Flow.Run != f.run {
		return StepPage{}, errtext.Errorf("the flow of step %q was forgotten, and a later flow has its ID %q: %w", f.step, f.id,
			bourse.ErrNotFound)
	}
	f.status = r.Flow
	return pageOf(&r), nil
}

// eachBefore visits the steps that the delivery's step lists in After, and all steps that those have added. complete is false if the flow
// may have forgotten some of them.
func (f *ownFlow) eachBefore(ctx context.Context, visit func(*StepStatus) error) (complete bool, err error) {
	self, err := f.find(ctx, f.step)
	if err != nil {
		return false, err
	}
	if len(self.After) == 0 {
		return !self.partial, nil
	}
	var parents []string
	seen := 0
	visitAll := func(s *StepStatus) error {
		seen++
		if s.adds {
			parents = append(parents, s.Name)
		}
		return visit(s)
	}
	if err := f.each(ctx, StepOptions{Names: self.After}, visitAll); err != nil || len(parents) == 0 {
		return !self.partial && seen == len(self.After), err
	}
	added := map[string][]StepStatus{} // one pass for all parents, since each would scan the whole flow
	err = f.each(ctx, StepOptions{}, func(s *StepStatus) error {
		if s.AddedBy != "" {
			added[s.AddedBy] = append(added[s.AddedBy], *s)
		}
		return nil
	})
	for i := 0; i < len(parents); i++ {
		for j := 0; j < len(added[parents[i]]) && err == nil; j++ {
			err = visitAll(&added[parents[i]][j])
		}
	}
	return f.status.Forgotten == 0, err
}

func (f *ownFlow) each(ctx context.Context, opts StepOptions, visit func(*StepStatus) error) error {
	for {
		page, err := f.page(ctx, opts)
		for i := 0; i < len(page.Steps) && err == nil; i++ {
			err = visit(&page.Steps[i])
		}
		if err != nil || page.Next == "" {
			return err
		}
		opts.After = page.Next
	}
}

func (f *ownFlow) find(ctx context.Context, name string) (*StepStatus, error) {
	page, err := f.page(ctx, StepOptions{Names: []string{name}})
	switch {
	case err != nil:
		return nil, err
	case len(page.Steps) > 0:
		return &page.Steps[0], nil
	case f.status.LostResults:
		err = ErrResultDropped
	case f.status.Forgotten > 0:
		err = ErrNoResult
	default:
		err = bourse.ErrNotFound
	}
	return nil, errtext.Errorf("step %.255q of flow %q: %w", name, f.id, err)
}

var errResultWithheld = errtext.Errorf("%w: it needs Publish or Consume on the queue of that step; see ServerOptions.Authorize",
	backend.ErrDenied)

// Decode unmarshals the JSON result of s into v. Errors: ErrNoResult, ErrResultDropped, remote.ErrDenied if the server has withheld the
// result, and those of json.Unmarshal.
func (s *StepStatus) Decode(v any) error {
	err := ErrNoResult
	if s.ResultDropped {
		err = ErrResultDropped
	} else if string(s.Result) == model.Withheld {
		err = errResultWithheld
	} else if s.Result != nil {
		err = json.Unmarshal(s.Result, v)
	}
	if err != nil {
		return errtext.Errorf("result of step %q, which is %s: %w", s.Name, s.State, err)
	}
	return nil
}
