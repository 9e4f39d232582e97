// Package orphan finds the dead letters of steps that their flow no longer waits for. Such an orphan would run as a plain job, for
// example a charge after the refund of its cancelled order. Broker.Replay leaves orphans out, and the HTTP API marks them.
package orphan

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// Reason says why a dead letter is an orphan. It is empty if it is none.
type Reason string

// The values are part of the HTTP API.
const (
	Cancelled Reason = "cancelled" // its flow was cancelled
	Failed    Reason = "failed"    // its flow has failed
	Retryable Reason = "retryable" // its flow has failed, and a retry of the flow would run it
	Done      Reason = "done"      // its flow has succeeded without it
	Forgotten Reason = "forgotten" // the retention of its flow is over
	GivenUp   Reason = "given_up"  // its flow still runs, but has gone on without the step
)

// Step identifies the step of a dead letter.
type Step struct {
	Run
	Name string
}

// Run identifies a flow, as distinct from a later one with the same ID.
type Run struct {
	Flow   string
	Number int64
}

// StepOf returns the step of a message, or false if it belongs to no flow.
func StepOf(id string, headers map[string]any) (Step, bool) {
	if _, ok := headers[model.FlowHeader]; !ok {
		return Step{}, false
	}
	flow, name, ok := model.StepOf(id, headers)
	return Step{Run{flow, model.RunOf(headers)}, name}, ok
}

const (
	namesPerQuery = 256 // a page of steps
	maxConcurrent = 16  // lookups of LookUpAll
)

// Page checks the steps of a page of dead letters, with one lookup for each flow and 256 of its steps. The zero value is empty, and a Page
// without steps allocates nothing. It is for one goroutine.
type Page struct {
	flows map[Run]*flowSteps
	steps int
}

// flowSteps has the steps of one flow.
type flowSteps struct {
	reasons map[string]Reason // by name
	known   bool              // reasons has the result of a lookup
}

// Add adds a step. It must not be called after a lookup.
func (p *Page) Add(s Step) {
	if p.flows == nil {
		p.flows = map[Run]*flowSteps{}
	}
	if p.flows[s.Run] == nil {
		p.flows[s.Run] = &flowSteps{reasons: map[string]Reason{}}
	}
	p.flows[s.Run].reasons[s.Name] = ""
	p.steps++
}

// Size returns the number of flows, and of calls of Add.
func (p *Page) Size() (flows, steps int) { return len(p.flows), p.steps }

// Reason returns why a step that was added is an orphan. known is false unless a lookup of its flow has succeeded.
func (p *Page) Reason(s Step) (_ Reason, known bool) {
	f := p.flows[s.Run]
	if !f.known {
		return "", false
	}
	return f.reasons[s.Name], true
}

// LookUp reads the state of the steps of one flow that was added.
func (p *Page) LookUp(ctx context.Context, from backend.Flows, run Run) error {
	f := p.flows[run]
	f.known = false
	var ofFlow Reason
	for names := range slices.Chunk(slices.Collect(maps.Keys(f.reasons)), namesPerQuery) {
		for _, name := range names {
			f.reasons[name] = ofFlow
		}
		if ofFlow != "" {
			continue
		}
		var err error
		ofFlow, err = f.read(ctx, from, run, names)
		if err != nil {
			return errtext.Errorf("read flow %.255q: %w", run.Flow, err)
		}
	}
	f.known = true
	return nil
}

// read sets the reasons of some steps. If the flow is gone, it returns the reason that holds for all its steps.
func (f *flowSteps) read(ctx context.Context, from backend.Flows, run Run, names []string) (ofFlow Reason, _ error) {
	query := model.StepQuery{Names: names}
	for {
		r, err := from.Flow(ctx, backend.FlowQuery{ID: run.Flow, Steps: &query})
		if err != nil && !errors.Is(err, engine.ErrNotFound) {
			return "", err
		}
		ofFlow = Forgotten
		if err == nil && r.Flow.Run == run.Number {
			ofFlow = ""
		}
		if ofFlow != "" {
			for _, name := range names {
				f.reasons[name] = ofFlow
			}
			return ofFlow, nil
		}
		for _, name := range names {
			if query.From == 0 { // a step that is not listed is done, and was forgotten to save memory
				f.reasons[name] = reasonOf(&r.Flow, &model.StepStatus{State: model.StepDone})
			}
		}
		for _, s := range r.Page.Steps {
			f.reasons[s.Name] = reasonOf(&r.Flow, &s)
		}
		query.From = r.Page.Next
		if query.From == 0 {
			return "", nil
		}
	}
}

// reasonOf goes by the outcome of the flow, which is decided while it is being stopped and while its callbacks run. It may still wait for
// the replay of a callback then.
func reasonOf(f *model.FlowStatus, s *model.StepStatus) Reason {
	if !s.State.Final() && !f.Stopping {
		return ""
	}
	if f.Attention == model.AttentionCompensation && model.StepKeyOf(s.Name) == model.KeyOnFailure {
		return "" // however the flow has ended, only this replay undoes its work
	}
	optional := s.OnDead == model.OwnPolicy(model.FlowContinues)
	failed := s.State == model.StepFailed && s.Outcome != model.StepRunFinished || !s.State.Final()
	if f.Recoverable && failed && !optional {
		return Retryable
	}
	switch max(f.Outcome, f.State) {
	case model.FlowRunning:
	case model.FlowDone:
		return Done
	case model.FlowFailed:
		return Failed
	case model.FlowCancelled:
		return Cancelled
	}
	return GivenUp
}

// LookUpAll calls LookUp for all flows, concurrently, since each is a round trip in a cluster. It returns one of the errors.
func (p *Page) LookUpAll(ctx context.Context, from backend.Flows) error {
	if len(p.flows) == 0 {
		return nil
	}
	runs := slices.Collect(maps.Keys(p.flows))
	errs := make([]error, len(runs))
	var lookups sync.WaitGroup
	for first := range min(maxConcurrent, len(runs)) {
		lookups.Go(func() { // ends with its share of the flows; each lookup ends with ctx
			for i := first; i < len(runs); i += maxConcurrent {
				errs[i] = p.LookUp(ctx, from, runs[i])
			}
		})
	}
	lookups.Wait()
	return cmp.Or(errs...)
}
