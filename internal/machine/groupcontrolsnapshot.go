package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// hasGroupControls reports whether the snapshot needs controlsLayout.
func (m *Machine) hasGroupControls() bool { return slices.ContainsFunc(m.Order, (*Queue).hasControls) }

func (q *Queue) hasControls() bool { return q.groups.HasControls() }

func (q *Queue) viewControls() func(*sectionWriter) {
	write := q.groups.ViewControls()
	return func(w *sectionWriter) { write(w.buf, w.room) }
}

func (*Machine) decodeControls(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
	q.groups.DecodeControls(r)
}
