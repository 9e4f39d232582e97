package consumer

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// UnackedJournal is what a replica knows about the journal of a delivery. It is sent to other nodes, so the names of its fields must not
// change.
type UnackedJournal struct {
	Opened       model.OpenedJournal
	DurableQueue bool // see machine.Queue.RunsDurableJobs
}

func (c *Consumer) OpenJournal(ctx context.Context, t backend.Ticket) (model.OpenedJournal, error) {
	if err := c.cluster.Need(ctx, engine.FeatureDurable, "durable.Handler"); err != nil {
		return model.OpenedJournal{}, err
	}
	from := c.side(t.Overlay)
	j, err := from.set.replica.Journal(ctx, c.queue.ID, from.id, t)
	if err == nil && !j.DurableQueue { // only for the first durable job of a queue
		_, err = from.log.Call(ctx, commandlog.DurablyEvenIfFull, func(dst []byte, at model.Instant) []byte {
			return machine.AppendDurableQueue(dst, at, c.queue.ID)
		})
	}
	return j.Opened, err
}

// Record is accepted while the disk is low, because a refusal would repeat the step's effect, and only a job that goes on frees its space.
func (c *Consumer) Record(ctx context.Context, t backend.Ticket, w model.JournalWrite) (model.JournalEntry, error) {
	if err := c.cluster.Need(ctx, engine.FeatureDurable, "durable.Handler"); err != nil {
		return model.JournalEntry{}, err
	}
	from := c.side(t.Overlay)
	record := machine.Record{Queue: c.queue.ID, Consumer: from.id, Tag: t.Tag, Slot: t.Slot, JournalWrite: w}
	a, err := from.log.Call(ctx, commandlog.DurablyEarlyEvenIfLow, record.AppendTo)
	if err != nil {
		return model.JournalEntry{}, err
	}
	var entry model.JournalEntry
	switch a.Code {
	case machine.AnswerStale:
		err = backend.ErrStaleDelivery
	case machine.AnswerGone:
		err = engine.ErrQueueGone
	case machine.AnswerError:
		err = machine.DecodeError(a.Data)
	default:
		entry = machine.DecodeRecorded(w.Name, a.Data)
	}
	if entry.Kind.Pending() || a.Code == machine.AnswerStale { // the second may follow a suspension whose answer was lost
		from.deliveryEnded(t.Tag)
		from.notify(backend.Answered)
	}
	return entry, err
}
