package server

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func init() {
	handle(protocol.SearchJobs, largeResult, func(c *session, ctx context.Context, s backend.JobSearch) (backend.FoundJobs, error) {
		if err := c.mayUse(ctx, Consume, s.Queue); err != nil {
			return backend.FoundJobs{}, err
		}
		return c.visible().SearchJobs(ctx, s)
	})
	handleAction(protocol.EraseHistory, afterPublishes, func(c *session, ctx context.Context, e backend.Erasure) error {
		if err := c.mayUse(ctx, Consume, e.Queue); err != nil {
			return err
		}
		return c.backend.EraseHistory(ctx, e)
	})
	handleAction(protocol.NeedLargeValues, atOnce, func(*session, context.Context, protocol.None) error { return nil })
	// As a large result it waits for a slot, so a thousand jobs that wake up together do not all have a value in the server's memory.
	handle(protocol.JournalValue, largeResult, (*session).journalValue)
}

func (c *session) journalValue(ctx context.Context, a protocol.Fetching) (string, error) {
	d := c.find(a.Consumer)
	if d == nil {
		return "", backend.ErrStaleDelivery
	}
	if !d.holds(a.Ticket) {
		return "", errOutOfRange
	}
	value, err := d.JournalValue(ctx, a.Ticket, a.Handle)
	return value, d.withholdIfCutOff(ctx, err)
}

// Client implements backend.Worker.
func (d *consumer) Client() backend.ClientStats { return d.s.who }
