package replica

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

func (c *Consumer) SaveProgress(ctx context.Context, t backend.Ticket, p model.Progress) error {
	if err := c.env.Mode.Need(ctx, engine.FeatureWorkflows, "Delivery.SaveProgress"); err != nil {
		return err
	}
	from := c.of(t.Overlay)
	save := machine.SaveProgress{Queue: c.queue.ID, Consumer: from.id, Tag: t.Tag, Slot: t.Slot, Progress: p.Encode()}
	a, err := from.Replica.Call(ctx, Durably, save.AppendTo)
	switch {
	case err != nil:
		return err
	case a.Code == machine.AnswerStale:
		return backend.ErrStaleDelivery
	case a.Code == machine.AnswerGone:
		return engine.ErrQueueGone
	}
	return nil
}

// delivery names an unacked delivery.
type delivery struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
	Ticket   backend.Ticket
}

var askProgress = newQuestion("progress", func(r *Replica, _ context.Context, d delivery) (encoded string, _ error) {
	lent := false
	switch {
	case !r.inQueue(d.Queue, func(q *machine.Queue) { encoded, lent = q.UnackedProgress(d.Consumer, d.Ticket.Tag, d.Ticket.Slot) }):
		return "", engine.ErrQueueGone
	case !lent:
		return "", backend.ErrStaleDelivery
	}
	return encoded, nil
})

// Progress need not catch up: the replica has made the delivery, so it has applied all that earlier attempts have saved.
func (c *Consumer) Progress(ctx context.Context, t backend.Ticket) (model.Progress, error) {
	from := c.of(t.Overlay)
	encoded, err := askProgress.ask(ctx, from.Replica, delivery{c.queue.ID, from.id, t})
	if err != nil {
		return model.Progress{}, err
	}
	return model.DecodeProgress(encoded), nil
}

// DyingProgress returns the encoded progress of a dying message, which its dead letter carries on.
func (r *Replica) DyingProgress(queue model.QueueID, seq uint64) (encoded string) {
	r.inQueue(queue, func(q *machine.Queue) { encoded = q.DyingProgress(seq) })
	return encoded
}
