package admin

import (
	"context"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobs/orphan"
	"github.com/boursemq/bourse/internal/outbound"
)

// An orphan is the dead letter of a step that its flow no longer waits for. Responses mark orphans, and the web UI and the CLI count them
// before a replay, and warn the user.

const (
	// orphanTimeout bounds the lookups of one request. A queue must stay readable while the Raft group of the flows has no leader.
	orphanTimeout = 5 * time.Second
	// unknownOrphan is the mark of a dead letter whose flow could not be read.
	unknownOrphan orphan.Reason = "unknown"

	// Limits of one request that counts orphans.
	maxOrphanFlows = 256
	maxOrphanSteps = 16_384
	maxNamedFlows  = 10
)

// orphanMarks collects the dead letters of steps in a response, and then looks their flows up together.
type orphanMarks struct {
	page  orphan.Page
	marks []orphanMark
}

type orphanMark struct {
	step   orphan.Step
	reason *orphan.Reason
}

// add makes set store in reason whether m is an orphan, if it is the dead letter of a step.
func (o *orphanMarks) add(m *bourse.Browsed, reason *orphan.Reason) {
	if len(m.Deaths) == 0 && m.State != bourse.StateDying {
		return
	}
	if step, ok := orphan.StepOf(m.ID, m.Headers); ok {
		o.page.Add(step)
		o.marks = append(o.marks, orphanMark{step, reason})
	}
}

// set looks the flows up, and stores the reasons.
func (o *orphanMarks) set(s *server, r *request) {
	if len(o.marks) == 0 {
		return
	}
	_, _ = s.waitAtMost(r, orphanTimeout, func(ctx context.Context) error { // An error leaves its flow unknown.
		return o.page.LookUpAll(ctx, backend.PartsOf(s.b).Backend)
	})
	for _, mark := range o.marks {
		reason, known := o.page.Reason(mark.step)
		if !known {
			reason = unknownOrphan
		}
		*mark.reason = reason
	}
}

// hasRoom reports whether a request that counts orphans may add more steps.
func (o *orphanMarks) hasRoom() bool {
	flows, steps := o.page.Size()
	return flows < maxOrphanFlows && steps < maxOrphanSteps
}

// count looks the flows up, and counts the orphans.
func (o *orphanMarks) count(s *server, r *request) *orphansJSON {
	o.set(s, r)
	j := &orphansJSON{Flows: []*orphanFlowJSON{}}
	for _, mark := range o.marks {
		j.add(mark.step.Flow, *mark.reason)
	}
	return j
}

type orphansJSON struct {
	Orphans int               `json:"orphans"`
	Unknown int               `json:"unknown"`
	Flows   []*orphanFlowJSON `json:"flows"`
	Next    string            `json:"next,omitempty"`
	Mark    string            `json:"mark,omitempty"`
}

type orphanFlowJSON struct {
	ID     string        `json:"id"`
	Reason orphan.Reason `json:"reason"`
}

func (j *orphansJSON) add(flow string, reason orphan.Reason) {
	switch reason { //nolint:exhaustive // the others are orphans
	case "":
		return
	case unknownOrphan:
		j.Unknown++
		return
	}
	j.Orphans++
	for _, named := range j.Flows {
		if named.ID == flow {
			return
		}
	}
	if len(j.Flows) < maxNamedFlows {
		j.Flows = append(j.Flows, &orphanFlowJSON{flow, reason})
	}
}

// countOrphans counts the orphans that a replay with the same filter would move.
func (s *server) countOrphans(r *request) (any, error) {
	j := &orphansJSON{Flows: []*orphanFlowJSON{}}
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	if s.neverHadFlows(r) {
		_, err := s.newFilter(r)
		return j, err
	}
	var found orphanMarks
	var account outbound.Account
	defer account.Release()
	scanned, err := s.scan(outbound.WithAccount(r.ctx, &account), r, func(m *bourse.Browsed, _ error, _ time.Time) bool {
		if m.State == bourse.StateReady || m.State == bourse.StateDelayed {
			found.add(m, new(orphan.Reason))
		}
		return found.hasRoom()
	})
	if err != nil {
		return nil, err
	}
	account.Release()
	j = found.count(s, r)
	j.Next = scanned.Next
	j.Mark = scanned.Mark
	return j, nil
}

// neverHadFlows reports whether it is certain that no flow was ever started.
func (s *server) neverHadFlows(r *request) bool {
	var page backend.FlowsPage
	answered, err := s.waitAtMost(r, orphanTimeout, func(ctx context.Context) (err error) {
		page, err = backend.PartsOf(s.b).Backend.ListFlows(ctx, backend.FlowsQuery{Before: 1}) // no flow is before the first
		return err
	})
	return answered && err == nil && page.NeverAny
}
