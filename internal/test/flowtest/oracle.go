package flowtest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

// A step that runs again after a crash is a redelivery, which is allowed. A second release would be a new message: its Deliveries would
// begin at 1 again, and it would count in QueueStats.Enqueued and Acked. EnqueuedAt cannot distinguish the two, since it varies between the
// nodes of a cluster.
//
// Each attempt of a step has a different result. So the results show which attempt was acked, and by the order of the journal that attempt
// must have ended before any attempt of a dependent step began. The dependent step must also have read exactly that result.

// Report is the result of checking a run.
type Report struct {
	Wrong []string // empty if all is well

	Graphs, Done, Failed, Cancelled int
	Resubmitted                     int // calls of Start, and batches, that were repeated after a crash or an error
	Steps, Added                    int // steps that were stored, including callbacks; and those of them that a step has added
	Redelivered, Replayed           int // attempts
	Remedied, Compensated           int // graphs with a victim; graphs that have run OnFailure
}

// String returns the figures.
func (r Report) String() string {
	return fmt.Sprintf("%d graphs (%d done, %d failed, %d cancelled; %d submissions repeated), %d steps (%d added by steps), "+
		"%d redeliveries and retries, %d replays, %d other remedies, %d compensations", r.Graphs, r.Done, r.Failed, r.Cancelled,
		r.Resubmitted, r.Steps, r.Added, r.Redelivered, r.Replayed, r.Remedied, r.Compensated)
}

const maxFailures = 30

// span is the range that a counter must be in.
type span struct{ least, most int }

func (s *span) add(least, most int) {
	s.least = s.least + least
	s.most = s.most + most
}

type queueBounds struct{ enqueued, acked, dead span }

// journalEntry is an event with its position in the journal.
type journalEntry struct {
	event
	at int
}

type oracle struct {
	Report
	bounds map[string]*queueBounds
}

func (o *oracle) fail(format string, args ...any) {
	if len(o.Wrong) < maxFailures {
		o.Wrong = append(o.Wrong, fmt.Sprintf(format, args...))
	}
}

// Check verifies a run whose application is still running. It waits until the queues are empty, and for nothing else: call it when the run
// is Finished, or when it hangs.
func (r *Run) Check(ctx context.Context, b *bourse.Broker) Report {
	o := &oracle{bounds: map[string]*queueBounds{}}
	for _, q := range Queues {
		o.bounds[q.Name] = &queueBounds{}
	}
	counters, err := awaitEmpty(ctx, b)
	if err != nil {
		o.fail("%v", err)
		return o.Report
	}
	flows, steps := map[int][]event{}, map[int]map[string][]journalEntry{}
	for _, e := range r.events(flowsFile) {
		flows[e.Graph] = append(flows[e.Graph], e)
		if e.Kind == wrong {
			o.fail("%s%d: %s", idPrefix, e.Graph, e.Text)
		}
	}
	for at, e := range r.events(stepsFile) {
		if steps[e.Graph] == nil {
			steps[e.Graph] = map[string][]journalEntry{}
		}
		steps[e.Graph][e.Step] = append(steps[e.Graph][e.Step], journalEntry{e, at})
	}
	for number := range r.Graphs {
		j := &flowChecker{oracle: o, graph: r.graph(number), events: steps[number]}
		if !repeat(ctx, func() bool { err = j.read(ctx, b); return err == nil || impossible(err) }) || err != nil {
			o.fail("%s: %v", j.id, errors.Join(err, ctx.Err()))
			continue
		}
		j.checkFlow(flows[number])
	}
	o.checkCounters(counters)
	return o.Report
}

type counters struct{ held, enqueued, acked, dead, cancelled int }

