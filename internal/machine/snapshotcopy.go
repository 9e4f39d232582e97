package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A backup copies the machines of a running node, and writes their state for another log. Neither step may hold a long backlog in memory a
// second time.

// ReadCopy is ReadMachine for what v has written. The result shares the packed blocks of v, and its trees of delayed messages,
// optional attributes and last errors.
func (v *View) ReadCopy(r wire.Reader) (*Machine, error) {
	return readMachine(r, func(engine.Ref) {}, v)
}

// queueAt returns the section of the queue with an index. If v is nil, the section is empty.
func (v *View) queueAt(queue int) *queueView {
	if v == nil {
		return &queueView{}
	}
	return &v.queues[queue]
}

// relocation translates a ref to the place of the same command in another log. nil leaves refs unchanged.
type relocation func(engine.Ref) engine.Ref

func (to relocation) of(ref engine.Ref) engine.Ref {
	if to == nil {
		return ref
	}
	return to(ref)
}

// RelocatedView is View for another log, in which the command at a ref of a queue is at to(queue, ref). m must have no unacked messages. to
// is called whenever the view is written.
func (m *Machine) RelocatedView(to func(model.QueueID, engine.Ref) engine.Ref) *View {
	v := m.View()
	for i, q := range m.Order {
		id := q.Def.ID
		v.queues[i].moved = func(ref engine.Ref) engine.Ref { return to(id, ref) }
	}
	return v
}
