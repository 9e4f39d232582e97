package server

import (
	"context"
	"fmt"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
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
	handleAction(protocol.NeedLargeValues, atOnce, func(c *session, ctx context.Context, _ protocol.None) error {
		return c.backend.NeedLargeValues(ctx)
	})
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

// WorkerName implements backend.Worker.
func (d *consumer) WorkerName() string { return d.s.workerName }

var errOldClient = errtext.Errorf("the job has a value of more than %d bytes, which needs a later release of bourse in this worker: %w",
	model.MaxValueBytes, backend.ErrUnsupported)

// checkJournal returns an error if the client would take a handle in j for a value.
func (c *session) checkJournal(j model.Journal) error {
	if !c.takesHandles && j.HasLargeValue() {
		return errOldClient
	}
	return nil
}

// showJournal replaces the handles in a journal that is only shown by an explanation, if the client does not know them.
func (c *session) showJournal(j *model.Journal) {
	if c.takesHandles {
		return
	}
	*j = j.ChangeValues(func(value string) string {
		if model.IsHandle(value) {
			return fmt.Sprintf(`"bourse: this value has %d bytes, and needs a client of a later release"`, model.ValueBytes(value))
		}
		return value
	})
}
