package server

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func init() {
	recording := func(a protocol.Recording) uint64 { return a.Consumer }
	handleConsumer(protocol.OpenJournal, true, recording, (*consumer).openJournal)
	handleConsumer(protocol.Record, true, recording, (*consumer).record)
	handleAction(protocol.Signal, afterPublishes, func(c *session, ctx context.Context, s backend.JobSignal) error {
		if err := c.mayUse(ctx, Publish, s.Queue); err != nil { // a signal is input for a job, as its body is
			return err
		}
		return c.backend.Signal(ctx, s)
	})
}

func (d *consumer) openJournal(ctx context.Context, a protocol.Recording) (model.OpenedJournal, error) {
	if !d.holds(a.Ticket) {
		return model.OpenedJournal{}, errOutOfRange
	}
	return d.OpenJournal(ctx, a.Ticket)
}

func (d *consumer) record(ctx context.Context, a protocol.Recording) (model.JournalEntry, error) {
	if !d.holds(a.Ticket) || backend.CheckJournalWrite(&a.Write) != nil {
		return model.JournalEntry{}, errOutOfRange
	}
	entry, err := d.Record(ctx, a.Ticket, a.Write)
	if entry.Kind.EndsDelivery() && d.pulled != nil {
		d.s.unregister(d)
	}
	return entry, err
}
