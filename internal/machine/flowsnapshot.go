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

func (q *Queue) hasFlows() bool { return q.flows != nil }

// stepRefs yields the refs of the messages of the steps that are not in their queues yet.
func (q *Queue) stepRefs(yield func(engine.Ref)) {
	q.flows.EachMessage(func(m *flowgraph.StepMessage) {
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
	s.Decode(r, q.Def.ID, q.NextSeq, keep)
}
