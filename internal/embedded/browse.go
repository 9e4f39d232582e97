package embedded

import (
	"cmp"
	"context"
	"strconv"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/model"
)

func (n *Node) Browse(ctx context.Context, req backend.BrowseRequest, page []backend.Browsed) ([]backend.Browsed, backend.Cursor, error) {
	r, err := n.advance(ctx, req.Queue, &req.Cursor)
	if err != nil || req.Cursor.Done {
		return page, req.Cursor, err
	}
	if err := cmp.Or(ctx.Err(), n.CheckOpen()); err != nil {
		return page, req.Cursor, err
	}
	page, next, err := r.Browser.Page(ctx, &req, page)
	// A further call only to learn of the end would fail if the queue is deleted, or the broker closed, while the caller reads this page.
	if overlay := n.Placement.Overlay(next.QueueID); next.After.State > model.StateDying && (overlay == nil || overlay == r) {
		next.Done = !n.hasNextShard(req.Queue, next.QueueID)
	}
	return page, next, err
}

func (n *Node) hasNextShard(queue string, id model.QueueID) bool {
	whole := n.Routes.Load().Sharded(queue)
	return whole != nil && whole.Has(id+1)
}

// advance returns the replica that has the next page. At the end of a replica it moves c on: to the queue's overlay, to the next shard, or
// to Done. In a cluster only the first page of each shard waits for the replica to catch up.
func (n *Node) advance(ctx context.Context, queue string, c *backend.Cursor) (*replica.Replica, error) {
	var def model.QueueDef
	var r *replica.Replica
	var err error
	if c.End == 0 {
		def, r, err = n.findMessages(ctx, queue, c.QueueID)
		if whole := shardedIn(err); whole != nil {
			def, r, err = n.findMessages(ctx, queue, whole.First)
		}
	} else {
		def, r, err = n.findAgain(queue, c.QueueID)
	}
	if err != nil {
		return nil, err
	}
	c.QueueID = def.ID
	overlay, atEnd := n.Placement.Overlay(def.ID), c.After.State > model.StateDying
	if cmp.Or(c.End, c.After.Number()) > backend.TransientSeq {
		r = overlay
		overlay = nil
	}
	if r != nil && !atEnd {
		return r, nil
	}
	c.After = model.FirstPosition(model.StateReady)
	c.End = 0
	if overlay != nil {
		return overlay, nil
	}
	if !n.hasNextShard(queue, def.ID) {
		c.Done = true
		return nil, nil
	}
	c.QueueID++
	_, r, err = n.shard(queue, c.QueueID)
	if err != nil {
		return nil, err
	}
	return r, r.Log.AwaitCurrent(ctx)
}

func (n *Node) Peek(ctx context.Context, l backend.Locator) (backend.Browsed, error) {
	id, r, err := n.findMessage(ctx, l)
	if err != nil {
		return backend.Browsed{}, err
	}
	return r.Browser.Peek(ctx, id, l.Position)
}

func (n *Node) Mark(ctx context.Context, queue string) (backend.Mark, error) {
	all, err := n.findAllMessages(ctx, queue)
	if err != nil {
		return backend.Mark{}, err
	}
	id := all[0].def.ID
	seqs := make([]uint64, len(all))
	for i, q := range all {
		seqs[i], err = q.replica.Browser.LastSeq(ctx, q.def.ID)
		if err != nil {
			return backend.Mark{}, err
		}
	}
	if !all[0].def.IsSharded() {
		var transient uint64
		if overlay := n.Placement.Overlay(id); overlay != nil {
			transient, err = overlay.Browser.LastSeq(ctx, id)
		}
		return backend.Mark{Seq: seqs[0], TransientSeq: transient}, err
	}
	text := strconv.AppendUint(nil, uint64(id), 10)
	for _, seq := range seqs {
		text = strconv.AppendUint(append(text, '.'), seq, 10)
	}
	return backend.Mark{Shards: string(text)}, nil
}
