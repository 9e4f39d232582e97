package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A backup copies the machines of a running node, and writes their state for another log. Neither step may hold a long backlog in memory a
// second time.

// ReadCopy is ReadMachine for what v has written. The result shares the packed blocks of v.
func (v *View) ReadCopy(r wire.Reader) (*Machine, error) {
	return readMachine(r, func(engine.Ref) {}, v)
}

// linesOf returns the ready messages of the queue with an index. v may be nil.
func (v *View) linesOf(queue int) []fifoView {
	if v == nil {
		return nil
	}
	return v.queues[queue].ready.levels
}

// blockSharing replaces the blocks of a line that is being decoded by the equal blocks of its source.
type blockSharing struct {
	blocks []*packedBlock // of the source, that are not decoded completely
	from   int            // where the first of them begins in the packed row; -1: nowhere
}

func sharingWith(source []fifoView, level uint8) blockSharing {
	if i := slices.IndexFunc(source, func(l fifoView) bool { return l.level == level }); i >= 0 {
		return blockSharing{blocks: source[i].packed}
	}
	return blockSharing{}
}

// push is Queue.pushReady.
func (s *blockSharing) push(q *Queue, e *Entry) {
	if len(s.blocks) == 0 {
		q.pushReady(e)
		return
	}
	r, p := &q.ready, s.blocks[0]
	if e.Seq == p.first.Seq {
		s.from = r.packAll(e.Level)
	}
	q.pushReady(e)
	if e.Seq != p.last.Seq {
		return
	}
	s.blocks = s.blocks[1:]
	if s.from < 0 {
		return
	}
	end, c, n, weight := r.packAll(e.Level), r.levels[e.Level].packed, 0, p.memory()
	for _, own := range c.blocks[s.from:end] {
		weight = weight - own.memory()
		n = n + own.n
	}
	// The count differs if the source had requeued messages between those of the block.
	if n == p.n && c.blocks[s.from].first == p.first && c.blocks[end-1].last == p.last {
		c.blocks = slices.Replace(c.blocks, s.from, end, p)
		r.levelBytes = r.levelBytes + weight
	}
}

// packAll packs the open blocks of a level, and returns the length of its packed row, or -1 if it has no packed section.
func (r *Set) packAll(level uint8) int {
	r.Grow(level)
	l := &r.levels[level]
	for l.head < len(l.blocks) {
		r.packOld(l)
	}
	if l.packed == nil {
		return -1
	}
	return len(l.packed.blocks)
}

// relocation returns where another log has a command. nil leaves refs as they are.
type relocation func(engine.Ref) engine.Ref

func (to relocation) of(ref engine.Ref) engine.Ref {
	if to == nil {
		return ref
	}
	return to(ref)
}

// RelocatedView is View for another log, which has the command at a ref of a queue at to(queue, ref). m has no unacked messages. to is
// called whenever the view is written.
func (m *Machine) RelocatedView(to func(model.QueueID, engine.Ref) engine.Ref) *View {
	v := m.View()
	for i, q := range m.Order {
		id := q.Def.ID
		v.queues[i].moved = func(ref engine.Ref) engine.Ref { return to(id, ref) }
	}
	return v
}
