package replica

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// The machine has only handles for the long values of jobs. A query takes their places under the replica lock, and reads without it.

// readTries is how often a query looks for a value. A read fails if the job has given the value up meanwhile.
const readTries = 3

// readValues calls look under the lock, and then the function that look returns, unless that is nil. The error is ErrQueueGone, or that of
// a value which cannot be read.
func (c *core) readValues(queue model.QueueID, look func(*machine.Queue) func(*payload.Values)) (err error) {
	for range readTries {
		var read func(*payload.Values)
		if !c.state.InQueue(queue, func(q *machine.Queue) { read = look(q) }) {
			return engine.ErrQueueGone
		}
		if read == nil {
			return nil
		}
		values := c.log.Values()
		read(values)
		err = values.Err
		if err == nil {
			break
		}
	}
	return err
}

// results is the texts of a query that stand for results in the log.
type results map[*string]model.Span

// noteLocked adds *text if it is the handle of a result of q.
func (r *results) noteLocked(q *machine.Queue, text *string) {
	span, stored := q.ResultAt(*text)
	if !stored {
		return
	}
	if *r == nil {
		*r = results{}
	}
	(*r)[text] = span
}

// read replaces each handle by its result.
func (r results) read(v *payload.Values) {
	for text, span := range r {
		*text = v.At(span)
	}
}

// showValues reads the progress and the short values of a journal. Queries leave out the long ones, since a journal may have 16 MiB.
func showValues(v *payload.Values, pins model.Pins, progress *string, j *model.Journal) {
	*progress = v.Of(*progress, pins)
	*j = v.Journal(*j, pins, model.MaxValueBytes)
}

// readItem reads the values of a message that was just found. One that cannot be read is left out, so that the message can still be shown.
func (b *Browser) readItem(m *backend.Browsed) {
	if !m.HasRecord && len(m.Journal) <= model.MaxValueBytes {
		return
	}
	var pins model.Pins
	b.state.InQueue(m.QueueID, func(q *machine.Queue) { pins = q.Pins(m.Position.Number()) })
	showValues(b.log.Values(), pins, &m.Progress, &m.Journal)
	if model.IsHandle(m.Progress) { // it was replaced meanwhile
		m.Progress = ""
	}
}

var (
	callCarried = newHostCall("carried", browserOf, func(b *Browser, _ context.Context, req peekRequest) (model.Carried, error) {
		return b.readCarried(req.Queue, req.Position)
	})
	callValue = newHostCall("value", jobsOf, (*Jobs).readValue)
)

// Carried returns what a message that was just found takes along into another queue.
func (b *Browser) Carried(ctx context.Context, m *backend.Browsed) (model.Carried, error) {
	if !m.HasRecord && !m.Journal.HasLargeValue() { // m has it all
		return model.Carried{Progress: m.Progress, Journal: m.Journal}, nil
	}
	return callCarried.do(ctx, b, peekRequest{Queue: m.QueueID, Position: m.Position})
}

func (c *core) readCarried(queue model.QueueID, p model.Position) (carried model.Carried, _ error) {
	err := c.readValues(queue, func(q *machine.Queue) func(*payload.Values) {
		stored, pins := q.Carried(p)
		return func(v *payload.Values) { carried = v.Carried(stored, pins) }
	})
	return carried, err
}

// valueRequest asks for a value in the journal of a delivery.
type valueRequest struct {
	Delivery unackedDelivery
	Handle   string
}

func (j *Jobs) readValue(ctx context.Context, req valueRequest) (string, error) {
	value, err := j.unackedValue(&req)
	if err != nil && j.log.AwaitCurrent(ctx) == nil { // a proxy may ask a host that lags behind
		return j.unackedValue(&req)
	}
	return value, err
}

func (j *Jobs) unackedValue(req *valueRequest) (value string, _ error) {
	d, unacked := &req.Delivery, false
	err := j.readValues(d.Queue, func(q *machine.Queue) func(*payload.Values) {
		var opened model.OpenedJournal
		opened, unacked = q.UnackedJournal(d.Consumer, d.Ticket.Tag, d.Ticket.Slot)
		span, pinned := d.pinsIn(q).Find(req.Handle)
		return func(v *payload.Values) {
			if pinned {
				value = v.At(span)
			} else {
				value = opened.Journal.InlineValue(req.Handle)
			}
		}
	})
	switch {
	case err != nil:
		return "", err
	case !unacked:
		return "", backend.ErrStaleDelivery
	case value == "":
		return "", errValueReplaced
	}
	return value, nil
}

var errValueReplaced = errtext.Errorf("the job no longer has this value: %w", engine.ErrNotFound)

func (d *unackedDelivery) pinsIn(q *machine.Queue) model.Pins {
	return q.Pins(q.UnackedPosition(d.Consumer, d.Ticket.Tag, d.Ticket.Slot).Number())
}

// readSignals returns a batch with the values of its signals, since their handles mean nothing in another log.
func (t *Transfers) readSignals(batch *machine.EventBatch) (*machine.EventBatch, error) {
	values := t.log.Values()
	whole := batch.WithSignals(func(value string) string {
		if !model.IsHandle(value) {
			return value
		}
		var span model.Span
		held := false
		t.state.InQueue(batch.From, func(q *machine.Queue) { span, held = q.SignalAt(value) })
		if held && span.Ref == 0 {
			return ""
		}
		return values.At(span)
	})
	return &whole, values.Err
}
