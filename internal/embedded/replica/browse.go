package replica

import (
	"cmp"
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/outbound"
)

// Browse appends the messages after req.Cursor to page, and returns the next cursor.
func (r *Replica) Browse(
	ctx context.Context, req *backend.BrowseRequest, page []backend.Browsed,
) ([]backend.Browsed, backend.Cursor, error) {
	account, before := outbound.AccountOf(ctx), len(page)
	account.Release()                             // the caller is done with the previous page
	if moves := r.moves.Load(); !isGuest(moves) { // without a copy of the page
		if page, next, err := r.browse(ctx, req, page); r.moves.Load() == moves {
			r.noteBodies(ctx, page[before:]...)
			return page, next, err
		}
		account.Release()
	}
	if err := r.reserveAtGuest(ctx); err != nil {
		return page, req.Cursor, err
	}
	got, err := askPage.ask(ctx, r, *req)
	if err != nil {
		return page, req.Cursor, err
	}
	r.noteBodies(ctx, got.Messages...)
	return append(page, got.Messages...), got.Next, nil
}

type browsePage struct {
	Messages []backend.Browsed
	Next     backend.Cursor
}

var askPage = newQuestion("browse", func(r *Replica, ctx context.Context, req backend.BrowseRequest) (p browsePage, err error) {
	p.Messages, p.Next, err = r.browse(ctx, &req, nil)
	return p, err
})

// browse reads the bodies outside the lock. A page ends early if the account of ctx has no room for its next message.
func (r *Replica) browse(
	ctx context.Context, req *backend.BrowseRequest, page []backend.Browsed,
) ([]backend.Browsed, backend.Cursor, error) {
	cur, before := req.Cursor, len(page)
	items := make([]model.Item, 0, model.BrowsePage)
	var since uint64
	var offset model.Instant
	if !r.inQueue(cur.QueueID, func(q *machine.Queue) {
		cur.End = cmp.Or(cur.End, q.NextSeq)
		since = req.Since.Last(cur.QueueID, cur.End)
		offset = r.m.Offset
		items, cur.After = q.Browse(cur.After.SkipTo(since), req.States, model.BrowsePage, items)
	}) {
		return page, cur, engine.ErrQueueGone
	}
	var bytes int64
	for i := range items {
		item := &items[i]
		if item.Entry.Seq >= cur.End || item.Position.Number() <= since {
			continue
		}
		if err := r.reserve(ctx, item.Entry.Size); errors.Is(err, outbound.ErrFull) {
			cur.After = items[i-1].Position // the first reservation of a page waits instead
			break
		} else if err != nil {
			return page[:before], req.Cursor, err
		}
		page = append(page, backend.Browsed{Item: *item, QueueID: cur.QueueID, Offset: offset})
		if !r.fill(&page[len(page)-1]) {
			page = page[:len(page)-1]
		} else {
			bytes += int64(item.Entry.Size)
			if bytes >= backend.PageBytes || len(page)-before == req.Limit {
				cur.After = item.Position
				break
			}
		}
	}
	return page, cur, nil
}

// peek asks for the message that was at a position.
type peek struct {
	Queue    model.QueueID
	Position model.Position
	Content  bool
}

var askMessage = newQuestion("peek", func(r *Replica, ctx context.Context, a peek) (backend.Browsed, error) {
	for {
		m, err := r.locate(a.Queue, a.Position)
		if err != nil || !a.Content {
			return m, err
		}
		outbound.AccountOf(ctx).Release() // so that it can wait
		if err := r.reserve(ctx, m.Entry.Size); err != nil {
			return backend.Browsed{}, err
		}
		if r.fill(&m) {
			return m, nil
		}
		if err := cmp.Or(r.env.CheckOpen(), ctx.Err()); err != nil {
			return backend.Browsed{}, err
		}
	}
})

// Peek returns the message that was at p as it is now.
func (r *Replica) Peek(ctx context.Context, id model.QueueID, p model.Position) (backend.Browsed, error) {
	outbound.AccountOf(ctx).Release()
	if err := r.reserveAtGuest(ctx); err != nil {
		return backend.Browsed{}, err
	}
	m, err := askMessage.ask(ctx, r, peek{id, p, true})
	r.noteBodies(ctx, m)
	return m, err
}

// Locate is Peek without the content.
func (r *Replica) Locate(ctx context.Context, id model.QueueID, p model.Position) (backend.Browsed, error) {
	return askMessage.ask(ctx, r, peek{Queue: id, Position: p})
}

func (r *Replica) locate(id model.QueueID, p model.Position) (m backend.Browsed, err error) {
	err = engine.ErrQueueGone
	r.inQueue(id, func(q *machine.Queue) {
		err = engine.ErrNotFound
		if now, _, ok := q.Locate(p); ok {
			m = backend.Browsed{Item: q.ItemAt(now), QueueID: id, Offset: r.m.Offset}
			err = nil
		}
	})
	return m, err
}

// fill reads the content of m, or sets m.Err. It returns false if the read failed because the message has been removed or replaced.
func (r *Replica) fill(m *backend.Browsed) bool {
	var err error
	m.Deaths, err = r.read(nil, m.Entry.Ref, m.Entry.Part, m.Entry.Size, &m.Message)
	if err == nil {
		return true
	}
	m.Err = errtext.Errorf("%w: %w", backend.ErrUnreadable, err)
	m.Message = model.Message{}
	m.Deaths = nil
	now, err := r.locate(m.QueueID, m.Position)
	return err == nil && now.Entry.Ref == m.Entry.Ref
}

var askLastSeq = newQuestion("lastSeq", func(r *Replica, _ context.Context, id model.QueueID) (seq uint64, _ error) {
	r.inQueue(id, func(q *machine.Queue) { seq = q.NextSeq - 1 })
	return seq, nil
})

// LastSeq returns the highest seq that a queue has assigned. r may be nil.
func (r *Replica) LastSeq(ctx context.Context, id model.QueueID) (uint64, error) {
	if r == nil {
		return 0, nil
	}
	return askLastSeq.ask(ctx, r, id)
}
