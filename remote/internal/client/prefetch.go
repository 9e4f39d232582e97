package client

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// buffer holds the deliveries that have arrived and have not been read yet. Here Delivery.Ref holds the size of a delivery's frame.
type buffer struct {
	waiting  []backend.Delivery // the deliveries from waiting[first] on have not been taken yet
	first    int
	contents map[deliveryKey][]byte // the undecoded rest of each frame; Read decodes it
	freed    int64                  // bytes that have left the buffer and are not yet reported to the server
	halted   bool                   // Stop has emptied the buffer, and it stays empty
	exempt   bool                   // ExemptUnsent is on
	recall   func() bool            // stops the timer of recallOverdue; nil: none is set

	extended map[deliveryKey]protocol.Extended // for deliveries that have not arrived yet; nil until it is needed
}

// deliveryKey is a ticket without its slot, which events do not carry. It is one number, for which maps are faster.
type deliveryKey uint64

func keyOf(t backend.Ticket) deliveryKey { return deliveryKey(t.Tag<<1 | uint64(side(t.Overlay))) }

func (k deliveryKey) tag() uint64   { return uint64(k >> 1) }
func (k deliveryKey) overlay() bool { return k&1 != 0 }

func (d *consumer) arrive(r *wire.Reader, bytes int) {
	got := backend.Delivery{Ref: logapi.Ref(bytes)}
	protocol.DecodeDelivery(r, &got)
	content := r.Rest()
	if got.Overlay {
		d.notify(protocol.Event{What: backend.OverlayAttached, Ticket: backend.Ticket{Overlay: true}})
	}
	d.mu.Lock()
	if d.ended != nil || r.Err() != nil {
		d.mu.Unlock()
		return
	}
	if d.first > 0 && len(d.waiting) == cap(d.waiting) {
		d.waiting = d.waiting[:copy(d.waiting, d.waiting[d.first:])]
		d.first = 0
	}
	d.applyExtendedLocked(&got)
	d.setBusyLocked(true)
	public, _ := binary.Uvarint(content)
	d.lease.arrived(got.Ticket, public)
	d.contents[keyOf(got.Ticket)] = content
	d.waiting = append(d.waiting, got)
	wake := len(d.waiting)-d.first == 1
	if d.recall == nil && !d.credit { // a pool leaves nothing in the buffer
		d.setRecallLocked(got.Recall)
	}
	d.mu.Unlock()
	if wake {
		d.listener.Wake()
	}
}

// freeLocked records that a delivery has left the buffer.
func (d *consumer) freeLocked(got *backend.Delivery) {
	d.freed = d.freed + int64(got.Ref)
	got.Ref = 0
	d.reportFreedLocked()
}

// reportFreedLocked tells the server once a quarter of the window has left the buffer. The server may then send more.
func (d *consumer) reportFreedLocked() {
	if d.freed >= protocol.ConsumerWindow/4 && d.liveLocked() {
		d.commandLocked(protocol.Command{Op: protocol.OpTaken, Number: d.freed})
		d.freed = 0
	}
}

func (d *consumer) Take(dst []backend.Delivery, limit int) (_ []backend.Delivery, err error) {
	d.mu.Lock()
	if !d.credit {
		err = d.ended
		if err == nil && d.stopped != nil {
			err = engine.ErrClosed
		}
	}
	for ; err == nil && limit > 0 && d.first < len(d.waiting); limit-- {
		d.freeLocked(&d.waiting[d.first])
		dst = append(dst, d.waiting[d.first])
		d.first++
	}
	more := d.first < len(d.waiting)
	if !more {
		d.waiting = d.waiting[:0]
		d.first = 0
	}
	d.mu.Unlock()
	if more || err != nil {
		d.listener.Wake() // wakes the next goroutine that waits for a delivery
	}
	return dst, err
}

func (d *consumer) Peek() (first backend.Delivery, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	ok = d.first < len(d.waiting)
	if ok {
		first = d.waiting[d.first]
	}
	return first, ok
}

func (d *consumer) Read(got *backend.Delivery, _ *payload.Slab, m *model.Message) (backend.Details, error) {
	key := keyOf(got.Ticket)
	d.mu.Lock()
	frame, ok := d.contents[key]
	delete(d.contents, key)
	ended, expired := d.ended, d.expiredLocked()
	if !got.Overlay {
		d.lastRead = max(d.lastRead, got.Tag)
	}
	if !ok && !d.pulled { // the delivery was withdrawn; only this command frees its message group
		d.commandLocked(protocol.Command{Op: protocol.OpAbandon, Settlement: backend.Settlement{Ticket: got.Ticket}})
	}
	d.mu.Unlock()
	if !ok || expired {
		return backend.Details{}, cmp.Or(ended, backend.ErrStaleDelivery)
	}
	tag, content, err := protocol.DecodeContent(frame, m)
	if err != nil {
		content.Err = errtext.Errorf("%w: the server has sent a malformed delivery", backend.ErrUnreadable)
	}
	if content.Err != nil {
		d.markEnded(got.Ticket)
		d.listener.Notify(backend.Discarding, got.Ticket)
		return backend.Details{}, content.Err
	}
	if tag != got.Tag || got.Overlay {
		d.noteTag(key, tag)
	}
	return backend.Details{Queue: d.info.Queue.DeclaredName(), Tag: tag, Deaths: content.Deaths}, nil
}

