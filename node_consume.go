package bourse

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// Attach implements backend.Source.
func (b *node) Attach(ctx context.Context, queue string, opts backend.AttachOptions, listener backend.Listener) (backend.Consumer, error) {
	ctx = b.guard.Shield(ctx) // a panic in ctx would leave a consumer behind that nothing knows of
	def, shard, err := b.find(ctx, queue, 0)
	var c *consumer
	for again := err == nil; again; again = errors.Is(err, ErrNotFound) && b.replaced(ctx, &def, &shard) {
		c, err = shard.attach(ctx, def, opts, listener)
	}
	if err != nil {
		return nil, err
	}
	if overlay := b.placement.transientPart(def.ID); overlay != nil {
		c.mergeWith(overlay)
	}
	return c, nil
}

// Resolve implements backend.Source.
func (b *node) Resolve(ctx context.Context, queue string, check bool) (names []string, err error) {
	if names = b.queuesOf(ctx, queue); check {
		_, _, err = b.find(ctx, names[0], 0)
	}
	return names, err
}

// queuesOf returns the queues that a Work on name subscribes to. They share the weight of the name, and take turns.
func (b *node) queuesOf(ctx context.Context, name string) (names []string) {
	all, err := b.findAll(ctx, name)
	if w := b.topology.Load().Whole(name); err != nil && w != nil { // the error may pass, and Subscribe would then refuse this name
		for i := range w.Partitions {
			names = append(names, machine.PartitionName(name, i))
		}
		return names
	}
	if err != nil || !all[0].def.IsWhole() {
		return []string{name} // Subscribe finds the error too
	}
	first := all[0].def.ID
	sortByNextMessage(all) // for WorkOne
	for _, q := range all {
		names = append(names, machine.PartitionName(name, int(q.def.ID-first)))
	}
	return names
}

// FindInbox implements backend.Source.
func (b *node) FindInbox(queue string) (first queueID, n int, err error) {
	err = b.mode.ascertain(func() error {
		def, err := b.queue(queue)
		n = 1
		if w := wholeIn(err); w != nil {
			def, _, err = b.partition(queue, w.First)
			n = w.Partitions
		}
		if first = def.ID; err == nil && def.Inbox.Window == 0 {
			return backend.ErrNoInbox
		}
		return err
	})
	return first, n, err
}

// AckAndPublish implements backend.Source.
func (b *node) AckAndPublish(ctx context.Context, c backend.Consumer, ack backend.AtomicAck, ms []machine.Message) error {
	own, ok := c.(*consumer)
	if !ok {
		return ErrUnknownDelivery
	}
	return own.ackAtomically(&ack, func(in *shard, settle machine.Settle) error {
		return b.publishAtomic(ctx, ms, &atomicAck{replica: in, settle: settle, messageID: ack.MessageID, diedIn: ack.DiedIn})
	})
}

// Traits implements backend.Source.
func (b *node) Traits() backend.Traits {
	return b.mode.traits()
}