// awaitEmpty returns the counters once all queues are empty. It needs two equal readings, since a dead letter may move from one queue to
// another during a reading.
func awaitEmpty(ctx context.Context, b *bourse.Broker) (last map[string]counters, err error) {
	names := []string{bourse.ParkingQueue}
	for _, q := range Queues {
		names = append(names, q.Name)
	}
	empty := repeat(ctx, func() bool {
		before, held := last, 0
		last = map[string]counters{}
		for _, name := range names {
			// Unlike QueueStats, Browse waits until this node is up to date. An error counts as a message, so that the reading is repeated.
			b.Browse(ctx, name, bourse.BrowseOptions{})(func(*bourse.Browsed, error) bool {
				held++
				return false
			})
			s, err := b.QueueStatsContext(ctx, name)
			if err != nil && !errors.Is(err, bourse.ErrNotFound) {
				return false
			}
			last[name] = counters{s.Ready + s.Unacked + s.Delayed + s.Dying, int(s.Enqueued), int(s.Acked), int(s.Dead), int(s.Cancelled)}
			held += last[name].held
		}
		return held == 0 && maps.Equal(before, last)
	})
	if !empty {
		return nil, fmt.Errorf("the queues are not empty: %+v", last)
	}
	return last, nil
}

func (o *oracle) checkCounters(all map[string]counters) {
	dead := 0
	for _, q := range Queues {
		c, want := all[q.Name], o.bounds[q.Name]
		within := func(what string, n int, s span) {
			if n < s.least || n > s.most {
				o.fail("queue %s: %s is %d, want %d to %d", q.Name, what, n, s.least, s.most)
			}
		}
		within("Enqueued", c.enqueued, want.enqueued)
		within("Acked", c.acked, want.acked)
		within("Dead", c.dead, want.dead)
		dead += c.dead
		if c.enqueued != c.acked+c.dead+c.cancelled {
			o.fail("queue %s: its counters do not add up: %+v", q.Name, c)
		}
	}
	o.Replayed = all[bourse.ParkingQueue].enqueued
	if o.Replayed != dead {
		o.fail("%d steps have died, and %d were parked", dead, o.Replayed)
	}
}

// flowChecker checks one flow for the oracle.
type flowChecker struct {
	*oracle
	*graph
	events  map[string][]journalEntry // by step
	status  flow.Status
	states  map[string]flow.StepState // of the steps that are stored
	results map[string]string
	effects map[string]flow.Effect
}

func (j *flowChecker) fail(format string, args ...any) {
	j.oracle.fail("%s (%s): %s", j.id, j.policy, fmt.Sprintf(format, args...))
}

func (j *flowChecker) read(ctx context.Context, b *bourse.Broker) (err error) {
	j.states = map[string]flow.StepState{}
	j.results = map[string]string{}
	j.effects = map[string]flow.Effect{}
	j.status, err = flow.Get(ctx, b, j.id)
	if err != nil {
		return err
	}
	for opts := (flow.StepOptions{}); ; {
		page, err := flow.Steps(ctx, b, j.id, opts)
		for _, s := range page.Steps {
			var result string
			_ = s.Decode(&result) // checkStep notices if one is missing
			j.states[s.Name] = s.State
			j.results[s.Name] = result
			j.effects[s.Name] = s.Effect
		}
		opts.After = page.Next
		if err != nil || page.Next == "" {
			return err
		}
	}
}

// diesForGood reports whether s ends when it is first dead-lettered, and so makes its flow fail.
func (g *graph) diesForGood(s *step) bool {
	return s.deaths > 0 && s != g.victim && g.policy != flow.WaitForReplay
}

// outcome returns the expected final state of the flow, which follows from the graph alone.
func (g *graph) outcome() (state flow.State, succeeds bool) {
	switch {
	case slices.ContainsFunc(g.steps, func(s *step) bool { return s.cancels }), g.remedy == awaitTimeout:
		return flow.Cancelled, false
	case slices.ContainsFunc(g.steps, g.diesForGood), g.remedy == loseLetter:
		return flow.Failed, false
	case slices.ContainsFunc(g.callbacks, g.diesForGood):
		return flow.Failed, true
	}
	return flow.Done, true
}

