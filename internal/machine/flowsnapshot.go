package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// hasCheckedFlows reports whether the snapshot needs checkedLayout.
func (m *Machine) hasCheckedFlows() bool {
	q := m.Queues[model.ParkingID]
	return q != nil && q.graph().Checked()
}

// The flows of a queue are in one of two sections, since earlier releases must refuse the extended format.

func (q *Queue) hasFlows() bool { return q.flows != nil && !q.flows.Extended() }

func (q *Queue) hasExtendedFlows() bool { return q.flows.Extended() }

// hasMeasuredSteps reports whether a step that is not in its queue has an overhead, which needs taggedLayout.
func (q *Queue) hasMeasuredSteps() (found bool) {
	q.flows.EachMessage(q.Def.ID, func(m *flowgraph.StepMessage) { found = found || m.Overhead != 0 })
	return found
}

// stepRefs yields the refs of the messages of the steps that are not in their queues yet, or are kept for a retry.
func (q *Queue) stepRefs(yield func(engine.Ref)) {
	q.flows.EachMessage(q.Def.ID, func(m *flowgraph.StepMessage) {
		if m.Ref != 0 {
			yield(m.Ref)
		}
	})
}

func (q *Queue) viewFlows() func(*sectionWriter) {
	write := q.flows.View()
	return func(w *sectionWriter) { write(w.buf, w.room, w.moved) }
}

func (m *Machine) decodeFlows(q *Queue, r *wire.Reader, keep func(engine.Ref)) {
	s := m.queue(q.Def.ID).flowState()
	q.listFlows()
	s.Decode(r, q.Def.ID, q.NextSeq, false, keep)
}

func (m *Machine) decodeExtendedFlows(q *Queue, r *wire.Reader, keep func(engine.Ref)) {
	if q.flows != nil {
		r.Fail()
		return
	}
	s := m.queue(q.Def.ID).flowState()
	q.listFlows()
	s.Decode(r, q.Def.ID, q.NextSeq, true, keep)
	for id, tag := range s.Handlers {
		if !m.Holds(q.Def.ID, id, tag) {
			r.Fail()
		}
	}
}
