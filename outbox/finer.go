package outbox

import (
	"context"
	"errors"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/jobs/pool"
)

// The key of a job is the same at all ends of a flow, and can change for a unique job from outside the outbox. Such jobs get further
// records; see package identity. A table may hold only the key of such a job, so that key is recorded too, and counts.

// endOf returns the end of a flow for which d runs, or nil if d is no OnEnd.
func (b *Box) endOf(ctx context.Context, d *bourse.Delivery) (*identity.End, error) {
	m := backend.MessageOf(&d.Message)
	id, ok := identity.FlowOfOnEnd(m)
	if !ok {
		return nil, nil
	}
	report, err := b.parts.Backend.Flow(ctx, backend.FlowQuery{ID: id})
	// The worker of a dead-letter queue may have no permission for the flow, and then goes by the dead letter.
	if err != nil && !errors.Is(err, bourse.ErrNotFound) && !errors.Is(err, backend.ErrDenied) {
		return nil, errorf("ask flow %q which of its ends this is: %w", id, err)
	}
	end := identity.EndOf(m, &report.Flow)
	// A handler that has lost its delivery may belong to an earlier end, and must not take the record of this one.
	unacked, _, _ := pool.UnackedOf(d)
	if err := unacked.Check(); end.Resumed > 0 && errors.Is(err, bourse.ErrStaleDelivery) {
		return nil, err
	}
	return &end, nil
}

// firstAtEnd reports whether an OnEnd is new at this end of its flow. key is its key at every end, and newKey whether that was new.
func (t *Tx) firstAtEnd(ctx context.Context, d *bourse.Delivery, end identity.End, key []byte, newKey bool) (bool, error) {
	first, err := t.record(ctx, end.Key(key))
	if err != nil || !first {
		return false, err
	}
	firstWithEnd, err := t.record(ctx, identity.AnyEndKey(key))
	if err != nil {
		return false, err
	}
	first, err = t.beforeFinalEnd(ctx, end, key)
	switch {
	case err != nil || !first:
		return false, err
	case newKey || end.Resumed == 0:
		return newKey, nil
	case !firstWithEnd:
		return true, nil
	}
	applied, err := t.appliedWithoutEnd(ctx, d, key)
	return !applied, err
}

// beforeFinalEnd reports whether the final end of a flow has not been recorded yet, and records it if it is this one.
func (t *Tx) beforeFinalEnd(ctx context.Context, end identity.End, key []byte) (bool, error) {
	final := identity.FinalKey(key)
	if end.Final {
		return t.record(ctx, final)
	}
	found, err := t.finds(ctx, clause{text: "SELECT 1 AS v FROM " + t.box.tables.once + " WHERE id = ?", args: []any{final}})
	return !found, err
}

// appliedWithoutEnd reports whether a record of an OnEnd that names no end is from this end of its flow. In doubt it is.
func (t *Tx) appliedWithoutEnd(ctx context.Context, d *bourse.Delivery, key []byte) (bool, error) {
	switch {
	case len(d.Deaths) > 0:
		return true, nil
	case !d.Redelivered():
		return false, nil
	}
	return t.finds(ctx, clause{
		text: "SELECT 1 AS v FROM " + t.box.tables.once + " WHERE id = ? AND created >= ?", args: []any{key, d.EnqueuedAt.UnixMicro()},
	})
}

// originKeyOf returns the second key of a unique job from outside the outbox. It returns nil for other jobs, and if the queue cannot say.
// A dead letter has none, since its origin may date from its replay.
func originKeyOf(ctx context.Context, d *bourse.Delivery) ([]byte, error) {
	m := backend.MessageOf(&d.Message)
	unacked, _, _ := pool.UnackedOf(d)
	if !identity.GoesByArrival(m) || len(d.Deaths) > 0 || unacked.Check() != nil {
		return nil, nil
	}
	opened, err := unacked.Consumer.OpenJournal(ctx, unacked.Ticket)
	if err != nil {
		return nil, errorf("ask the queue which run of the unique job this is: %w", err)
	}
	return identity.OriginKey(d.Queue, m, opened.Journal), nil
}

// recordJob records d, and reports whether it is new.
func (t *Tx) recordJob(ctx context.Context, d *bourse.Delivery) (bool, error) {
	origin, err := originKeyOf(ctx, d)
	if err != nil {
		return false, err
	}
	first, err := t.record(ctx, jobKey(d))
	if err != nil || origin == nil {
		return first, err
	}
	newOrigin, err := t.record(ctx, origin) // a repair can change it, but not the time of arrival
	return first && newOrigin, err
}
