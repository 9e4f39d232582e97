package node

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// queue returns the queue of that name. The error is ErrLocked if it is exclusive to another broker, and a wholeError if it has Shards.
func (b *Node) queue(name string) (machine.QueueDef, error) {
	t := b.Routes.Load()
	def, ok := t.Queue(name)
	switch {
	case !ok && t.Whole(name) != nil:
		return def, wholeError{t.Whole(name)}
	case !ok:
		return def, engine.ErrNotFound
	case def.Exclusive && t.LockedFor(b.Mode.Session(), def) != nil:
		return def, engine.ErrLocked
	}
	return def, nil
}

// find returns a queue by name, and its shard. If id is not 0 the queue must be the one with that id, and not a later
// one of the same name. For the name of a whole id says which partition; without one the error is a wholeError.
func (b *Node) find(ctx context.Context, queue string, id machine.QueueID) (machine.QueueDef, *replica.Replica, error) {
	err := b.CheckOpen()
	if err == nil && b.Mode.Waits() {
		err = b.Mode.Enter(b.Guard.Shield(ctx))
	}
	if err != nil {
		return machine.QueueDef{}, nil, err
	}
	def, shard, err := b.known(queue, id)
	if err != nil && b.Placement.Lags() {
		if err := b.Placement.Current(ctx); err != nil {
			return machine.QueueDef{}, nil, err
		}
		def, shard, err = b.known(queue, id)
	}
	switch {
	case id != 0 && def.ID != id:
		return machine.QueueDef{}, nil, engine.ErrQueueGone
	case err != nil:
		return machine.QueueDef{}, nil, err
	}
	return def, shard, nil
}

// findCurrent is find for calls that would not notice that another node has replaced the queue. It costs a round trip in a cluster.
func (b *Node) findCurrent(ctx context.Context, queue string, id machine.QueueID) (machine.QueueDef, *replica.Replica, error) {
	err := b.CheckOpen()
	if err == nil && (b.Mode.Waits() || b.Mode.AnyNode()) {
		err = b.Placement.Current(ctx)
	}
	if err != nil {
		return machine.QueueDef{}, nil, err
	}
	return b.find(ctx, queue, id)
}

// findMessages is findCurrent for a call that looks at messages: the replica has all that was confirmed before.
func (b *Node) findMessages(ctx context.Context, queue string, id machine.QueueID) (machine.QueueDef, *replica.Replica, error) {
	def, s, err := b.findCurrent(ctx, queue, id)
	if err == nil {
		err = s.Current(ctx)
	}
	return def, s, err
}

// errNoOverlay means that a transient message is gone because its queue has no overlay any more.
var errNoOverlay = errtext.Errorf("transient: %w", engine.ErrNotFound)

// findMessage returns the queue of a message, and the replica that holds the message.
func (b *Node) findMessage(ctx context.Context, l backend.Locator) (machine.QueueID, *replica.Replica, error) {
	def, s, err := b.findMessages(ctx, l.Queue, l.QueueID)
	if err == nil && l.Position.Number() > backend.TransientSeq {
		if s = b.Placement.Overlay(def.ID); s == nil {
			err = errNoOverlay
		}
	}
	return def.ID, s, err
}

// findAgain returns a queue that an earlier call has found. It asks no other node.
func (b *Node) findAgain(queue string, id machine.QueueID) (machine.QueueDef, *replica.Replica, error) {
	if err := b.CheckOpen(); err != nil {
		return machine.QueueDef{}, nil, err
	}
	def, s, err := b.known(queue, id)
	if err != nil || def.ID != id {
		return machine.QueueDef{}, nil, engine.ErrQueueGone
	}
	return def, s, nil
}

// known is find by what this broker knows now. A queue without a shard is being deleted.
func (b *Node) known(queue string, id machine.QueueID) (machine.QueueDef, *replica.Replica, error) {
	def, err := b.queue(queue)
	if err != nil {
		if w := wholeIn(err); w != nil && w.Has(id) {
			return b.partition(queue, id)
		}
		return def, nil, err
	}
	s := b.Placement.Of(def.ID)
	if s == nil {
		return machine.QueueDef{}, nil, engine.ErrNotFound
	}
	return def, s, nil
}

