package node

import (
	"cmp"
	"context"
	"strconv"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// Browse implements backend.Querier.
func (b *Node) Browse(ctx context.Context, r backend.BrowseRequest, page []backend.Browsed) ([]backend.Browsed, backend.Cursor, error) {
	s, err := b.advance(ctx, r.Queue, &r.Cursor)
	if err != nil || r.Cursor.Done {
		return page, r.Cursor, err
	}
	if err := cmp.Or(ctx.Err(), b.CheckOpen()); err != nil {
		return page, r.Cursor, err
	}
	return s.Browse(&r, page)
}

// advance returns the replica that has the next page. At the end of a replica it moves c on: to the queue's overlay, to the next shard, or
// to Done. In a cluster only the first page of each shard waits for the replica to catch up.
func (b *Node) advance(ctx context.Context, queue string, c *backend.Cursor) (*replica.Replica, error) {
	var def machine.QueueDef
	var s *replica.Replica
	var err error
	if c.End == 0 {
		def, s, err = b.findMessages(ctx, queue, c.QueueID)
		if whole := wholeIn(err); whole != nil {
			def, s, err = b.findMessages(ctx, queue, whole.First)
		}
	} else {
		def, s, err = b.findAgain(queue, c.QueueID)
	}
	if err != nil {
		return nil, err
	}
	c.QueueID = def.ID
	overlay, atEnd := b.Placement.Overlay(def.ID), c.After.State > machine.StateDying
	if cmp.Or(c.End, c.After.Number()) > backend.TransientSeq {
		s, overlay = overlay, nil
	}
	if s != nil && !atEnd {
		return s, nil
	}
	c.After, c.End = machine.FirstPosition(machine.StateReady), 0
	if overlay != nil {
		return overlay, nil
	}
	if whole := b.Routes.Load().Whole(queue); whole == nil || !whole.Has(def.ID+1) {
		c.Done = true
		return nil, nil
	}
	c.QueueID++
	if _, s, err = b.partition(queue, c.QueueID); err != nil {
		return nil, err
	}
	return s, s.Current(ctx)
}

// Peek implements backend.Querier.
func (b *Node) Peek(ctx context.Context, l backend.Locator) (backend.Browsed, error) {
	id, s, err := b.findMessage(ctx, l)
	if err != nil {
		return backend.Browsed{}, err
	}
	for {
		m, err := s.See(id, l.Position)
		if err != nil || s.Fill(&m) {
			return m, err
		}
		if err := cmp.Or(b.CheckOpen(), ctx.Err()); err != nil {
			return backend.Browsed{}, err
		}
	}
}

// Mark implements backend.Querier.
func (b *Node) Mark(ctx context.Context, queue string) (backend.Mark, error) {
	all, err := b.findAllMessages(ctx, queue)
	if err != nil {
		return backend.Mark{}, err
	}
	id := all[0].def.ID
	if !all[0].def.IsWhole() {
		return backend.Mark{Seq: all[0].shard.LastSeq(id), TransientSeq: b.Placement.Overlay(id).LastSeq(id)}, nil
	}
	text := strconv.AppendUint(nil, uint64(id), 10)
	for _, q := range all {
		text = strconv.AppendUint(append(text, '.'), q.shard.LastSeq(q.def.ID), 10)
	}
	return backend.Mark{Shards: string(text)}, nil
}
