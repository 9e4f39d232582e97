package replica

import (
	"cmp"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
)

// Browse appends the messages behind r.Cursor to page, and returns the cursor behind them. It reads the bodies outside the lock.
func (s *Replica) Browse(r *backend.BrowseRequest, page []backend.Browsed) ([]backend.Browsed, backend.Cursor, error) {
	c, limit := r.Cursor, min(cmp.Or(r.Limit, machine.BrowsePage), machine.BrowsePage)
	items := make([]machine.Item, 0, limit)
	var since uint64
	var offset machine.Instant
	if !s.inQueue(c.QueueID, func(q *machine.Queue) {
		c.End = cmp.Or(c.End, q.NextSeq)
		since, offset = r.Since.Last(c.QueueID, c.End), s.m.Offset
		items, c.After = q.Look(c.After.SkipTo(since), r.States, limit, items)
	}) {
		return page, c, engine.ErrQueueGone
	}
	var bytes int64
	for i := range items {
		item := &items[i]
		if item.Entry.Seq >= c.End || item.Position.Number() <= since {
			continue
		}
		page = append(page, backend.Browsed{Item: *item, QueueID: c.QueueID, Offset: offset})
		if !s.Fill(&page[len(page)-1]) {
			page = page[:len(page)-1]
		} else if bytes += int64(item.Entry.Size); bytes >= backend.PageBytes {
			c.After = item.Position
			break
		}
	}
	return page, c, nil
}

// See returns the message that was at p as it is now, without its content.
func (s *Replica) See(id machine.QueueID, p machine.Position) (m backend.Browsed, err error) {
	err = engine.ErrQueueGone
	s.inQueue(id, func(q *machine.Queue) {
		err = engine.ErrNotFound
		if now, _, ok := q.Locate(p); ok {
			m, err = backend.Browsed{Item: q.ItemAt(now), QueueID: id, Offset: s.m.Offset}, nil
		}
	})
	return m, err
}

// Fill reads the content of m, or sets m.Err. It returns false if the read failed because the message has been removed or replaced.
func (s *Replica) Fill(m *backend.Browsed) bool {
	var err error
	if m.Deaths, err = s.read(nil, m.Entry.Ref, m.Entry.Part, m.Entry.Size, &m.Message); err == nil {
		return true
	}
	m.Message, m.Deaths, m.Err = machine.Message{}, nil, errtext.Errorf("%w: %w", backend.ErrUnreadable, err)
	now, err := s.See(m.QueueID, m.Position)
	return err == nil && now.Entry.Ref == m.Entry.Ref
}

// LastSeq returns the highest seq that a queue has given. s may be nil.
func (s *Replica) LastSeq(id machine.QueueID) (seq uint64) {
	s.inQueue(id, func(q *machine.Queue) { seq = q.NextSeq - 1 })
	return seq
}
