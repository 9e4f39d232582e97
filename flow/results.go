package flow

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/errtext"
)

var (
	// ErrNoResult means that a step has not succeeded, or has set no result.
	ErrNoResult = errors.New("bourse: the step has no result")
	// ErrResultDropped means that the results of a flow have exceeded MaxResultBytes.
	ErrResultDropped = errors.New("bourse: the result was dropped, since the results of a flow are limited to 64 MiB")
)

// Result returns the result of another step of the flow that d belongs to. It decodes JSON, as bourse.WithResult stores it; for another
// encoding use Steps. The queues of a flow need no Queue.Status for results.
//
// Errors: ErrNoResult, ErrResultDropped, bourse.ErrNotFound if the flow has no such step, and those of json.Unmarshal.
func Result[R any](ctx context.Context, b *bourse.Broker, d *bourse.Delivery, step string) (r R, err error) {
	id, _, err := stepOf(d)
	if err != nil {
		return r, err
	}
	s, err := findStep(ctx, b, id, step)
	if err == nil {
		err = s.Decode(&r)
	}
	return r, err
}

// Results returns, by name, the results of the steps that the step of d has waited for: those in its After, or for a callback all steps.
// That includes the steps which those have added, so after a dynamic fan-out the fan-in gets the results of the added steps. Steps without
// a result are left out. All other results must decode as R. Errors are those of Result.
func Results[R any](ctx context.Context, b *bourse.Broker, d *bourse.Delivery) (map[string]R, error) {
	id, name, err := stepOf(d)
	if err != nil {
		return nil, err
	}
	results := map[string]R{}
	take := func(s *StepStatus) error {
		var r R
		if s.Name == OnSuccess || s.Name == OnEnd || s.Result == nil && !s.ResultDropped {
			return nil
		} else if err := s.Decode(&r); err != nil {
			return err
		}
		results[s.Name] = r
		return nil
	}
	if name == OnSuccess || name == OnEnd {
		err = eachStep(ctx, b, id, StepOptions{}, take)
	} else {
		err = eachBefore(ctx, b, id, name, take)
	}
	if err != nil {
		return nil, err
	}
	return results, nil
}

// eachBefore visits the steps in the After of a step, and all that they have added.
func eachBefore(ctx context.Context, b *bourse.Broker, id, name string, visit func(*StepStatus) error) error {
	self, err := findStep(ctx, b, id, name)
	if err != nil || len(self.After) == 0 {
		return err
	}
	var parents []string
	visitAll := func(s *StepStatus) error {
		if s.adds {
			parents = append(parents, s.Name)
		}
		return visit(s)
	}
	if err := eachStep(ctx, b, id, StepOptions{Names: self.After}, visitAll); err != nil || len(parents) == 0 {
		return err
	}
	added := map[string][]StepStatus{} // one pass for all parents, since each would scan the whole flow
	err = eachStep(ctx, b, id, StepOptions{}, func(s *StepStatus) error {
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
	return err
}

func eachStep(ctx context.Context, b *bourse.Broker, id string, opts StepOptions, visit func(*StepStatus) error) error {
	for {
		page, err := Steps(ctx, b, id, opts)
		for i := 0; i < len(page.Steps) && err == nil; i++ {
			err = visit(&page.Steps[i])
		}
		if opts.After = page.Next; err != nil || page.Next == "" {
			return err
		}
	}
}

func findStep(ctx context.Context, b *bourse.Broker, id, name string) (*StepStatus, error) {
	page, err := Steps(ctx, b, id, StepOptions{Names: []string{name}})
	if err != nil {
		return nil, err
	} else if len(page.Steps) == 0 {
		return nil, errtext.Errorf("step %.255q of flow %q: %w", name, id, bourse.ErrNotFound)
	}
	return &page.Steps[0], nil
}

// Decode unmarshals the JSON result of s into v. Errors: ErrNoResult, ErrResultDropped, and those of json.Unmarshal.
func (s *StepStatus) Decode(v any) error {
	err := ErrNoResult
	if s.ResultDropped {
		err = ErrResultDropped
	} else if s.Result != nil {
		err = json.Unmarshal(s.Result, v)
	}
	if err != nil {
		return errtext.Errorf("result of step %q, which is %s: %w", s.Name, s.State, err)
	}
	return nil
}
