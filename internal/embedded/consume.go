package embedded

import (
	"cmp"
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/consumer"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/model"
)

func (b *Broker) Attach(ctx context.Context, queue string, opts backend.AttachOptions, to backend.Listener) (backend.Consumer, error) {
	return b.AttachLeased(ctx, queue, opts, model.ClientLease{}, to)
}

func (b *Broker) AttachLeased(
	ctx context.Context, queue string, opts backend.AttachOptions, lease model.ClientLease, to backend.Listener,
) (backend.Consumer, error) {
	ctx = b.Guard.Shield(ctx) // a panic in ctx would leak the consumer
	if err := b.awaitBucket(ctx, opts); err != nil {
		return nil, err
	}
	c, err := b.attach(ctx, queue, opts, lease, to)
	if err != nil { // A handover may have begun meanwhile.
		return nil, cmp.Or(b.awaitBucket(ctx, opts), err)
	}
	return c, nil
}

// awaitBucket blocks while the bucket belongs to another broker. An AMQP client is refused instead, and connects again.
func (b *Broker) awaitBucket(ctx context.Context, opts backend.AttachOptions) error {
	switch {
	case b.Ownership.MayStart():
		return nil
	case opts.AMQP && b.Ownership.Replaced():
		return backend.ErrStandby
	case opts.AMQP:
		return nil
	}
	return b.whileRunning(ctx, b.Ownership.AwaitConsumer)
}

// whileRunning calls wait with a context that also ends when the broker closes.
func (b *Broker) whileRunning(ctx context.Context, wait func(context.Context) error) error {
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(b.Running, cancel)()
	err := wait(waiting)
	if err != nil && ctx.Err() == nil && b.Running.Err() != nil {
		return b.Closed()
	}
	return err
}

func (b *Broker) attach(
	ctx context.Context, queue string, opts backend.AttachOptions, lease model.ClientLease, to backend.Listener,
) (*consumer.Consumer, error) {
	def, r, err := b.find(ctx, queue, 0)
	if err == nil {
		err = refuseDelayQueue(&def)
	}
	if err == nil {
		err = b.early.awaitUnlessStalled(ctx, r, queue) // or WorkOne could find the queue empty
	}
	var c *consumer.Consumer
	for again := err == nil; again; again = errors.Is(err, engine.ErrNotFound) && b.replaced(ctx, &def, &r) {
		c, err = r.Consumers.AttachLeased(ctx, def, opts, b.grantedLease(&def, lease), to)
	}
	if err != nil {
		return nil, err
	}
	if overlay := b.Replicas.Overlay(def.ID); overlay != nil {
		c.MergeWith(overlay.Consumers)
	}
	return c, nil
}

// refuseDelayQueue keeps consumers from a delay queue, whose messages they would take from the exchange.
func refuseDelayQueue(def *model.QueueDef) error {
	if def.IsDelayQueue() {
		return engine.Invalid("queue", "holds the delayed messages of exchange %q; consume from a queue that is bound to the exchange",
			def.DeadLetter.Exchange)
	}
	return nil
}

func (b *Broker) Resolve(ctx context.Context, queue string) (names []string, err error) {
	all, err := b.findAll(ctx, queue)
	if err != nil {
		return nil, err
	}
	if !all[0].def.IsSharded() {
		return []string{queue}, nil
	}
	first := all[0].def.ID
	sortByNextMessage(ctx, all) // so that WorkOne takes the message that is next in the whole queue
	for _, q := range all {
		names = append(names, model.ShardName(queue, int(q.def.ID-first)))
	}
	return names, nil
}

func (b *Broker) FindInbox(ctx context.Context, queue string) (first model.QueueID, count int, err error) {
	if err := ctx.Err(); err != nil {
		return 0, 0, err
	}
	err = b.Mode.LookUpCurrent(ctx, func() error {
		def, err := b.queue(queue)
		count = 1
		if w := shardedIn(err); w != nil {
			def, _, err = b.shard(queue, w.First)
			count = w.Shards
		}
		first = def.ID
		if err == nil && def.Inbox.Window == 0 {
			return backend.ErrNoInbox
		}
		return err
	})
	return first, count, err
}

func (b *Broker) AckAndPublish(ctx context.Context, c backend.Consumer, ack backend.AtomicAck, ms []model.Message) error {
	own, ok := c.(*consumer.Consumer)
	if !ok {
		return backend.ErrUnknownDelivery
	}
	returned, err := findReturnedJob(ctx, own, &ack, ms)
	if err != nil {
		return err
	}
	return own.AckAtomically(&ack, func(from *consumer.Consumer, settle model.Settle) error {
		acked := atomicAck{replica: replica.Of(from), settle: settle, messageID: ack.MessageID, diedIn: ack.DiedIn}
		return (&transaction{broker: b, messages: ms, ack: acked, returned: returned}).run(ctx)
	})
}

// LimitClose implements backend.CloseLimiter.
func (b *Broker) LimitClose(ctx context.Context) (stop func() (cutShort bool)) {
	stopWatching := context.AfterFunc(b.Guard.Shield(ctx), func() { b.early.hurried.Store(true) })
	stopLimit := b.Mode.LimitClose(ctx)
	return func() bool {
		stopWatching()
		return stopLimit()
	}
}

func (b *Broker) Traits() backend.Traits {
	return b.Mode.Traits()
}
