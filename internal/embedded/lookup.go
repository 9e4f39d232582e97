package embedded

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

func (b *Broker) CurrentTopology(ctx context.Context) (*topology.Topology, error) {
	if err := b.Replicas.AwaitCurrent(ctx); err != nil {
		return nil, err
	}
	return b.Routes.Load(), nil
}

// queue looks up a queue by name. The error is ErrLocked if it is exclusive to another broker, and a shardedError if it has Shards.
func (b *Broker) queue(name string) (model.QueueDef, error) {
	t := b.Routes.Load()
	def, ok := t.Queue(name)
	switch {
	case !ok && t.Sharded(name) != nil:
		return def, shardedError{t.Sharded(name)}
	case !ok:
		return def, engine.ErrNotFound
	case def.Exclusive && t.LockedFor(b.Mode.Session(), def) != nil:
		return def, engine.ErrLocked
	}
	return def, nil
}

// find returns a queue and its replica. If id is not 0 the queue must have that id, and not be a later one of the same name. For a sharded
// queue id selects the shard; with 0 the error is a shardedError.
func (b *Broker) find(ctx context.Context, queue string, id model.QueueID) (model.QueueDef, *replica.Replica, error) {
	err := b.CheckOpen()
	if err == nil && b.Mode.Joining() {
		err = b.Mode.AwaitReadyUnlessFull(b.Guard.Shield(ctx))
	}
	if err != nil {
		return model.QueueDef{}, nil, err
	}
	def, r, err := b.known(queue, id)
	if err != nil && b.Replicas.MayLag() {
		if err := b.Replicas.AwaitCurrent(ctx); err != nil {
			return model.QueueDef{}, nil, err
		}
		def, r, err = b.known(queue, id)
	}
	switch {
	case id != 0 && def.ID != id:
		return model.QueueDef{}, nil, engine.ErrQueueGone
	case err != nil:
		return model.QueueDef{}, nil, err
	}
	return def, r, nil
}

// findCurrent is find after catching up with the metadata group, which in a cluster costs a round trip. It is for calls that would not
// otherwise notice that another node has recreated the queue.
func (b *Broker) findCurrent(ctx context.Context, queue string, id model.QueueID) (model.QueueDef, *replica.Replica, error) {
	err := b.CheckOpen()
	if err == nil && (b.Mode.Joining() || b.Mode.AnyNode()) {
		err = b.Replicas.AwaitCurrent(ctx)
	}
	if err != nil {
		return model.QueueDef{}, nil, err
	}
	return b.find(ctx, queue, id)
}

// findMessages is findCurrent for a call that reads messages: the replica has applied everything that was confirmed before the call.
func (b *Broker) findMessages(ctx context.Context, queue string, id model.QueueID) (model.QueueDef, *replica.Replica, error) {
	def, r, err := b.findCurrent(ctx, queue, id)
	if err == nil {
		err = b.early.await(ctx, def.DeclaredName())
	}
	if err == nil {
		err = r.Log.AwaitCurrent(ctx)
	}
	return def, r, err
}

// errNoOverlay means that a transient message is gone because its queue has no overlay any more.
var errNoOverlay = errtext.Errorf("transient: %w", engine.ErrNotFound)

// errGoneWithQueue is for a message whose queue was deleted, or was declared after the backup that this broker comes from.
var errGoneWithQueue = errtext.Errorf("%w: %w", engine.ErrNotFound, engine.ErrQueueGone)

// findMessage returns the queue of a message, and the replica that holds the message.
func (b *Broker) findMessage(ctx context.Context, l backend.Locator) (model.QueueID, *replica.Replica, error) {
	find := b.findMessages
	if backend.IsCaughtUp(ctx) {
		find = b.find
	}
	def, r, err := find(ctx, l.Queue, l.QueueID)
	if errors.Is(err, engine.ErrQueueGone) {
		err = errGoneWithQueue
	}
	if err == nil && l.Position.Number() > backend.TransientSeq {
		r = b.Replicas.Overlay(def.ID)
		if r == nil {
			err = errNoOverlay
		}
	}
	return def.ID, r, err
}

// findAgain returns a queue that an earlier call has found. It asks no other node.
func (b *Broker) findAgain(queue string, id model.QueueID) (model.QueueDef, *replica.Replica, error) {
	if err := b.CheckOpen(); err != nil {
		return model.QueueDef{}, nil, err
	}
	def, r, err := b.known(queue, id)
	if err != nil || def.ID != id {
		return model.QueueDef{}, nil, engine.ErrQueueGone
	}
	return def, r, nil
}

