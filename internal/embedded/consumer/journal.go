package consumer

import (
	"cmp"
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// UnackedJournal is what a replica knows about the journal of a delivery. It is sent to other nodes, so the names of its fields must not
// change.
type UnackedJournal struct {
	Opened       model.OpenedJournal
	DurableQueue bool           // see machine.Queue.RunsDurableJobs
	Position     model.Position // of the message
}

func (c *Consumer) OpenJournal(ctx context.Context, t backend.Ticket) (model.OpenedJournal, error) {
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
	from := c.side(t.Overlay)
	var a logapi.Answer
	var err error
	if w.Kind == model.EntryContinued {
		a, err = c.beginAnew(ctx, t, &w)
	} else {
		record := machine.Record{Queue: c.queue.ID, Consumer: from.id, Tag: t.Tag, Slot: t.Slot, JournalWrite: w}
		a, err = from.log.Call(ctx, commandlog.DurablyEarlyEvenIfLow, record.AppendTo)
	}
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
		entry, err = c.withShortValue(ctx, t, machine.DecodeRecorded(w.Name, a.Data), w.Value)
	}
	if entry.Kind.EndsDelivery() || a.Code == machine.AnswerStale { // the second may follow a suspension whose answer was lost
		from.deliveryEnded(t.Tag)
		from.notify(backend.Answered)
	}
	return entry, err
}

// withShortValue replaces the handle of a short value with the value. written is the value that was to be recorded.
func (c *Consumer) withShortValue(ctx context.Context, t backend.Ticket, e model.JournalEntry, written string) (model.JournalEntry, error) {
	handle := e.Payload()
	switch {
	case !model.IsHandle(handle) || model.ValueBytes(handle) > model.MaxValueBytes:
		return e, nil
	case model.EqualValues(handle, written):
		return e.WithPayload(written), nil
	}
	value, err := c.JournalValue(ctx, t, handle)
	return e.WithPayload(value), err
}

func (c *Consumer) JournalValue(ctx context.Context, t backend.Ticket, handle string) (string, error) {
	from := c.side(t.Overlay)
	return from.set.replica.Value(ctx, c.queue.ID, from.id, t, handle)
}

// Carried returns what a result of StoredMessage takes along into another queue.
func (c *Consumer) Carried(ctx context.Context, t backend.Ticket, m *backend.Browsed) (model.Carried, error) {
	return c.side(t.Overlay).set.replica.Carried(ctx, m)
}

// beginAnew proposes the message of a delivery with the body of w. The handler may have modified its own copy, so the log provides it.
func (c *Consumer) beginAnew(ctx context.Context, t backend.Ticket, w *model.JournalWrite) (logapi.Answer, error) {
	from := c.side(t.Overlay)
	if limit := from.set.env.MaxBodyBytes; len(w.Value) > limit {
		return logapi.Answer{}, engine.Invalid("arguments", "have %d bytes, the limit Options.MaxBodyBytes is %d", len(w.Value), limit)
	}
	m, found, err := c.StoredMessage(ctx, t)
	if errors.Is(err, backend.ErrStaleDelivery) || err == nil && !found {
		return logapi.Answer{Code: machine.AnswerStale}, nil
	}
	if err != nil {
		return logapi.Answer{}, err
	}
	m.Message.Body = []byte(w.Value)
	body := from.log.Compress(m.Message.Body)
	defer payload.Release(body)
	head := model.Continue{Queue: c.queue.ID, Consumer: from.id, Tag: t.Tag, Slot: t.Slot, Job: w.Job}
	return from.log.Call(ctx, commandlog.DurablyEarlyEvenIfLow, func(dst []byte, at model.Instant) []byte {
		return model.AppendCompressed(model.AppendTargets(head.AppendTo(dst, at), nil), &m.Message, body, model.MessageID{}, m.Deaths)
	})
}

// StoredMessage returns the message of a delivery as its queue has it. found is false if it has just left the queue.
func (c *Consumer) StoredMessage(ctx context.Context, t backend.Ticket) (m backend.Browsed, found bool, err error) {
	from := c.side(t.Overlay)
	j, err := from.set.replica.Journal(ctx, c.queue.ID, from.id, t)
	if err != nil || j.Position.State == 0 {
		return m, false, err
	}
	m, err = from.set.replica.Peek(ctx, c.queue.ID, j.Position)
	if errors.Is(err, engine.ErrNotFound) {
		return m, false, nil
	}
	err = cmp.Or(err, m.Err)
	return m, err == nil, err
}
