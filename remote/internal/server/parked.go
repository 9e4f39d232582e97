package server

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// A parked message also needs Consume on the queue that it comes from; see backend.ParkedAccess.

func (c *session) reads(queue string) bool {
	return c.may(Access{Action: Consume, Queue: queue}) == nil
}

// visible returns the backend for one call that reads or changes messages.
func (c *session) visible() backend.Backend { return c.visibleIn(c.backend) }

func (c *session) visibleIn(b backend.Backend) backend.Backend {
	if c.Authorize == nil {
		return b
	}
	return backend.VisibleTo(c.reads, b)
}

// parkedAccess returns nil if the permission for the queue covers all its messages.
func (c *session) parkedAccess(queue string) *backend.ParkedAccess {
	if c.Authorize == nil || queue != model.ParkingQueue {
		return nil
	}
	return backend.NewParkedAccess(c.backend, c.reads)
}

// mayReadAllIn checks that the client may consume every message that a queue can have.
func (c *session) mayReadAllIn(ctx context.Context, queue string) error {
	if err := c.mayUse(ctx, Consume, queue); err != nil {
		return err
	}
	if access := c.parkedAccess(queue); access != nil {
		return access.CheckAll(ctx)
	}
	return nil
}

// checkPulled undoes the delivery of a Get if the client may not have its message.
func (d *consumer) checkPulled(ctx context.Context, queue string, m *model.Message, deaths []model.Death) error {
	access := d.s.parkedAccess(queue)
	if access == nil {
		return nil
	}
	err := access.Check(ctx, m, deaths)
	if err != nil {
		d.undo(d.taken[0].Ticket)
	}
	return err
}

// undo requeues a delivery that the client has not seen, as if it had never left its queue, and waits for the queue.
func (d *consumer) undo(t backend.Ticket) {
	s := backend.UnsentRelease(t)
	s.Sync = true
	_, _ = d.Settle(d.s.calling, s) // after an error the queue ends the delivery itself
}

// checkClaimed closes a claimed consumer that holds a parked message which the client may not have. The client chooses the tags of its
// claim, so they may include deliveries that its last server never sent.
func (c *session) checkClaimed(ctx context.Context, x *backend.Claim, claimed backend.Consumer) (err error) {
	access := c.parkedAccess(x.Queue)
	if access == nil || len(x.Tags) == 0 {
		return nil
	}
	r := backend.BrowseRequest{Queue: x.Queue, States: 1 << model.StateUnacked}
	r.Cursor.After = model.FirstPosition(model.StateReady)
	for holder := claimed.Info().ID; err == nil && !r.Cursor.Done; {
		var page []backend.Browsed
		page, r.Cursor, err = c.backend.Browse(ctx, r, nil)
		for i := 0; i < len(page) && err == nil; i++ {
			if m := &page[i]; m.Holder == holder && slices.Contains(x.Tags, m.Tag) {
				err = access.Check(ctx, &m.Message, m.Deaths)
			}
		}
	}
	if err != nil {
		_ = claimed.Close() // err says more
	}
	return err
}

// screen checks the deliveries of a consumer of the parking queue. The hook must not block the sender, so the first message from each queue
// is held while another goroutine asks. A refusal has three steps:
//
//  1. The consumer is stopped, and all that it has not sent is requeued without counting as delivered.
//  2. A subscription gets the error in place of the message, behind the deliveries that it may have.
//  3. The consumer ends with the error once those are settled. An earlier end would requeue them, and they would never leave the queue.
type screen struct {
	of       *consumer                            // fixed
	access   atomic.Pointer[backend.ParkedAccess] // replaced by renew
	held     atomic.Pointer[heldDelivery]         // stored by the sender; it stays after a refusal
	shownTag atomic.Uint64                        // the highest public tag that the client may know
	ended    atomic.Bool                          // step 3 is due
	sending  waitLock                             // held by the sender while it may have a delivery that is not in held
	slab     payload.Slab                         // owned by the sender
}

// heldDelivery is a delivery that has been read, and not sent.
type heldDelivery struct {
	got     backend.Delivery
	message model.Message
	details backend.Details

	refusal  error // written before checked is set
	checked  atomic.Bool
	reported bool // step 2 is done; owned by the sender
}