func (d *consumer) PutBack(ds []backend.Delivery) {
	d.mu.Lock()
	ds = slices.DeleteFunc(ds, func(got backend.Delivery) bool { return d.contents[keyOf(got.Ticket)] == nil })
	d.waiting = slices.Concat(ds, d.waiting[d.first:])
	d.first = 0
	if d.halted {
		d.releaseLocked(func(*backend.Delivery) bool { return true })
	}
	d.mu.Unlock()
	d.listener.Wake()
}

// removeLocked takes the waiting deliveries that match out of the buffer, and returns their tickets.
func (d *consumer) removeLocked(match func(*backend.Delivery) bool) (removed []backend.Ticket) {
	rest := slices.DeleteFunc(d.waiting[d.first:], func(got backend.Delivery) bool {
		if !match(&got) {
			return false
		}
		removed = append(removed, got.Ticket)
		delete(d.contents, keyOf(got.Ticket))
		d.freeLocked(&got)
		return true
	})
	d.waiting = d.waiting[:d.first+len(rest)]
	return removed
}

// releaseLocked requeues the waiting deliveries that match, without a failure.
func (d *consumer) releaseLocked(match func(*backend.Delivery) bool) {
	release := backend.Settlement{Verdict: model.SettleRelease}
	if d.credit {
		release.Pause = model.NotStarted
	}
	if d.exempt {
		release = backend.UnsentRelease(backend.Ticket{})
	}
	for _, release.Ticket = range d.removeLocked(match) {
		d.commandLocked(protocol.Command{Op: protocol.OpSettle, Settlement: release})
	}
}

func (d *consumer) ExemptUnsent(on bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.exempt = on
}

// requeueUnsentLocked empties the buffers of a suspended consumer. The server would count the deliveries that it requeues from its own
// buffer, so they are fetched first, until none comes. The lock is released meanwhile.
func (d *consumer) requeueUnsentLocked() {
	for more := true; more; {
		d.mu.Unlock()
		d.AwaitSteps()
		d.mu.Lock()
		more = d.first < len(d.waiting)
		d.releaseLocked(func(*backend.Delivery) bool { return true })
	}
}

func (d *consumer) RequeueBuffered() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.exempt {
		d.requeueUnsentLocked()
		return
	}
	d.commandLocked(protocol.Command{Op: protocol.OpGiveBack})
	d.releaseLocked(func(got *backend.Delivery) bool { return !got.Overlay })
}

func (d *consumer) dropBufferLocked() {
	d.waiting = nil
	d.first = 0
	clear(d.contents)
	if d.recall != nil {
		d.recall()
	}
}

func (d *consumer) setRecallLocked(at model.Instant) {
	d.recall = d.c.Clock.AtInstant(min(at, model.Never-1), d.recallOverdue)
}

// recallOverdue requeues the whole buffer if a delivery has waited there for most of its ack deadline, as package consumer does. Nobody has
// seen these messages, so they must not count a failure.
func (d *consumer) recallOverdue() {
	now := d.c.Clock.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	next := model.Never
	for _, got := range d.waiting[d.first:] {
		next = min(next, got.Recall)
	}
	d.recall = nil
	if next <= now {
		d.releaseLocked(func(*backend.Delivery) bool { return true })
	} else if next != model.Never {
		d.setRecallLocked(next)
	}
}

func (d *consumer) ExtendWaiting(by time.Duration, limit model.Instant) {
	until := d.c.Clock.Now() + model.Instant(by)
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := d.first; i < len(d.waiting); i++ {
		if got := &d.waiting[i]; got.Deadline <= limit {
			got.Recall = until - model.Instant(by/3)
			got.Deadline = until
			d.commandLocked(protocol.Command{Op: protocol.OpExtend, Settlement: backend.Settlement{Ticket: got.Ticket, Pause: by}})
		}
	}
	// The server holds back deliveries while this buffer is full, and on a slow link.
	d.commandLocked(protocol.Command{Op: protocol.OpExtendWaiting, Settlement: backend.Settlement{Pause: by}, Number: int64(limit)})
}
