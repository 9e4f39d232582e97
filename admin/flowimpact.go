package admin

import (
	"cmp"
	"context"
	"errors"
	"maps"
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
	maxFlowPages    = 32  // pages of running flows, and of failed ones
	maxStepPages    = 16  // pages of the steps of one flow
	maxStepsToCheck = 1000
	maxStepsOfRole  = 256 // matching jobs, dead letters or callbacks of one flow
)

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
func (j *impactsJSON) add(f *flow.Status, step *flow.StepStatus, effect flowEffect) {
	if effect == effectNone {
		return
	}
	impact := impactJSON{ID: f.ID, Effect: effect, Unfinished: f.Counts.Waiting + f.Counts.Active, Text: effect.describe(f, step)}
	at := j.indexOf(f.ID)
	if at < 0 {
		j.Flows = append(j.Flows, impact)
	} else if effect < j.Flows[at].Effect {
		j.Flows[at] = impact
	}
}

func (j *impactsJSON) indexOf(id string) int {
	return slices.IndexFunc(j.Flows, func(impact impactJSON) bool { return impact.ID == id })
}

// sort puts the worst impact first.
func (j *impactsJSON) sort() {
	slices.SortStableFunc(j.Flows, func(a, b impactJSON) int {
		return cmp.Or(cmp.Compare(a.Effect, b.Effect), cmp.Compare(b.Unfinished, a.Unfinished))
	})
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
		err = s.addImpactsOfSteps(r.ctx, j, r.name, steps)
	case scope == "matching":
		err = s.addImpactsOfMatching(r, j)
	default:
		err = s.addImpactsOfAll(r, j, scope == "queue")
	}
	j.sort()
	return j, err
}

// addImpactsOfSteps adds the impacts of removing the jobs with these IDs. Jobs that are not steps of a flow have none.
func (s *server) addImpactsOfSteps(ctx context.Context, j *impactsJSON, queue string, jobs []string) error {
	names := map[string][]string{}
	for _, job := range jobs {
		if id, name, _ := strings.Cut(job, "/"); id != "" && name != "" {
			names[id] = append(names[id], name)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(names)) {
		if err := s.addImpactsOfNamed(ctx, j, queue, id, names[id]); err != nil && !errors.Is(err, bourse.ErrNotFound) {
			return err
		}
	}
	return nil
}

func (s *server) addImpactsOfNamed(ctx context.Context, j *impactsJSON, queue, id string, names []string) error {
	f, err := flow.Get(ctx, s.b, id)
	if err != nil || !mayBeAffected(&f) {
		return err
	}
	for opts := (flow.StepOptions{Names: names}); ; {
		page, err := flow.Steps(ctx, s.b, id, opts)
		for _, step := range page.Steps {
			if step.State == flow.StepActive && step.Queue == backend.DeclaredName(queue) {
				j.add(&f, &step, effectOfLosing(&f, &step))
			} else if step.State == flow.StepDead {
				j.add(&f, &step, effectOfLosingLetter(&f, &step))
			}
		}
		if err != nil || page.Next == "" {
			return err
		}
		opts.After = page.Next
	}
}

// addImpactsOfMatching adds the impacts of removing the messages that match the filter. It skips the scan if it can affect no flow.
func (s *server) addImpactsOfMatching(r *request, j *impactsJSON) error {
	related, complete, err := s.flowsOfQueue(r)
	if err != nil {
		return err
	}
	if complete && len(related) == 0 {
		_, err := s.newFilter(r)
		return err
	}
	affectable := map[string]bool{}
	for i := range related {
		affectable[related[i].ID] = true
	}
	var sample stepSample
	var account outbound.Account
	defer account.Release()
	scanned, err := s.scan(outbound.WithAccount(r.ctx, &account), r, func(m *bourse.Browsed, _ error, _ time.Time) bool {
		if id, _, _ := flow.Of(m.Message); !complete || affectable[id] {
			sample.add(m, backend.DeclaredName(r.name))
		}
		return true
	})
	if err != nil {
		return err
	}
	j.Next = scanned.Next
	j.Mark = scanned.Mark
	return s.addImpactsOfSample(r.ctx, j, &sample)
}

// stepSample has some of the steps among the messages to be removed: a few for each role, since steps can have their own policies.
type stepSample struct {
	seen    map[stepRole]int
	jobs    map[string][]string // their IDs, by queue
	dropped bool                // there were too many roles
}

type stepRole struct {
	flow     string
	dead     bool
	callback bool
}

// add ignores a message that is no step.
func (sample *stepSample) add(m *bourse.Browsed, queue string) {
	id, step, ok := flow.Of(m.Message)
	if !ok {
		return
	}
	if sample.seen == nil {
		sample.seen = map[stepRole]int{}
		sample.jobs = map[string][]string{}
	}
	dead := m.State == bourse.StateDying || len(m.Deaths) > 0 && m.Deaths[0].Queue != queue
	role := stepRole{id, dead, step == flow.OnSuccess || step == flow.OnFailure || step == flow.OnEnd}
	if sample.seen[role] == 0 && len(sample.seen) == maxImpacts {
		sample.dropped = true
		return
	}
	sample.seen[role]++
	if sample.seen[role] <= maxStepsOfRole {
		sample.jobs[queue] = append(sample.jobs[queue], m.ID)
	}
}

func (s *server) addImpactsOfSample(ctx context.Context, j *impactsJSON, sample *stepSample) error {
	for _, queue := range slices.Sorted(maps.Keys(sample.jobs)) {
		if err := s.addImpactsOfSteps(ctx, j, queue, sample.jobs[queue]); err != nil {
			return err
		}
	}
	j.Unchecked = sample.dropped
	for role, n := range sample.seen {
		j.Unchecked = j.Unchecked || n > maxStepsOfRole && j.indexOf(role.flow) < 0
	}
	return nil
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
		states = append(states, flow.StepWaiting, flow.StepDead, flow.StepCancelled)
	}
	queue, sources := backend.DeclaredName(r.name), r.read.DeadLetterQueues()
	holdsLettersOf := map[string]bool{}
	for _, f := range related[:min(len(related), maxImpacts)] {
		for _, source := range f.Queues {
			if _, known := holdsLettersOf[source]; !known {
				holdsLettersOf[source] = slices.Contains(deadLetterQueuesOf([]string{source}, sources), queue)
			}
		}
		if mayHaveLettersIn(&f, queue, sources) {
			inQueue := func(step *flow.StepStatus) bool { return holdsLettersOf[step.Queue] }
			if err := s.addImpactOfState(r.ctx, j, &f, flow.StepDead, inQueue, effectOfLosingLetter); err != nil {
				return err
			}
		}
		if !slices.Contains(f.Queues, queue) {
			continue
		}
		for _, state := range states {
			inQueue := func(step *flow.StepStatus) bool { return step.Queue == queue }
			if err := s.addImpactOfState(r.ctx, j, &f, state, inQueue, effectOfLosing); err != nil {
				return err
			}
		}
		if deletes && f.OnFailure {
			if err := s.noteLostCompensation(r.ctx, j, f.ID, queue); err != nil {
				return err
			}
		}
	}
	return nil
}

