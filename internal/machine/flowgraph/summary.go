package flowgraph

import (
	"maps"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
)

// summary has the indexes from which metrics and the problem list are read without a scan. It is derived from the flows and their steps, no
// command depends on it, and no snapshot shares it.
type summary struct {
	running  *btree.Tree[uint64]                            // the numbers of the flows that have not ended
	inNeed   [model.AttentionNoConsumer]*btree.Tree[uint64] // likewise by their attention; the first stays empty
	released *btree.Tree[releasedSteps]
	inQueue  map[model.QueueID]int // the sums of released; for lookup only
}

// releasedSteps counts the released and replayed steps that one flow has in one queue. The count is never 0.
type releasedSteps struct {
	queue model.QueueID
	flow  uint64
	steps int
}

var (
	newFlowNumbers   = btree.Maker(func(a, b uint64) bool { return b < a }, nil)
	newReleasedSteps = btree.Maker(func(a, b releasedSteps) bool { return b.queue < a.queue || b.queue == a.queue && b.flow < a.flow }, nil)
)

func newSummary() summary {
	m := summary{running: newFlowNumbers(), released: newReleasedSteps(), inQueue: map[model.QueueID]int{}}
	for i := range m.inNeed {
		m.inNeed[i] = newFlowNumbers()
	}
	return m
}

func (m *summary) bytes() int64 {
	n := btree.Bytes(m.running) + btree.Bytes(m.released)
	for _, flows := range m.inNeed {
		n += btree.Bytes(flows)
	}
	return n
}

func isReleased(state model.StepState) bool {
	return state == model.StepReleased || state == model.StepReplayed
}

// moveStep is called before s gets another state.
func (m *summary) moveStep(s *step, to model.StepState) {
	switch was, is := isReleased(s.state), isReleased(to); {
	case is && !was:
		m.countStep(s, 1)
	case was && !is:
		m.countStep(s, -1)
	}
}

func (m *summary) countStep(s *step, sign int) {
	count := releasedSteps{queue: s.queue, flow: s.flow}
	had, _ := btree.Get(m.released, count)
	count.steps = had.steps + sign
	if count.steps == 0 {
		btree.Delete(m.released, count)
	} else {
		btree.ReplaceOrInsert(m.released, count)
	}
	m.inQueue[s.queue] += sign
	if m.inQueue[s.queue] == 0 {
		delete(m.inQueue, s.queue)
	}
}

// countSteps counts the steps of a snapshot.
func (m *summary) countSteps(steps *btree.Tree[step]) {
	for s := range btree.All(steps) {
		if isReleased(s.state) {
			m.countStep(&s, 1)
		}
	}
}

// replaceFlow is called after a flow has changed. The zero value stands for no flow.
func (m *summary) replaceFlow(before, after *flow, attention model.FlowAttention) {
	number := max(before.number, after.number)
	switch ran, runs := before.runs(), after.runs(); {
	case runs && !ran:
		btree.ReplaceOrInsert(m.running, number)
	case ran && !runs:
		btree.Delete(m.running, number)
	}
	if had := m.attention(number); had != attention {
		btree.Delete(m.inNeed[had], number)
		if attention != model.AttentionNone {
			btree.ReplaceOrInsert(m.inNeed[attention], number)
		}
	}
}

func (m *summary) attention(number uint64) model.FlowAttention {
	for reason, flows := range m.inNeed {
		if btree.Len(flows) > 0 && btree.Has(flows, number) {
			return model.FlowAttention(reason)
		}
	}
	return model.AttentionNone
}

// hasUnservedStep reports whether f has a released step in one of the queues, which are in ascending order.
func (m *summary) hasUnservedStep(f *flow, unserved []model.QueueID) bool {
	return f.runs() && len(unserved) > 0 && slices.ContainsFunc(f.queues, func(id model.QueueID) bool {
		_, found := slices.BinarySearch(unserved, id)
		return found && btree.Has(m.released, releasedSteps{queue: id, flow: f.number})
	})
}

func (f *flow) runs() bool { return f.number != 0 && f.phase != flowEnded }

// attentionOf derives from f and its callbacks why it needs an operator.
func (g *Graph) attentionOf(f *flow) model.FlowAttention {
	waits := f.counts[model.StepDead] > 0 && !f.stopping
	if f.phase == flowCallbacks || f.phase == flowEnded && f.OnFailure {
		for s := range g.callbacks(f) {
			unsuccessful := s.state == model.StepDead || s.state == model.StepFailed || s.state == model.StepCancelled
			if s.key == model.KeyOnFailure && unsuccessful && s.marks.outcome() != model.StepRunFinished {
				return model.AttentionCompensation
			}
			waits = waits || s.state == model.StepDead
		}
	}
	switch {
	case waits:
		return model.AttentionReplay
	case f.phase == flowEnded && f.keepsJobs():
		return model.AttentionRetry
	}
	return model.AttentionNone
}

// Summary describes all flows. Its cost depends on the number of queues with steps. It returns nil if g is nil.
func (g *Graph) Summary(now model.Instant) *model.FlowSummary {
	if g == nil {
		return nil
	}
	oldestOf := func(flows *btree.Tree[uint64]) flow {
		number, _ := btree.Min(flows)
		f, _ := btree.Get(g.flows, flow{number: number})
		return f
	}
	m := &g.summary
	all := &model.FlowSummary{Running: btree.Len(m.running)}
	if all.Running > 0 {
		all.Oldest = time.Duration(max(now-oldestOf(m.running).began, 0))
	}
	for reason, flows := range m.inNeed {
		if n := btree.Len(flows); n > 0 {
			some := model.FlowsInNeed{Reason: model.FlowAttention(reason), Flows: n, Oldest: oldestOf(flows).id}
			all.Attention = append(all.Attention, some)
		}
	}
	for _, o := range g.home.outboxes {
		if steps := m.inQueue[o.to]; steps > 0 {
			btree.AscendGreaterOrEqual(m.released, releasedSteps{queue: o.to}, func(first releasedSteps) bool {
				f, _ := btree.Get(g.flows, flow{number: first.flow})
				all.Released = append(all.Released, model.ReleasedSteps{Queue: o.to, Steps: steps, Oldest: f.id})
				return false
			})
		}
	}
	return all
}

// checkSummary tests invariant 7.
func (g *Graph) checkSummary() {
	want, have := newSummary(), &g.summary
	want.countSteps(g.steps)
	for f := range btree.All(g.flows) {
		want.replaceFlow(&flow{}, &f, g.attentionOf(&f))
	}
	same := func(a, b *btree.Tree[uint64]) bool {
		return slices.Equal(slices.Collect(btree.All(a)), slices.Collect(btree.All(b)))
	}
	invariant.Check(same(want.running, have.running) && slices.EqualFunc(want.inNeed[:], have.inNeed[:], same), "graph 7: the flows")
	invariant.Check(slices.Equal(slices.Collect(btree.All(want.released)), slices.Collect(btree.All(have.released))) &&
		maps.Equal(want.inQueue, have.inQueue), "graph 7: the released steps")
}
