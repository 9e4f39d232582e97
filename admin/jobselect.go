package admin

import (
	"context"
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobs/jobsearch"
	"github.com/boursemq/bourse/internal/jobs/orphan"
)

// An action on all jobs that a search matches has two steps. The search counts the jobs, and returns selections of them. The client lets
// the user confirm the count, and posts each selection to the route of the action in its queue.

// jobActions are named like their routes.
var jobActions = []string{"promote", "replay", "cancel", "abort"}

// isQueued reports whether m waits in its queue, so that no consumer has it.
func isQueued(m *bourse.Browsed) bool {
	return m.State == bourse.StateReady || m.State == bourse.StateDelayed
}

// isDueLater reports whether a job waits for a time or a signal.
func isDueLater(j *backend.Job) bool {
	return j.State == backend.JobScheduled || j.State == backend.JobRetrying
}

// appliesTo reports whether an action would change a job that has not finished. m is the job as a message.
func appliesTo(action string, j *backend.Job, m *bourse.Browsed) bool {
	switch action {
	case "promote":
		return isDueLater(j) && !awaitsSignal(m)
	case "replay":
		return j.DiedIn != "" && isQueued(m)
	}
	return true
}

// statesForAction saves reading the jobs to which an action cannot apply.
var statesForAction = map[string][]backend.JobState{
	"promote": {backend.JobScheduled, backend.JobRetrying},
	"replay":  {backend.JobDead},
}

type selectedJSON struct {
	Jobs      int             `json:"jobs"`
	States    map[string]int  `json:"states"`
	Suspended int             `json:"suspended,omitempty"` // those of Jobs that are suspended
	Awaiting  int             `json:"awaiting,omitempty"`  // the matches that a promote leaves, because they await a signal
	Parts     []*selectedPart `json:"parts"`
	Orphans   *orphansJSON    `json:"orphans,omitempty"`
	Impact    *impactsJSON    `json:"impact,omitempty"`
}

// selectedPart is one request of the action.
type selectedPart struct {
	Queue     string   `json:"queue"`
	Jobs      int      `json:"jobs"`
	State     []string `json:"state,omitempty"`
	Selection string   `json:"selection"`

	selected *selection
}

// jobSelector collects the jobs for an action.
type jobSelector struct {
	selectedJSON
	action  string
	queue   string          // of the latest job; a search reads one queue after the other
	seen    *selection      // the jobs of that queue so far
	parts   []*selectedPart // those of Parts that are for that queue
	orphans orphanMarks
	steps   stepSample
}

func (s *server) selectJobs(r *request, search *jobSearch, action, after string) (*selectedJSON, jobsearch.Page, error) {
	if len(search.Filter.States) == 0 {
		search.Filter.States = statesForAction[action]
	}
	search.LiveOnly = true
	all := jobSelector{selectedJSON: selectedJSON{States: map[string]int{}, Parts: []*selectedPart{}}, action: action}
	page, err := search.Visit(r.ctx, after, all.add)
	if err != nil {
		return nil, page, err
	}
	for _, part := range all.Parts {
		part.Selection = part.selected.encode(part.Queue)
	}
	if len(all.orphans.marks) > 0 {
		all.Orphans = all.orphans.count(s, r)
	}
	if len(all.steps.seen) > 0 && viewOf(r.Request).Reads == nil { // Such a view hides flows.
		all.Impact = s.impactsIfReadable(r, &all.steps)
	}
	return &all.selectedJSON, page, nil
}

// impactsIfReadable does not fail, since an operator may have to remove jobs while their flows cannot be read.
func (s *server) impactsIfReadable(r *request, steps *stepSample) *impactsJSON {
	j := &impactsJSON{Flows: []impactJSON{}}
	answered, err := s.waitAtMost(r, orphanTimeout, func(ctx context.Context) error { return s.addImpactsOfSample(ctx, j, steps) })
	j.Unchecked = j.Unchecked || !answered || err != nil
	j.sort()
	return j
}

func (all *jobSelector) add(j *backend.Job) (room bool) {
	_, m := viewsOf(j)
	if j.Queue != all.queue {
		all.queue = j.Queue
		all.seen = newSelection()
		all.parts = nil
	}
	if !appliesTo(all.action, j, m) {
		if all.action == "promote" && isDueLater(j) {
			all.Awaiting++
		}
		return true
	}
	if !all.seen.insert(m) { // A search repeats a job that changes its state.
		return true
	}
	part := all.partFor(m)
	part.selected.add(m)
	part.Jobs++
	all.Jobs++
	all.States[j.State]++
	if isSuspended(m) {
		all.Suspended++
	}
	switch all.action {
	case "replay":
		all.orphans.add(m, new(orphan.Reason))
	case "cancel", "abort":
		all.steps.add(m, j.Queue)
	}
	return all.orphans.hasRoom()
}

func (all *jobSelector) partFor(m *bourse.Browsed) *selectedPart {
	var state []string
	// A job that starts before the user has confirmed is not cancelled, since its handler would run on regardless.
	if all.action == "cancel" && isQueued(m) {
		state = []string{"ready", "delayed"}
	}
	for _, part := range all.parts {
		if slices.Equal(part.State, state) {
			return part
		}
	}
	part := &selectedPart{Queue: all.queue, State: state, selected: newSelection()}
	all.parts = append(all.parts, part)
	all.Parts = append(all.Parts, part)
	return part
}
