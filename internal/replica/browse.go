package replica

import (
	"cmp"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
)

// Browse appends the messages after req.Cursor to page, and returns the next cursor. It reads the bodies outside the lock.
func (r *Replica) Browse(req *backend.BrowseRequest, page []backend.Browsed) ([]backend.Browsed, backend.Cursor, error) {
	cur, before := req.Cursor, len(page)
	items := make([]machine.Item, 0, machine.BrowsePage)
	var since uint64
	var offset machine.Instant
	if !r.inQueue(cur.QueueID, func(q *machine.Queue) {
		cur.End = cmp.Or(cur.End, q.NextSeq)
		since, offset = req.Since.Last(cur.QueueID, cur.End), r.m.Offset
		items, cur.After = q.Look(cur.After.SkipTo(since), req.States, machine.BrowsePage, items)
	}) {
		return page, cur, engine.ErrQueueGone
	}
	var bytes int64
	for i := range items {
		item := &items[i]
		if item.Entry.Seq >= cur.End || item.Position.Number() <= since {
			continue
		}
		page = append(page, backend.Browsed{Item: *item, QueueID: cur.QueueID, Offset: offset})
		if !r.Fill(&page[len(page)-1]) {
			page = page[:len(page)-1]
		} else if bytes += int64(item.Entry.Size); bytes >= backend.PageBytes || len(page)-before == req.Limit {
			cur.After = item.Position
			break
		}
	}
	return page, cur, nil
}

// Locate returns the message that was at p as it is now, without its content.
func (r *Replica) Locate(id machine.QueueID, p machine.Position) (m backend.Browsed, err error) {
	err = engine.ErrQueueGone
	r.inQueue(id, func(q *machine.Queue) {
		err = engine.ErrNotFound
		if now, _, ok := q.Locate(p); ok {
			m, err = backend.Browsed{Item: q.ItemAt(now), QueueID: id, Offset: r.m.Offset}, nil
		}
	})
	return m, err
}

// Fill reads the content of m, or sets m.Err. It returns false if the read failed because the message has been removed or replaced.
func (r *Replica) Fill(m *backend.Browsed) bool {
	var err error
	if m.Deaths, err = r.read(nil, m.Entry.Ref, m.Entry.Part, m.Entry.Size, &m.Message); err == nil {
		return true
	}
	m.Message, m.Deaths, m.Err = machine.Message{}, nil, errtext.Errorf("%w: %w", backend.ErrUnreadable, err)
	now, err := r.Locate(m.QueueID, m.Position)
	return err == nil && now.Entry.Ref == m.Entry.Ref
}

// LastSeq returns the highest seq that a queue has assigned. r may be nil.
func (r *Replica) LastSeq(id machine.QueueID) (seq uint64) {
	r.inQueue(id, func(q *machine.Queue) { seq = q.NextSeq - 1 })
	return seq
}