// replaced is called when a queue turns out to be deleted. It reports whether there is another one of that name by now, of
// which this node of a cluster may not have heard, and puts that in place of the other.
func (b *Node) replaced(ctx context.Context, def *machine.QueueDef, s **replica.Replica) bool {
	if !b.Placement.Lags() || b.Placement.Current(ctx) != nil {
		return false
	}
	now, its, err := b.find(ctx, def.Name, 0)
	if err != nil || now.ID == def.ID {
		return false
	}
	*def, *s = now, its
	return true
}

// wholeError is the error of find for the name of a whole. So a call refuses that name unless it looks for this error.
type wholeError struct{ *machine.Whole }

func (e wholeError) Error() string { return e.Unwrap().Error() }

func (e wholeError) Unwrap() error {
	return engine.Invalid("Queue.Shards", "is %d, and this call is for one shard: name one, %q to %q, see ShardName. "+
		"Work, Get and Browse are for all shards, and a Locator from Browse knows its own",
		e.Partitions, machine.PartitionName(e.Name, 0), machine.PartitionName(e.Name, e.Partitions-1))
}

// wholeIn returns the whole that err is about, or nil.
func wholeIn(err error) *machine.Whole {
	e, _ := errors.AsType[wholeError](err)
	return e.Whole
}

// located is a queue with the shard that holds it.
type located struct {
	def   machine.QueueDef
	shard *replica.Replica
}

// partition returns a partition of the whole with that name. It has the name of the whole. The error is ErrQueueGone.
func (b *Node) partition(whole string, id machine.QueueID) (machine.QueueDef, *replica.Replica, error) {
	def, ok := b.Routes.Load().QueueByID(id)
	s := b.Placement.Of(id)
	if !ok || s == nil || def.WholeName() != whole {
		return machine.QueueDef{}, nil, engine.ErrQueueGone
	}
	def.Name = whole
	return def, s, nil
}

// partitionsOf returns all partitions of w, as partition does. The error is ErrNotFound.
func (b *Node) partitionsOf(w *machine.Whole) ([]located, error) {
	all := make([]located, w.Partitions)
	for i := range all {
		var err error
		if all[i].def, all[i].shard, err = b.partition(w.Name, w.First+machine.QueueID(i)); err != nil {
			return nil, engine.ErrNotFound
		}
	}
	return all, nil
}

// findAll is findCurrent for a name that may be that of a whole. It returns the queue, or the partitions.
func (b *Node) findAll(ctx context.Context, queue string) ([]located, error) {
	def, s, err := b.findCurrent(ctx, queue, 0)
	if w := wholeIn(err); w != nil {
		return b.partitionsOf(w)
	} else if err != nil {
		return nil, err
	}
	return []located{{def, s}}, nil
}

// findAllMessages is findAll for a call that looks at messages: the replicas here have all that was confirmed before.
func (b *Node) findAllMessages(ctx context.Context, queue string) ([]located, error) {
	all, err := b.findAll(ctx, queue)
	if err != nil || !b.Mode.AnyNode() {
		return all, err
	}
	return all, cmp.Or(b.inParallel(ctx, len(all), func(ctx context.Context, i int) error { return all[i].shard.Current(ctx) })...)
}

// inParallel calls f with 0 to n-1 at the same time, so that the calls share syncs and round trips. It returns their errors.
func (b *Node) inParallel(ctx context.Context, n int, f func(ctx context.Context, i int) error) []error {
	if n == 1 {
		return []error{f(ctx, 0)}
	}
	errs, safe := make([]error, n), b.Guard.Shield(ctx)
	var calls sync.WaitGroup
	for i := range n {
		calls.Go(func() { errs[i] = f(safe, i) }) // ends as f does with ctx
	}
	calls.Wait()
	return errs
}

// awaitUpdates returns when queues and their transient messages have the settings of the catalogue.
func (b *Node) awaitUpdates(ctx context.Context, defs []machine.QueueDef) error {
	return cmp.Or(b.inParallel(ctx, len(defs), func(ctx context.Context, i int) error {
		if b.Placement.Separate || defs[i].Transient {
			if _, err := b.Placement.Tell(ctx, defs[i].Name); err != nil {
				return err
			}
		}
		b.Placement.SyncOverlay(defs[i].ID)
		return nil
	})...)
}
