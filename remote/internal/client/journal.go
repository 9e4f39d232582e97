package client

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func (d *consumer) OpenJournal(ctx context.Context, t backend.Ticket) (model.OpenedJournal, error) {
	return deliveryQuery(ctx, d, t, protocol.OpenJournal, protocol.Recording{Consumer: d.id, Ticket: t})
}

func (d *consumer) Record(ctx context.Context, t backend.Ticket, w model.JournalWrite) (model.JournalEntry, error) {
	args := protocol.Recording{Consumer: d.id, Ticket: t, Write: w}
	entry, suspended, err := deliveryCall(ctx, d, t, w.MayEndDelivery(), protocol.Record, args)
	if suspended {
		entry = model.JournalEntry{Kind: w.Kind, Name: w.Name, Value: w.Value}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if entry.Kind.EndsDelivery() {
		delete(d.publicTags, keyOf(t))
		d.lease.forget(t)
		return entry, err
	}
	d.reopenLocked(t)
	if errors.Is(err, backend.ErrStaleDelivery) || w.MayEndDelivery() && errors.Is(err, engine.ErrUnknownOutcome) {
		d.markLocked(t, d.over[keyOf(t)])
	}
	return entry, err
}

func (c *Client) Signal(ctx context.Context, s backend.JobSignal) error {
	value, err := s.Stored()
	if err != nil {
		return err
	}
	s.Value = []byte(value)
	r := newCall(protocol.Signal, s)
	_, err = exchange[protocol.None](ctx, c, r, nil)
	// The signal of an earlier session may be why the job has ended, so the error must not match what says that nothing was stored.
	if (errors.Is(err, engine.ErrNotFound) || errors.Is(err, backend.ErrSignalDead)) && !r.unknownSince.IsZero() {
		return errtext.Errorf("%w: %w, and the job has ended since", engine.ErrUnknownOutcome, protocol.ErrDisconnected)
	}
	return err
}
