package replica

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

func (c *Consumer) SaveProgress(ctx context.Context, t backend.Ticket, p machine.Progress) error {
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

// Progress needs no other node: this replica has made the delivery, so it has applied all that earlier attempts have saved.
func (c *Consumer) Progress(_ context.Context, t backend.Ticket) (machine.Progress, error) {
	from := c.of(t.Overlay)
	encoded, lent := "", false
	switch {
	case !from.Replica.inQueue(c.queue.ID, func(q *machine.Queue) { encoded, lent = q.LentProgress(from.id, t.Tag, t.Slot) }):
		return machine.Progress{}, engine.ErrQueueGone
	case !lent:
		return machine.Progress{}, backend.ErrStaleDelivery
	}
	return machine.DecodeProgress(encoded), nil
}

// DyingProgress returns the encoded progress of a dying message, which its dead letter carries on.
func (r *Replica) DyingProgress(queue machine.QueueID, seq uint64) (encoded string) {
	r.inQueue(queue, func(q *machine.Queue) { encoded = q.DyingProgress(seq) })
	return encoded
}
