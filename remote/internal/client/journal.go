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
	j, err := sessionCall(ctx, d.s, protocol.OpenJournal, protocol.Recording{Consumer: d.id, Ticket: t})
	return j, staleIfLost(err)
}

func (d *consumer) Record(ctx context.Context, t backend.Ticket, w model.JournalWrite) (model.JournalEntry, error) {
	r := newCall(protocol.Record, protocol.Recording{Consumer: d.id, Ticket: t, Write: w})
	r.bind(d.s)
	entry, err := exchange[model.JournalEntry](ctx, d.s.c, r, nil)
	err = staleIfLost(err)
	switch {
	case entry.Kind.Pending():
		d.mu.Lock()
		delete(d.publicTags, keyOf(t))
		d.mu.Unlock()
	case errors.Is(err, backend.ErrStaleDelivery), w.Wait > 0 && errors.Is(err, engine.ErrUnknownOutcome):
		d.markEnded(t)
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
