package bourse

import (
	"cmp"
	"context"
	"errors"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// Submitted describes a message that Submit or SubmitBatch has published.
type Submitted struct {
	ID string `json:"id"` // Message.ID, which is generated if the message had none
	// Duplicate reports that the message was not added, because its queue remembers the ID (see Dedup). A message for several queues is a
	// duplicate if it is one in all of them. Dedup.OnDuplicate has been applied to the original.
	//
	// A client of package remote that resends a publish to another server cannot learn what the first server did, and may report false.
	Duplicate bool `json:"duplicate,omitzero"`
}

// Submit is Enqueue, and also reports whether m was a duplicate. Errors are those of Enqueue, and the ID is returned with
// ErrUnknownOutcome too. Many concurrent calls of Enqueue are somewhat cheaper, because the broker batches those with bodies below 16 KiB.
func (b *Broker) Submit(ctx context.Context, queue string, m Message) (Submitted, error) {
	b.noteOptionsOfJob(queue, &m)
	m.Exchange = ""
	m.RoutingKey = queue
	m.MoreKeys = nil
	m.Mandatory = true
	got := b.backend.Submit(ctx, []model.Message{*m.plain()})[0]
	return submittedOf(&m, &got), enqueueError(queue, got.Err)
}

// SubmitBatch is PublishBatch, and also returns the ID of each message and whether it was a duplicate, in the order of ms. A message can
// be the duplicate of an earlier one in the same batch.
//
// The result has an element for each message even with a *BatchError. For a message that was not stored, the element is the zero value.
// After ErrUnknownOutcome it has the ID, so that you can retry.
func (b *Broker) SubmitBatch(ctx context.Context, ms []Message) ([]Submitted, error) {
	if len(ms) == 0 {
		return nil, nil
	}
	b.noteOptionsOfAll(ms)
	all, errs := make([]Submitted, len(ms)), make([]error, len(ms))
	for i, got := range b.backend.Submit(ctx, plainMessages(ms)) {
		all[i] = submittedOf(&ms[i], &got)
		errs[i] = publishError(got.Err)
	}
	if cmp.Or(errs...) != nil {
		return all, errorf("publish a batch: %w", &BatchError{Errs: errs})
	}
	return all, nil
}

func submittedOf(m *Message, got *backend.Submitted) Submitted {
	rejected, _ := errors.AsType[*backend.RejectedError](got.Err)
	switch {
	case got.Err != nil && !errors.Is(got.Err, ErrUnknownOutcome) && (rejected == nil || rejected.Stored == 0):
		return Submitted{}
	case m.ID != "":
		return Submitted{ID: m.ID, Duplicate: got.Duplicate}
	}
	return Submitted{ID: got.Made.String(), Duplicate: got.Duplicate}
}
