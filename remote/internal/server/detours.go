package server

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
)

// A message may pass through other queues before or after its own. The permission for such a queue must not be enough to read it.

// mayReadDelayed checks that the client may consume from all queues for which a delay queue holds messages. It allows any other queue.
func (c *session) mayReadDelayed(t *topology.Topology, queue string) error {
	if !route.IsDelayQueue(queue) {
		return nil
	}
	def, exists := t.Queue(queue)
	if !exists {
		return nil
	}
	targets, _ := t.Reach(def.DeadLetter.Exchange)
	for _, id := range targets {
		if err := c.may(Access{Action: Consume, Queue: t.NameOf(id)}); err != nil {
			return errtext.Errorf("the messages in %q are for other queues: %w", queue, err)
		}
	}
	return nil
}

// mayDivert refuses a new queue or exchange that would pass its messages on to where the client can read them, unless the client may
// consume from it anyway. Otherwise Configure would be enough to read all future messages.
func (c *session) mayDivert(ctx context.Context, ds []model.Declaration) error {
	if c.Authorize == nil {
		return nil
	}
	t, err := c.backend.Topology(ctx)
	if err != nil || c.mayDivertIn(t, ds) == nil {
		return err
	}
	t, err = c.backend.CurrentTopology(ctx) // this node may not have known that the declarations exist
	if err != nil {
		return err
	}
	return c.mayDivertIn(t, ds)
}

func (c *session) mayDivertIn(t *topology.Topology, ds []model.Declaration) error {
	for _, d := range ds {
		source := Access{Action: Consume}
		var to, had model.DeadLetter
		switch d := d.(type) {
		case model.Settings:
			have, _ := t.Named(d.Name)
			source.Queue = d.Name
			to = d.DeadLetter
			had = have.DeadLetter
		case route.Exchange:
			have, _ := t.Exchange(d.Name)
			source.Exchange = d.Name
			to.Exchange = d.Alternate
			had.Exchange = have.Alternate
		}
		if !to.HasTarget() || had.HasTarget() && to.Exchange == had.Exchange && to.RoutingKey == had.RoutingKey {
			continue
		}
		if denied := c.may(source); denied != nil && c.canReadAt(t, to) {
			return errtext.Errorf("the client could read what Queue.DeadLetter or Exchange.Alternate passes on: %w", denied)
		}
	}
	return nil
}

// canReadAt reports whether the client could get some of the messages that are sent to a target.
func (c *session) canReadAt(t *topology.Topology, to model.DeadLetter) bool {
	consumes := func(queue string) bool { return c.may(Access{Action: Consume, Queue: queue}) == nil }
	if to.Exchange == "" {
		return to.RoutingKey == "" || consumes(to.RoutingKey)
	}
	targets, _ := t.Reach(to.Exchange)
	return c.may(Access{Action: Consume, Exchange: to.Exchange}) == nil ||
		slices.ContainsFunc(targets, func(id model.QueueID) bool { return consumes(t.NameOf(id)) })
}
