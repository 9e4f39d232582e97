package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/outbound"
)

// Removing one job can cancel a flow of a million steps. So the web UI and the CLI first ask this route what a removal would do to flows,
// and warn the user.

// Limits of one request.
const (
	maxImpacts      = 100 // flows that are examined
	maxFlowPages    = 32  // pages of running flows
	maxStepPages    = 16  // pages of the steps of one flow
	maxStepsToCheck = 1000
)

// flowEffect is what a removal does to a flow. Lower values are more severe.
type flowEffect uint8

const (
	effectCancels flowEffect = iota
	effectFails
	effectBlocks
)

func (e flowEffect) MarshalText() ([]byte, error) {
	return []byte([...]string{"cancels", "fails", "blocks"}[e]), nil
}

type impactJSON struct {
	ID         string     `json:"id"`
	Effect     flowEffect `json:"effect"`
	Unfinished int        `json:"unfinished"`
	Text       string     `json:"text"`
}

type impactsJSON struct {
	Flows     []impactJSON `json:"flows"`
	Unchecked bool         `json:"unchecked,omitempty"` // further flows may be affected
	Next      string       `json:"next,omitempty"`
	Mark      string       `json:"mark,omitempty"`
}

// add records the effect of losing a step of f. Of two effects on one flow, the more severe one is kept.
func (j *impactsJSON) add(f *flow.Status, effect flowEffect) {
	unfinished := f.Counts.Waiting + f.Counts.Active
	var text string
	switch effect {
	case effectCancels:
		text = fmt.Sprintf("This cancels the rest of the flow %q, %d of its %d steps, and the flow ends as failed.",
			f.ID, unfinished, f.Counts.Total)
	case effectFails:
		text = fmt.Sprintf("This makes the flow %q fail. Its other steps still run, but OnSuccess is skipped unless it has started.", f.ID)
	case effectBlocks:
		text = fmt.Sprintf("This deletes a dead letter of the flow %q, which will then wait for its replay until you cancel it.", f.ID)
	}
	impact := impactJSON{ID: f.ID, Effect: effect, Unfinished: unfinished, Text: text}
	at := slices.IndexFunc(j.Flows, func(other impactJSON) bool { return other.ID == f.ID })
	if at < 0 {
		j.Flows = append(j.Flows, impact)
	} else if effect < j.Flows[at].Effect {
		j.Flows[at] = impact
	}
}

// effectOfLosing returns what becomes of f if one of its steps ends without a dead letter.
func effectOfLosing(f *flow.Status, step *flow.StepStatus) flowEffect {
	if f.OnDead == flow.Continue || step.Name == flow.OnSuccess || step.Name == flow.OnEnd {
		return effectFails
	}
	return effectCancels
}

func (s *server) getFlowImpacts(r *request) (any, error) {
	scope, steps := r.choice("scope", "matching", "messages", "queue"), r.query["step"]
	if len(steps) > maxStepsToCheck {
		r.reject(apierror.Invalid("step", "is given %d times, the limit is %d", len(steps), maxStepsToCheck))
	}
	for _, param := range strings.Fields(filterParams + " after") {
		if r.query.Has(param) && (len(steps) > 0 || scope != "matching") {
			r.reject(apierror.Invalid(param, "cannot be combined with step or scope"))
		}
	}
	if len(steps) > 0 && r.query.Has("scope") {
		r.reject(apierror.Invalid("scope", "cannot be combined with step"))
	}
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	j := &impactsJSON{Flows: []impactJSON{}}
	var err error
	switch {
	case len(steps) > 0:
		err = s.addImpactsOfSteps(r, j, steps)
	case scope == "matching":
		err = s.addImpactsOfMatching(r, j)
	default:
		err = s.addImpactsOfAll(r, j, scope == "queue")
	}
	slices.SortStableFunc(j.Flows, func(a, b impactJSON) int {
		return cmp.Or(cmp.Compare(a.Effect, b.Effect), cmp.Compare(b.Unfinished, a.Unfinished))
	})
	return j, err
}

// addImpactsOfSteps adds the impacts of removing the jobs with these IDs. Jobs that are not steps of a flow have none.
func (s *server) addImpactsOfSteps(r *request, j *impactsJSON, jobs []string) error {
	for _, job := range jobs {
		id, name, _ := strings.Cut(job, "/")
		if id == "" || name == "" {
			continue
		}
		f, err := flow.Get(r.ctx, s.b, id)
		var page flow.StepPage
		if err == nil && f.State == flow.Running && !f.Stopping {
			page, err = flow.Steps(r.ctx, s.b, id, flow.StepOptions{Names: []string{name}})
		}
		if err != nil && !errors.Is(err, bourse.ErrNotFound) {
			return err
		}
		for _, step := range page.Steps {
			if step.State == flow.StepActive && step.Queue == backend.DeclaredName(r.name) {
				j.add(&f, effectOfLosing(&f, &step))
			} else if step.State == flow.StepDead && f.OnDead == flow.WaitForReplay {
				j.add(&f, effectBlocks)
			}
		}
	}
	return nil
}