func (j *flowChecker) checkFlow(events []event) {
	want, succeeds := j.outcome()
	j.Graphs++
	*map[flow.State]*int{flow.Done: &j.Done, flow.Failed: &j.Failed, flow.Cancelled: &j.Cancelled}[want]++
	if j.status.State != want || j.status.Open || j.status.Stopping {
		j.fail("the status is %+v, want %s", j.status, want)
	}
	if cause, known := j.cause(); known && j.status.Reason.Cause != cause {
		j.fail("the reason is %q, want %q", j.status.Reason, cause)
	}
	j.Remedied += oneIf(j.victim != nil)
	j.Compensated += oneIf(j.compensates())
	j.checkCompensation()
	whole, tries := false, 0
	for _, e := range events {
		whole = whole || e.Kind == submitted
		if e.Kind == submitting {
			tries++
		} else if e.Kind == ended && e.Text != string(want) {
			j.fail("Wait has returned %q, want %s", e.Text, want)
		}
	}
	j.Resubmitted += max(0, tries-1)
	var counts flow.Counts
	of := map[flow.StepState]*int{
		flow.StepDone: &counts.Done, flow.StepDead: &counts.Dead, flow.StepCancelled: &counts.Cancelled, flow.StepSkipped: &counts.Skipped,
	}
	stored := 0
	for _, s := range j.all() {
		state, ok := j.states[s.name]
		if !ok {
			ran := slices.ContainsFunc(j.events[s.name], func(e journalEntry) bool { return !e.Maybe })
			if !j.stops || s.isCallback() || s.parent == nil && whole || ran {
				j.fail("%s is missing", s.name)
			}
			continue
		}
		stored++
		if s.parent != nil {
			j.Added++
		}
		if n := of[state]; n != nil && !s.isCallback() {
			*n++
			counts.Total++
		}
		if allowed := j.allowedStates(s, succeeds); !slices.Contains(allowed, state) {
			j.fail("%s is %s, want one of %s", s.name, state, allowed)
		}
		j.checkStep(s, state)
	}
	j.Steps += stored
	if counts != j.status.Counts || stored != len(j.states) {
		j.fail("the counts are %+v with %d steps listed, want %+v with %d", j.status.Counts, len(j.states), counts, stored)
	}
}

func (j *flowChecker) allowedStates(s *step, succeeds bool) []flow.StepState {
	allowed := []flow.StepState{flow.StepDone}
	switch {
	case s.name == flow.OnSuccess && !succeeds, s.name == flow.OnFailure && succeeds, j.skips(s):
		return []flow.StepState{flow.StepSkipped}
	case s == j.victim && j.remedy == awaitTimeout:
		return []flow.StepState{flow.StepDead, flow.StepCancelled}
	case s == j.victim && j.remedy != retryFailed:
		return []flow.StepState{flow.StepDead}
	case j.diesForGood(s) && j.compensates(): // its replay may succeed before OnFailure
		allowed = append(allowed, flow.StepDead)
	case j.diesForGood(s):
		allowed[0] = flow.StepDead
	case j.stops && s.deaths > 0:
		allowed = append(allowed, flow.StepDead)
	}
	if j.stops && !s.isCallback() {
		allowed = append(allowed, flow.StepCancelled)
	}
	return allowed
}

// end returns the position in the journal after which s may have ended in its flow, or false if no attempt matches its state.
func (j *flowChecker) end(s *step) (at int, ok bool) {
	for _, e := range j.events[s.name] {
		state := j.states[s.name]
		died := state == flow.StepDead || j.skips(s)
		if state == flow.StepDone && e.Kind == acking && e.Attempt == j.results[s.name] || died && e.Kind == rejecting {
			return e.at, true
		}
	}
	return 0, false
}

// wasRevived reports whether the flow has continued without s, and a replay of s has then succeeded before OnFailure.
func (j *flowChecker) wasRevived(s *step) bool {
	return j.diesForGood(s) && j.policyOf(s) == flow.Continue && j.states[s.name] == flow.StepDone
}

// death returns the position in the journal after which s may have died, or false if no attempt has rejected it.
func (j *flowChecker) death(s *step) (at int, ok bool) {
	for _, e := range j.events[s.name] {
		if e.Kind == rejecting {
			return e.at, true
		}
	}
	return 0, false
}