// known is find without catching up with other nodes. A queue without a replica is being deleted.
func (b *Broker) known(queue string, id model.QueueID) (model.QueueDef, *replica.Replica, error) {
	def, err := b.queue(queue)
	if err != nil {
		if w := shardedIn(err); w != nil && w.Has(id) {
			return b.shard(queue, id)
		}
		return def, nil, err
	}
	r := b.Replicas.Of(def.ID)
	if r == nil {
		return model.QueueDef{}, nil, engine.ErrNotFound
	}
	return def, r, nil
}

// replaced is called when a queue is found to be deleted. It reports whether the queue has been recreated, which this node may not have
// seen yet, and if so updates def and r.
func (b *Broker) replaced(ctx context.Context, def *model.QueueDef, r **replica.Replica) bool {
	if !b.Replicas.MayLag() || b.Replicas.AwaitCurrent(ctx) != nil {
		return false
	}
	now, its, err := b.find(ctx, def.Name, 0)
	if err != nil || now.ID == def.ID {
		return false
	}
	*def = now
	*r = its
	return true
}

// shardedError is the error of find for the name of a sharded queue. A call therefore refuses such a name unless it checks for this error.
type shardedError struct{ *topology.ShardedQueue }

func (e shardedError) Error() string { return e.Unwrap().Error() }

func (e shardedError) Unwrap() error {
	return engine.Invalid("Queue.Shards", "is %d, and this call is for one shard: name one, %q to %q, see ShardName. "+
		"Work, Get and Browse are for all shards, and a Locator from Browse knows its own",
		e.Shards, model.ShardName(e.Name, 0), model.ShardName(e.Name, e.Shards-1))
}

// shardedIn returns the sharded queue that err is about, or nil.
func shardedIn(err error) *topology.ShardedQueue {
	e, _ := errors.AsType[shardedError](err)
	return e.ShardedQueue
}

// located is a queue, or one shard of a queue, with the replica that holds it.
type located struct {
	def     model.QueueDef
	replica *replica.Replica
}

// shard returns one shard of a queue, under the name of the whole queue. The only error is ErrQueueGone.
func (b *Broker) shard(whole string, id model.QueueID) (model.QueueDef, *replica.Replica, error) {
	def, ok := b.Routes.Load().QueueByID(id)
	r := b.Replicas.Of(id)
	if !ok || r == nil || def.DeclaredName() != whole {
		return model.QueueDef{}, nil, engine.ErrQueueGone
	}
	def.Name = whole
	return def, r, nil
}

// shardsOf calls shard for each shard of w. The only error is ErrNotFound.
func (b *Broker) shardsOf(w *topology.ShardedQueue) ([]located, error) {
	all := make([]located, w.Shards)
	for i := range all {
		var err error
		all[i].def, all[i].replica, err = b.shard(w.Name, w.First+model.QueueID(i))
		if err != nil {
			return nil, engine.ErrNotFound
		}
	}
	return all, nil
}

// findAll is findCurrent for a queue that may be sharded. It returns the queue, or its shards.
func (b *Broker) findAll(ctx context.Context, queue string) ([]located, error) {
	def, r, err := b.findCurrent(ctx, queue, 0)
	if w := shardedIn(err); w != nil {
		return b.shardsOf(w)
	} else if err != nil {
		return nil, err
	}
	return []located{{def, r}}, nil
}

// findAllAfterEarly is findAll for a call that must come after the transient messages that this node has confirmed early.
func (b *Broker) findAllAfterEarly(ctx context.Context, queue string) ([]located, error) {
	all, err := b.findAll(ctx, queue)
	if err != nil {
		return nil, err
	}
	return all, b.early.await(ctx, all[0].def.DeclaredName())
}

// findAllMessages is findAll for a call that reads messages: each replica has applied everything that was confirmed before the call.
func (b *Broker) findAllMessages(ctx context.Context, queue string) ([]located, error) {
	all, err := b.findAllAfterEarly(ctx, queue)
	if err != nil || !b.Mode.AnyNode() {
		return all, err
	}
	errs := b.inParallel(ctx, len(all), func(ctx context.Context, i int) error { return all[i].replica.Log.AwaitCurrent(ctx) })
	return all, cmp.Or(errs...)
}

// inParallel calls f for 0 to count-1 concurrently, so that the calls share fsyncs and round trips. It returns their errors.
func (b *Broker) inParallel(ctx context.Context, count int, f func(ctx context.Context, i int) error) []error {
	if count == 1 {
		return []error{f(ctx, 0)}
	}
	errs, safe := make([]error, count), b.Guard.Shield(ctx)
	var calls sync.WaitGroup
	for i := range count {
		calls.Go(func() { errs[i] = f(safe, i) }) // f ends with ctx at the latest
	}
	calls.Wait()
	return errs
}