// addImpactsOfMatching adds the impacts of removing the messages that match the filter. It skips the scan if no running flow uses the
// queue.
func (s *server) addImpactsOfMatching(r *request, j *impactsJSON) error {
	related, complete, err := s.flowsOfQueue(r)
	if err != nil {
		return err
	}
	if complete && len(related) == 0 {
		_, err := s.newFilter(r)
		return err
	}
	running := map[string]bool{}
	for i := range related {
		running[related[i].ID] = true
	}
	type role struct {
		flow     string
		dead     bool
		callback bool
	}
	seen := map[role]bool{}
	var jobs []string // one for each role
	var account outbound.Account
	defer account.Release()
	scanned, err := s.scan(outbound.WithAccount(r.ctx, &account), r, func(m *bourse.Browsed, _ error, _ time.Time) bool {
		id, step, ok := flow.Of(m.Message)
		dead := m.State == bourse.StateDying || len(m.Deaths) > 0 && m.Deaths[0].Queue != backend.DeclaredName(r.name)
		is := role{id, dead, step == flow.OnSuccess || step == flow.OnEnd}
		switch {
		case !ok || seen[is] || complete && !running[id]:
		case len(jobs) == maxImpacts:
			j.Unchecked = true
		default:
			seen[is] = true
			jobs = append(jobs, m.ID)
		}
		return true
	})
	if err != nil {
		return err
	}
	j.Next = scanned.Next
	j.Mark = scanned.Mark
	return s.addImpactsOfSteps(r, j, jobs)
}

// addImpactsOfAll adds the impacts of removing all messages of the queue. If the queue is deleted too, the steps that are not enqueued yet
// are also lost.
func (s *server) addImpactsOfAll(r *request, j *impactsJSON, deletes bool) error {
	related, complete, err := s.flowsOfQueue(r)
	if err != nil {
		return err
	}
	j.Unchecked = !complete || len(related) > maxImpacts
	states := []flow.StepState{flow.StepActive}
	if deletes {
		states = append(states, flow.StepWaiting, flow.StepDead)
	}
	queue, sources := backend.DeclaredName(r.name), r.read.DeadLetterQueues()
	for _, f := range related[:min(len(related), maxImpacts)] {
		if mayWaitFor(&f, queue, sources) {
			dead, err := flow.Steps(r.ctx, s.b, f.ID, flow.StepOptions{State: flow.StepDead})
			if err != nil && !errors.Is(err, bourse.ErrNotFound) {
				return err
			}
			if len(dead.Steps) > 0 {
				j.add(&f, effectBlocks)
			}
		}
		if !slices.Contains(f.Queues, queue) {
			continue
		}
		for _, state := range states {
			if state == flow.StepDead && f.OnDead != flow.WaitForReplay {
				continue
			}
			if err := s.addImpactOfState(r.ctx, j, &f, queue, state); err != nil {
				return err
			}
		}
	}
	return nil
}

// addImpactOfState looks for a step of f that has the given state and queue. If there are too many steps to check, it assumes that one
// exists.
func (s *server) addImpactOfState(ctx context.Context, j *impactsJSON, f *flow.Status, queue string, state flow.StepState) error {
	opts := flow.StepOptions{State: state}
	for range maxStepPages {
		page, err := flow.Steps(ctx, s.b, f.ID, opts)
		if err != nil && !errors.Is(err, bourse.ErrNotFound) {
			return err
		}
		for _, step := range page.Steps {
			if step.Queue != queue {
				continue
			}
			effect := effectOfLosing(f, &step)
			j.add(f, effect)
			if effect == effectOfLosing(f, &flow.StepStatus{}) {
				return nil
			}
		}
		if page.Next == "" {
			return nil
		}
		opts.After = page.Next
	}
	j.add(f, effectOfLosing(f, &flow.StepStatus{}))
	return nil
}

// flowsOfQueue returns the running flows that have steps for a queue, or may have dead letters in it.
func (s *server) flowsOfQueue(r *request) (related []flow.Status, complete bool, _ error) {
	ctx, queue := r.ctx, r.name
	opts, sources := flow.ListOptions{State: flow.Running}, r.read.DeadLetterQueues()
	for range maxFlowPages {
		page, err := flow.List(ctx, s.b, opts)
		if err != nil {
			return nil, false, err
		}
		for _, f := range page.Flows {
			if !f.Stopping && (slices.Contains(f.Queues, backend.DeclaredName(queue)) || mayWaitFor(&f, queue, sources)) {
				related = append(related, f)
			}
		}
		if page.Next == "" {
			return related, true, nil
		}
		opts.After = page.Next
	}
	return related, false, nil
}

// mayWaitFor reports whether f may wait for the replay of a dead letter in queue. sources is the result of Broker.DeadLetterQueues.
func mayWaitFor(f *flow.Status, queue string, sources map[string][]string) bool {
	onlyCallbacks := f.Counts.Waiting+f.Counts.Active == 0 // The counts leave out callbacks.
	return f.OnDead == flow.WaitForReplay && (f.Counts.Dead > 0 || onlyCallbacks) &&
		slices.Contains(deadLetterQueuesOf(f.Queues, sources), backend.DeclaredName(queue))
}
