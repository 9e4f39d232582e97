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

// Browser reads the messages of a queue without consuming them. It finds them under the replica lock, and reads their bodies without it.
type Browser struct {
	core
	bodies *bodyReader
	fsync  *Fsync
	ids    *idIndexes
}

func browserOf(r *Replica) *Browser { return &r.Browser }

var (
	callBrowse = newHostCall("browse", browserOf,
		func(b *Browser, ctx context.Context, req backend.BrowseRequest) (p browsePage, err error) {
			p.Messages, p.Next, err = b.readPage(ctx, &req, nil)
			return p, err
		})
	callPeek    = newHostCall("peek", browserOf, (*Browser).peek)
	callLastSeq = newHostCall("lastSeq", browserOf, func(b *Browser, _ context.Context, id model.QueueID) (seq uint64, _ error) {
		b.state.InQueue(id, func(q *machine.Queue) { seq = q.NextSeq - 1 })
		return seq, nil
	})
)

type browsePage struct {
	Messages []backend.Browsed
	Next     backend.Cursor
}

// Page appends the messages after req.Cursor to page, and returns the next cursor.
func (b *Browser) Page(ctx context.Context, req *backend.BrowseRequest, page []backend.Browsed) ([]backend.Browsed, backend.Cursor, error) {
	account, before := outbound.AccountOf(ctx), len(page)
	account.Release() // the caller is done with the previous page
	// A host appends to page directly, which saves the copy that callBrowse needs.
	if role := b.state.Role(); !role.IsProxy() {
		page, next, err := b.readPage(ctx, req, page)
		if b.state.Role() == role {
			b.bodies.addToAccount(ctx, page[before:]...)
			return page, next, err
		}
		account.Release()
	}
	if err := b.bodies.reserveAtProxy(ctx); err != nil {
		return page, req.Cursor, err
	}
	got, err := callBrowse.do(ctx, b, *req)
	if err != nil {
		return page, req.Cursor, err
	}
	b.bodies.addToAccount(ctx, got.Messages...)
	return append(page, got.Messages...), got.Next, nil
}

// readPage is Page on a host. The page ends early if the outbound.Account of ctx has no room for the next message.
func (b *Browser) readPage(
	ctx context.Context, req *backend.BrowseRequest, page []backend.Browsed,
) ([]backend.Browsed, backend.Cursor, error) {
	cur, before := req.Cursor, len(page)
	wanted, err := b.ids.find(ctx, &cur, req.Wanted, backend.MaxJobScan)
	if err != nil {
		return page, req.Cursor, err
	}
	var items []model.Item
	var since uint64
	var offset model.Instant
	if !b.state.InQueue(cur.QueueID, func(q *machine.Queue) {
		cur.End = cmp.Or(cur.End, q.NextSeq)
		since = req.Since.Last(cur.QueueID, cur.End)
		offset = b.state.MachineLocked().Offset
		items, cur.After = wanted.browse(q, cur.After.SkipTo(since), req.States)
	}) {
		return page, cur, engine.ErrQueueGone
	}
	var bytes int64
	for i := range items {
		item := &items[i]
		if item.Entry.Seq >= cur.End || item.Position.Number() <= since {
			continue
		}
		if err := b.awaitDurable(ctx, cur.QueueID, item); errors.Is(err, engine.ErrStorage) {
			continue // its publish has failed, and the messages that are durable can still be listed
		} else if err != nil {
			return page[:before], req.Cursor, err
		}
		if err := b.bodies.reserve(ctx, item.Entry.Size); errors.Is(err, outbound.ErrFull) {
			cur.After = items[i-1].Position // i > 0, since the first reservation of a page waits and does not fail
			break
		} else if err != nil {
			return page[:before], req.Cursor, err
		}
		page = append(page, backend.Browsed{Item: *item, QueueID: cur.QueueID, Offset: offset})
		if !b.readContent(&page[len(page)-1]) {
			page = page[:len(page)-1]
			continue
		}
		bytes += int64(item.Entry.Size) + int64(len(page[len(page)-1].Journal))
		if bytes >= backend.PageBytes || len(page)-before == req.Limit {
			cur.After = item.Position
			break
		}
	}
	return page, cur, nil
}

// awaitDurable returns when a message of a queue, and its journal, may be shown.
func (b *Browser) awaitDurable(ctx context.Context, queue model.QueueID, m *model.Item) error {
	if err := b.log.AwaitDurable(ctx, m.Entry.Ref); err != nil {
		return err
	}
	return b.fsync.AwaitJournal(ctx, queue, m.Journal)
}

// peekRequest asks for the message that was at a position.
type peekRequest struct {
	Queue    model.QueueID
	Position model.Position
	Content  bool // also read its body and headers
}

// Peek returns the current state and the content of the message that was at p.
func (b *Browser) Peek(ctx context.Context, id model.QueueID, p model.Position) (backend.Browsed, error) {
	outbound.AccountOf(ctx).Release()
	if err := b.bodies.reserveAtProxy(ctx); err != nil {
		return backend.Browsed{}, err
	}
	m, err := callPeek.do(ctx, b, peekRequest{id, p, true})
	b.bodies.addToAccount(ctx, m)
	return m, err
}

// Locate is Peek without the content, and with handles in place of long values.
func (b *Browser) Locate(ctx context.Context, id model.QueueID, p model.Position) (backend.Browsed, error) {
	return callPeek.do(ctx, b, peekRequest{Queue: id, Position: p})
}

func (b *Browser) peek(ctx context.Context, req peekRequest) (backend.Browsed, error) {
	for {
		m, err := b.locate(req.Queue, req.Position)
		if err != nil || !req.Content {
			return m, err
		}
		if err := b.awaitDurable(ctx, req.Queue, &m.Item); err != nil {
			return backend.Browsed{}, err
		}
		outbound.AccountOf(ctx).Release() // only an empty account waits for room
		if err := b.bodies.reserve(ctx, m.Entry.Size); err != nil {
			return backend.Browsed{}, err
		}
		if b.readContent(&m) {
			return m, nil
		}
		if err := cmp.Or(b.env.CheckOpen(), ctx.Err()); err != nil {
			return backend.Browsed{}, err
		}
	}
}

func (b *Browser) locate(id model.QueueID, p model.Position) (m backend.Browsed, err error) {
	err = engine.ErrQueueGone
	b.state.InQueue(id, func(q *machine.Queue) {
		err = engine.ErrNotFound
		if current, _, ok := q.Locate(p); ok {
			m = backend.Browsed{Item: q.ItemAt(current), QueueID: id, Offset: b.state.MachineLocked().Offset}
			err = nil
		}
	})
	return m, err
}

// readContent reads the content of m, or sets m.Err. It returns false if the read failed because the message has been removed or edited.
func (b *Browser) readContent(m *backend.Browsed) bool {
	b.readItem(m)
	var err error
	m.Deaths, err = b.log.ReadMessage(nil, m.Entry.Ref, m.Entry.Part, m.Entry.Size, &m.Message)
	if err == nil {
		return true
	}
	m.Err = errtext.Errorf("%w: %w", backend.ErrUnreadable, err)
	m.Message = model.Message{}
	m.Deaths = nil
	current, err := b.locate(m.QueueID, m.Position)
	return err == nil && current.Entry.Ref == m.Entry.Ref
}

// LastSeq returns the highest sequence number that a queue has assigned.
func (b *Browser) LastSeq(ctx context.Context, id model.QueueID) (uint64, error) {
	return callLastSeq.do(ctx, b, id)
}
