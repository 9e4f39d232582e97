package embedded

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/consumer"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

func (b *Broker) Get(ctx context.Context, queue string) (backend.Consumer, backend.Delivery, error) {
	return b.getter.Get(ctx, queue)
}

func (g *getter) Get(ctx context.Context, queue string) (backend.Consumer, backend.Delivery, error) {
	b := g.broker
	ctx = b.Guard.Shield(ctx) // a panic in ctx would leave the message unacked, with nobody to settle it
	def, r, err := b.find(ctx, queue, 0)
	if err == nil {
		err = refuseDelayQueue(&def)
	}
	if err == nil {
		err = b.early.await(ctx, queue)
	}
	var got pulled
	for again := err == nil; again; again = errors.Is(err, engine.ErrNotFound) && b.replaced(ctx, &def, &r) {
		got, err = g.get(ctx, def, r)
		if errors.Is(err, engine.ErrQueueGone) {
			err = engine.ErrNotFound // it was deleted meanwhile
		}
	}
	if shardedIn(err) != nil || errors.Is(err, engine.ErrNotFound) { // the queue may have been recreated with shards
		if w := b.Routes.Load().Sharded(queue); w != nil {
			got, err = g.getFromShards(ctx, w)
		}
	}
	if err != nil {
		return nil, backend.Delivery{}, err
	}
	return got.from, got.Delivery, nil
}

// pulled is the result of a Get.
type pulled struct {
	backend.Delivery
	from *consumer.Consumer
}

func (g *getter) get(ctx context.Context, def model.QueueDef, r *replica.Replica) (pulled, error) {
	overlay := g.broker.Replicas.Overlay(def.ID)
	if overlay == nil {
		return g.getFrom(ctx, def, r)
	}
	first, second := r, overlay
	if def.Expires == 0 { // a Get from the queue's own replica restarts Expires
		if transient, durable := overlay.Queues.Head(ctx, def.ID), r.Queues.Head(ctx, def.ID); transient.Before(&durable) {
			first = overlay
			second = r
		}
	}
	got, err := g.getFrom(ctx, def, first)
	if !errors.Is(err, backend.ErrEmpty) && !errors.Is(err, backend.ErrHeldBack) { // a paused group must not hold up transient messages
		return got, err
	}
	got, secondErr := g.getFrom(ctx, def, second)
	if errors.Is(secondErr, backend.ErrEmpty) {
		return got, err
	}
	return got, secondErr
}

// getFrom is Get from one replica: the queue's own, or its overlay.
func (g *getter) getFrom(ctx context.Context, def model.QueueDef, r *replica.Replica) (got pulled, err error) {
	if b := g.broker; !b.Ownership.MayStart() && !r.Log.InMemory() {
		if err := b.whileRunning(ctx, b.Ownership.AwaitStart); err != nil {
			return got, err
		}
	}
	got.from, err = g.consumer(ctx, def, r)
	if err == nil {
		got.Delivery, err = got.from.Pull(ctx)
	}
	return got, err
}

// getFromShards is Get from the first shard that has a message to deliver, in the order of sortByNextMessage.
func (g *getter) getFromShards(ctx context.Context, w *topology.ShardedQueue) (pulled, error) {
	all, err := g.broker.shardsOf(w)
	if err != nil {
		return pulled{}, err
	}
	sortByNextMessage(ctx, all)
	none := backend.ErrEmpty
	for _, q := range all {
		switch d, err := g.getFrom(ctx, q.def, q.replica); {
		case errors.Is(err, backend.ErrHeldBack):
			none = err
		case errors.Is(err, engine.ErrQueueGone):
			return pulled{}, engine.ErrNotFound
		case !errors.Is(err, backend.ErrEmpty):
			return d, err
		}
	}
	return pulled{}, none
}