// newScreen returns nil if d needs none.
func newScreen(d *consumer) *screen {
	if d.s.parkedAccess(d.info.Queue.Name) == nil {
		return nil
	}
	s := &screen{of: d, sending: make(waitLock, 1)}
	s.renew()
	s.shownTag.Store(d.lastTag[0].Load())
	d.ExemptUnsent(true)
	return s
}

// renew forgets the answers of the hook.
func (s *screen) renew() { s.access.Store(s.of.s.parkedAccess(model.ParkingQueue)) }

// admits reports whether a delivery may be sent now. Otherwise the screen holds it.
func (s *screen) admits(got *backend.Delivery, m *model.Message, details backend.Details) bool {
	if s.access.Load().Granted(m, details.Deaths) {
		s.noteShown(details.Tag)
		return true
	}
	h := &heldDelivery{got: *got, message: *m, details: details}
	s.held.Store(h)
	s.of.s.workers.Go(func() { s.check(h) }) // ends with the consumer at the latest
	return false
}

func (s *screen) noteShown(tag uint64) { s.shownTag.Store(max(tag, s.shownTag.Load())) }

func (s *screen) check(h *heldDelivery) {
	d := s.of
	defer d.Wake()
	h.refusal = s.access.Load().Check(d.s.calling, &h.message, h.details.Deaths)
	if h.refusal == nil {
		h.checked.Store(true)
		return
	}
	d.attaching.Lock()
	if !d.closed.Load() {
		s.stopLocked()
		d.undo(h.got.Ticket)
	}
	d.attaching.Unlock()
	if d.lastTag[0].Load()+d.lastTag[1].Load() > 0 {
		h.checked.Store(true)
		d.Wake()
		_ = d.Drain(d.s.calling) // an error means that the consumer or its session ends
	}
	s.ended.Store(true)
	h.checked.Store(true)
}

// stopLocked stops the consumer, and undoes the deliveries in its buffer. The caller holds consumer.attaching.
func (s *screen) stopLocked() {
	d := s.of
	if d.bodies == nil { // the server behind this one would count what it has not sent yet
		d.AwaitSteps()
	}
	<-d.Stop()
}

// closeLocked undoes the deliveries that have not been checked, which closing the consumer would count. The caller holds
// consumer.attaching.
func (s *screen) closeLocked() {
	s.stopLocked()
	s.sending.Lock()
	defer s.sending.Unlock()
	if h := s.held.Load(); h != nil && !h.checked.Load() {
		backend.Unacked{Consumer: s.of.Consumer, Ticket: h.got.Ticket}.Undo()
	}
}

// resume sends what has become of the held delivery.
func (s *screen) resume() {
	d, h := s.of, s.held.Load()
	switch {
	case h == nil || !h.checked.Load():
	case h.refusal == nil:
		s.held.Store(nil)
		s.noteShown(h.details.Tag)
		d.write(&h.got, &h.message, h.details.Tag, protocol.Content{Deaths: h.details.Deaths})
	case !h.reported && !d.credit && !s.ended.Load():
		h.reported = true
		blank := backend.Delivery{Ticket: h.got.Ticket, Deadline: h.got.Deadline, Recall: h.got.Recall}
		d.write(&blank, new(model.Message), h.details.Tag, protocol.Content{Err: h.refusal})
	}
}

// The methods below also work on nil.

// blocks reports whether the consumer must take no further delivery.
func (s *screen) blocks() bool { return s != nil && s.held.Load() != nil }

// undecided reports whether the sender has yet to learn what becomes of the held delivery.
func (s *screen) undecided() bool {
	if s == nil {
		return false
	}
	h := s.held.Load()
	return h != nil && (!h.checked.Load() || h.refusal == nil)
}

// err returns the refusal with which the consumer has to end now, or nil.
func (s *screen) err() error {
	if s == nil || !s.ended.Load() {
		return nil
	}
	return s.held.Load().refusal
}

// hasShown reports whether an ack of all deliveries up to a public tag would spare those that the client has not got.
func (s *screen) hasShown(tag uint64) bool { return s == nil || tag <= s.shownTag.Load() }
