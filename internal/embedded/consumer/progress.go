package consumer

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

func (c *Consumer) SaveProgress(ctx context.Context, t backend.Ticket, p model.Progress) error {
	from := c.side(t.Overlay)
	save := machine.SaveProgress{Queue: c.queue.ID, Consumer: from.id, Tag: t.Tag, Slot: t.Slot, Progress: p.Encode()}
	a, err := from.log.Call(ctx, commandlog.DurablyEarly, save.AppendTo)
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

// Progress need not wait for the replica to catch up. The replica has made this delivery, so it has applied the progress of all earlier
// attempts.
func (c *Consumer) Progress(ctx context.Context, t backend.Ticket) (model.Progress, error) {
	from := c.side(t.Overlay)
	encoded, err := from.set.replica.Progress(ctx, c.queue.ID, from.id, t)
	if err != nil {
		return model.Progress{}, err
	}
	return model.DecodeProgress(encoded), nil
}