// noteLostCompensation corrects the warning for a flow whose OnFailure would be deleted with the queue.
func (s *server) noteLostCompensation(ctx context.Context, j *impactsJSON, id, queue string) error {
	at := j.indexOf(id)
	if at < 0 {
		return nil
	}
	text, promised := strings.CutSuffix(j.Flows[at].Text, thenOnFailureRuns)
	if !promised {
		return nil
	}
	page, err := flow.Steps(ctx, s.b, id, flow.StepOptions{Names: []string{flow.OnFailure}})
	if err != nil && !errors.Is(err, bourse.ErrNotFound) {
		return err
	}
	if len(page.Steps) > 0 && page.Steps[0].Queue == queue {
		j.Flows[at].Text = text + onFailureIsLost
	}
	return nil
}

// addImpactOfState adds the effects of losing the steps of f that have a state and are in the queue. If there are too many steps to check,
// it assumes that one with the flow's policy is among them.
func (s *server) addImpactOfState(
	ctx context.Context, j *impactsJSON, f *flow.Status, state flow.StepState,
	inQueue func(*flow.StepStatus) bool, effectOf func(*flow.Status, *flow.StepStatus) flowEffect,
) error {
	opts, ordinary := flow.StepOptions{State: state}, &flow.StepStatus{State: state}
	for range maxStepPages {
		page, err := flow.Steps(ctx, s.b, f.ID, opts)
		if err != nil && !errors.Is(err, bourse.ErrNotFound) {
			return err
		}
		found := false
		for _, step := range page.Steps {
			if inQueue(&step) {
				effect := effectOf(f, &step)
				j.add(f, &step, effect)
				found = found || effect <= effectOf(f, ordinary)
			}
		}
		if found || page.Next == "" {
			return nil
		}
		opts.After = page.Next
	}
	j.add(f, ordinary, effectOf(f, ordinary))
	return nil
}

// flowsOfQueue returns the running and the failed flows that can lose steps or dead letters in the queue of r.
func (s *server) flowsOfQueue(r *request) (related []flow.Status, complete bool, _ error) {
	queue, sources := backend.DeclaredName(r.name), r.read.DeadLetterQueues()
	complete = true
	for _, state := range []flow.State{flow.Running, flow.Failed} {
		opts := flow.ListOptions{State: state}
		for range maxFlowPages {
			page, err := flow.List(r.ctx, s.b, opts)
			if err != nil {
				return nil, false, err
			}
			for _, f := range page.Flows {
				if mayBeAffected(&f) && (slices.Contains(f.Queues, queue) || mayHaveLettersIn(&f, queue, sources)) {
					related = append(related, f)
				}
			}
			opts.After = page.Next
			if opts.After == "" {
				break
			}
		}
		complete = complete && opts.After == ""
	}
	return related, complete, nil
}

// mayHaveLettersIn reports whether f may have a dead letter in queue. sources is the result of Broker.DeadLetterQueuesContext.
func mayHaveLettersIn(f *flow.Status, queue string, sources map[string][]string) bool {
	onlyCallbacks := f.Counts.Waiting+f.Counts.Active == 0 // The counts leave out callbacks.
	return (f.Counts.Dead > 0 || onlyCallbacks) && slices.Contains(deadLetterQueuesOf(f.Queues, sources), queue)
}