// sortByNextMessage orders shards as an unsharded queue would deliver their next messages: by priority, then by arrival.
func sortByNextMessage(ctx context.Context, all []located) {
	found := make([]backend.Delivery, len(all))
	var asking sync.WaitGroup
	for i, q := range all {
		if q.replica.State.IsProxy() {
			asking.Go(func() { found[i] = q.replica.Queues.Head(ctx, q.def.ID) }) // ends after a short timeout at the latest
		} else {
			found[i] = q.replica.Queues.Head(ctx, q.def.ID)
		}
	}
	asking.Wait()
	heads := map[model.QueueID]backend.Delivery{}
	for i, q := range all {
		heads[q.def.ID] = found[i]
	}
	slices.SortStableFunc(all, func(x, y located) int {
		first, second := heads[x.def.ID], heads[y.def.ID]
		return cmp.Or(cmp.Compare(second.Level, first.Level), cmp.Compare(first.Arrived, second.Arrived))
	})
}

// getter implements backend.Getter. It has one consumer for each queue and one for each overlay. Each is attached by the first Get, and
// stays until its queue or its session ends. The broker's own getter has no lease, and takes the calls for which another one gets none.
type getter struct {
	broker *Broker // fixed, like lease
	lease  model.ClientLease

	attaching chan struct{} // capacity 1: held while a consumer with the lease is attached, since a key is valid only once in a queue

	mu  sync.Mutex // guards all; leaf lock
	all map[getConsumerKey]*getConsumer
}

func newGetter(b *Broker, lease model.ClientLease) *getter {
	return &getter{broker: b, lease: lease, attaching: make(chan struct{}, 1), all: map[getConsumerKey]*getConsumer{}}
}

func (g *getter) Consumers() (all []backend.Leased) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range g.all {
		all = append(all, p.consumer)
	}
	return all
}

type getConsumerKey struct {
	replica *replica.Replica
	queue   model.QueueID
}

// getConsumer is a consumer of Get together with its listener.
type getConsumer struct {
	backend.Signal // nil, since Get takes its message from the answer
	in             *getter
	key            getConsumerKey
	consumer       *consumer.Consumer
}

// OutlastOutages implements backend.Outlasting.
func (*getConsumer) OutlastOutages() {}

// Ended removes the consumer, so that the next Get attaches a new one.
func (p *getConsumer) Ended(error) {
	p.in.mu.Lock()
	defer p.in.mu.Unlock()
	if p.in.all[p.key] == p {
		delete(p.in.all, p.key)
	}
}

// consumer returns the consumer for a queue in a replica, and attaches it if necessary.
func (g *getter) consumer(ctx context.Context, def model.QueueDef, r *replica.Replica) (*consumer.Consumer, error) {
	if def.RefusesGet() {
		return nil, engine.Invalid("Queue.SingleActiveConsumer", "is set, so only a subscription can have messages")
	}
	if c := g.find(getConsumerKey{r, def.ID}); c != nil {
		return c, nil
	}
	if r.Base != nil || g.broker.grantedLease(&def, g.lease).Length == 0 {
		return g.broker.getter.attach(ctx, def, r)
	}
	select {
	case g.attaching <- struct{}{}:
		defer func() { <-g.attaching }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	c, err := g.attach(ctx, def, r)
	if errors.Is(err, engine.ErrTooMany) || errors.Is(err, engine.ErrClosed) { // the second: an earlier consumer still has the key
		return g.broker.getter.attach(ctx, def, r)
	}
	return c, err
}

func (g *getter) find(key getConsumerKey) *consumer.Consumer {
	g.mu.Lock()
	defer g.mu.Unlock()
	if p := g.all[key]; p != nil {
		return p.consumer
	}
	return nil
}

// attach is consumer, once it is decided that g is to have it.
func (g *getter) attach(ctx context.Context, def model.QueueDef, r *replica.Replica) (_ *consumer.Consumer, err error) {
	key := getConsumerKey{r, def.ID}
	if c := g.find(key); c != nil {
		return c, nil
	}
	p := &getConsumer{in: g, key: key}
	p.consumer, err = r.Consumers.AttachLeased(ctx, def, backend.AttachOptions{}, g.lease, p)
	if err != nil {
		return nil, err
	}
	g.mu.Lock()
	other := g.all[key]
	if other == nil {
		g.all[key] = p
	}
	g.mu.Unlock()
	if other != nil {
		// A concurrent Get has won. This consumer holds no deliveries, so nobody needs to wait for its Close.
		go func() { _ = p.consumer.Close() }()
		return other.consumer, nil
	}
	if err := p.consumer.Err(); err != nil {
		p.Ended(err) // it ended before it was stored
		return nil, err
	}
	return p.consumer, nil
}
