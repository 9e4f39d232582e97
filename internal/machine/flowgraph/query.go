package flowgraph

import (
	"math"
	"strconv"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// Limits of one page of steps or flows: its entries, its bytes, and how many candidates it scans.
const (
	PageSize      = 256
	flowPageBytes = 256 << 10
	flowScan      = 8192

	queuesPerCandidate = 8 // a flow with many queues counts as several candidates
)

func (f *flow) over(now model.Instant) bool { return f.phase == flowEnded && f.timer().at <= now }

func (f *flow) status() model.FlowStatus {
	s := model.FlowStatus{
		Number: f.number, ID: f.id, FlowSettings: f.FlowSettings, Open: f.phase == flowOpen, Stopping: f.stopping, Began: f.began,
		Counts: make([]int, model.StepStates), Queues: f.queues, Run: f.run, Forgotten: int(f.forgotten), LostResults: f.lostResults,
	}
	for state, n := range f.counts {
		s.Counts[state] = int(n)
	}
	if f.phase == flowEnded {
		s.Ended = f.at
	}
	s.State = f.state()
	s.Outcome = f.outcome()
	s.Deadline = f.deadline
	s.Resumed = int(f.resumes)
	s.Recoverable = f.recoverable && f.closed == notClosed
	s.Syncing = f.unconfirmed > 0
	switch {
	case f.reason != nil:
		s.Reason = *f.reason
	case f.cancelled:
		s.Reason.Cause = model.CauseCancelled
	case f.failed:
		s.Reason.Cause = model.CauseUnknown
	}
	return s
}

func (f *flow) state() model.FlowState {
	if f.phase != flowEnded {
		return model.FlowRunning
	}
	return f.outcome()
}

func (f *flow) outcome() model.FlowState {
	switch {
	case !f.halted():
		return model.FlowRunning
	case f.cancelled:
		return model.FlowCancelled
	case f.failed:
		return model.FlowFailed
	}
	return model.FlowDone
}

// Flow returns the flow with an id. g may be nil.
func (g *Graph) Flow(id string, now model.Instant) (model.FlowStatus, bool) {
	if g == nil {
		return model.FlowStatus{}, false
	}
	f, ok := g.find(model.KeyOf([]byte(id)))
	if !ok || f.over(now) {
		return model.FlowStatus{}, false
	}
	s := f.status()
	s.Attention = g.summary.attention(f.number)
	return s, true
}

// Flows returns a page of the flows with numbers below before, newest first. next is the value of before for the next page, or 0 at the
// end. A before of 0 means all. g may be nil.
func (g *Graph) Flows(before uint64, filter model.FlowFilter, now model.Instant) (page []model.FlowStatus, next uint64) {
	seen := 0
	if g == nil {
		return nil, 0
	}
	btree.DescendLessOrEqual(g.flows, flow{number: before - 1}, func(f flow) bool {
		seen++
		if seen > flowScan || len(page) == PageSize {
			next = f.number + 1
			return false
		}
		if f.over(now) || filter.States != 0 && filter.States&(1<<f.state()) == 0 || filter.Name != "" && f.Name != filter.Name {
			return true
		}
		attention := g.summary.attention(f.number)
		if attention == model.AttentionNone && g.summary.hasUnservedStep(&f, filter.Unserved) {
			attention = model.AttentionNoConsumer
		}
		if attention != model.AttentionNone || !filter.Attention {
			s := f.status()
			s.Attention = attention
			page = append(page, s)
		}
		seen += len(f.queues) / queuesPerCandidate
		return true
	})
	return page, next
}

// Steps returns a page of the steps of the flow with a number. Numbered steps come first and in order.
func (g *Graph) Steps(number uint64, query *model.StepQuery) (page model.StepPage) {
	seen, bytes := 0, 0
	f, _ := btree.Get(g.flows, flow{number: number})
	var parent model.StepKey
	if query.Parent != "" {
		parent = model.StepKeyOf(query.Parent)
	}
	add := func(s step, at uint64) bool {
		seen++
		if seen > flowScan || len(page.Steps) == PageSize || bytes > flowPageBytes {
			page.Next = at
			return false
		}
		if (query.States == 0 || query.States&(1<<s.state) != 0) && (parent == 0 || s.parent() == parent) {
			status := g.stepStatus(&f, &s)
			page.Steps = append(page.Steps, status)
			bytes = bytes + model.ValueBytes(status.Text) + model.MaxStepNameBytes*len(status.After)
		}
		return true
	}
	if len(query.Names) == 0 {
		btree.AscendGreaterOrEqual(g.steps, step{stepID: stepID{number, model.StepKey(query.From)}}, func(s step) bool {
			return s.flow == number && add(s, uint64(s.key))
		})
	}
	for i := int(min(query.From, math.MaxInt32)); i < len(query.Names); i++ {
		if s, ok := btree.Get(g.steps, step{stepID: stepID{number, model.StepKeyOf(query.Names[i])}}); ok && !add(s, uint64(i)) {
			break
		}
	}
	return page
}

func (g *Graph) stepStatus(f *flow, s *step) model.StepStatus {
	status := model.StepStatus{Name: s.name(), Queue: s.queue, State: s.state, Adds: s.adds}
	status.OnDead = s.marks.policy()
	status.Outcome = s.marks.outcome()
	if t, ok := btree.Get(g.texts, stepText{stepID: s.stepID}); ok {
		status.Text = t.text
		status.Dropped = t.text == ""
	}
	switch {
	case s.state == model.StepDone:
	case status.Outcome == model.StepRunFinished: // the text is its result, which counts once the flow is resumed
		status.Text = "its handler has succeeded after the flow had given it up"
		status.Dropped = false
	case !f.recoverable && s.state > model.StepReleased && s.state != model.StepSkipped:
		status.Outcome = model.StepRunUnknown
	}
	if s.details == nil {
		return status
	}
	nameOf := func(key model.StepKey) string {
		if other, ok := btree.Get(g.steps, step{stepID: stepID{s.flow, key}}); ok {
			return other.name()
		}
		return ""
	}
	status.Kind = s.details.kind
	status.Order = int(s.details.order) + 1
	if s.details.parent != 0 {
		status.Parent = nameOf(s.details.parent)
	}
	for _, key := range s.details.after {
		if name := nameOf(key); name != "" {
			status.After = append(status.After, name)
		} else {
			status.Partial = true
		}
	}
	return status
}

func (s *step) name() string {
	if s.details != nil {
		return s.details.name
	}
	return strconv.FormatUint(uint64(s.key), 10)
}

// LargestFlow returns the id of the running flow that pins the most memory, among the flowScan oldest flows.
func (g *Graph) LargestFlow() (id string) {
	seen, most := 0, int64(0)
	for f := range btree.All(g.flows) {
		needed, _, _ := f.share()
		needed += f.awaitedBytes()
		if needed > most {
			most = needed
			id = f.id
		}
		seen++
		if seen == flowScan {
			break
		}
	}
	return id
}