func (j *flowChecker) checkStep(s *step, state flow.StepState) {
	if _, ok := j.end(s); !ok && (state == flow.StepDone || state == flow.StepDead) {
		j.fail("%s is %s with the result %q, but no attempt ended so", s.name, state, j.results[s.name])
	}
	if state != flow.StepDone && j.results[s.name] != "" {
		j.fail("%s is %s, and has a result", s.name, state)
	}
	deliveries, lives, releases := map[[2]int]int{}, map[int]bool{}, 1+oneIf(j.mayRestart(s))
	for _, e := range j.events[s.name] {
		if e.Maybe {
			continue
		}
		j.checkDependencies(s, e)
		if e.Kind != began {
			continue
		}
		if lives[e.Deaths] {
			j.Redelivered++
		}
		delivery := [2]int{e.Deaths, e.Delivery}
		deliveries[delivery]++
		if deliveries[delivery] > releases {
			j.fail("%s was released twice: two of its deliveries have the number %d, after %d deaths", s.name, e.Delivery, e.Deaths)
		}
		lives[e.Deaths] = true
	}
	bounds := j.bounds[s.queue]
	switch {
	case s == j.victim && j.remedy != retryFailed && j.remedy != doWithout:
		if lives[1] {
			j.fail("%s has run again after its death", s.name)
		}
		least := oneIf(j.remedy != awaitTimeout)
		bounds.enqueued.add(least, 1)
		bounds.dead.add(least, 1)
	case j.mayRestart(s): // a late ack is not counted by the queue, and OnEnd is acked at each end
		bounds.enqueued.add(1, releases)
		bounds.acked.add(0, 1+oneIf(s.isCallback()))
	case state == flow.StepSkipped:
		if len(lives) > 0 {
			j.fail("%s has run, although it was skipped", s.name)
		}
	case !j.stops || state == flow.StepDone && (s.isCallback() || !j.compensates()):
		bounds.enqueued.add(s.deaths+1, s.deaths+1)
		bounds.acked.add(1, 1)
		bounds.dead.add(s.deaths, s.deaths)
	default: // it may have been cancelled before any of its deaths; after a replay it may have been acked as a plain job
		bounds.enqueued.add(len(lives), s.deaths+1)
		bounds.acked.add(0, min(s.deaths+oneIf(state == flow.StepDone), 1))
		bounds.dead.add(max(0, len(lives)-1), s.deaths)
	}
}

// checkDoneStay checks a run of OnEnd that may be from before the flow was resumed. A done step that ran again would have another result.
func (j *flowChecker) checkDoneStay(e journalEntry) {
	for name, result := range e.Saw {
		if result != j.results[name] {
			j.fail("%s was done with the result %q, and now has %q", name, result, j.results[name])
		}
	}
}

func oneIf(set bool) int {
	if set {
		return 1
	}
	return 0
}

// checkDependencies checks an event of s against the steps that s waits for.
func (j *flowChecker) checkDependencies(s *step, e journalEntry) {
	awaited, want := j.awaited(s), map[string]string{}
	if j.mayRestart(s) && s.isCallback() && e.Attempt != j.results[s.name] {
		j.checkDoneStay(e)
		return
	}
	if s.parent != nil {
		awaited = append(awaited, s.parent)
	}
	for _, before := range awaited {
		want[before.name] = j.results[before.name]
		at, ok := j.end(before)
		if !s.isCallback() && j.wasRevived(before) { // its death has released s, which may have been faster than the replay
			at, ok = j.death(before)
			if e.Saw[before.name] == "" {
				want[before.name] = ""
			}
		}
		if e.Kind != began {
			continue
		}
		passes := !before.cancels && (j.states[before.name] == flow.StepDone || j.policyOf(before) == flow.Continue || j.skips(before))
		if s.isCallback() && j.stops { // it need not wait for handlers that have lost their deliveries
			ok = true
			passes = true
		}
		if !ok || at > e.at || !passes {
			j.fail("%s began before %s had ended, or although that is %q", s.name, before.name, j.states[before.name])
		}
	}
	if onFailure := j.byName[flow.OnFailure]; e.Kind == began && s.name == flow.OnEnd && j.compensates() {
		if at, ok := j.end(onFailure); !ok || at > e.at {
			j.fail("OnEnd began before OnFailure had ended")
		}
	}
	if e.Kind == began {
		return
	}
	for name, result := range want {
		if e.Saw[name] != result {
			j.fail("%s has read the result %q of %s, but %q was acked", s.name, e.Saw[name], name, result)
		}
	}
	for name := range e.Saw {
		if _, ok := want[name]; !ok && !(j.stops && s.isCallback()) { // a step of a flow that stops may have added nothing
			j.fail("%s has read a result of %s, which it does not wait for", s.name, name)
		}
	}
}
