package server

import (
	"cmp"
	"errors"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/outbound"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// event is a backend.Event that waits for the sender.
type event struct {
	of     *consumer
	what   backend.Event
	ticket backend.Ticket
}

// maxEvents limits the unsent events of a session. It exceeds several full prefetches, so only a client that has stopped reading reaches
// it.
const maxEvents = 1 << 19

// Notify implements backend.Listener.
func (d *consumer) Notify(e backend.Event, t backend.Ticket) {
	switch e { //nolint:exhaustive // the others are passed on
	case backend.Discarding: // the client's Read reports it
		return
	case backend.Answered:
		if d.credit {
			d.answered.Store(true)
			d.Wake()
		}
		return
	case backend.HandOver:
		if d.Grace() <= 0 {
			return
		}
	case backend.OverlayAttached: // a delivery may overtake this event, so the delivery tells the client too
		d.hasOverlay.Store(true)
	}
	c := d.s
	c.mu.Lock()
	if d.claimed && !d.ready {
		d.early = append(d.early, event{d, e, t})
		c.mu.Unlock()
		return
	}
	if e == backend.Withdrew && !d.ready { // a snapshot can cause that while Attach runs; the client has no delivery yet
		c.mu.Unlock()
		return
	}
	full := len(c.outbox.events) >= maxEvents
	if !full {
		c.outbox.events = append(c.outbox.events, event{d, e, t})
	}
	c.mu.Unlock()
	c.notify()
	if full {
		c.end(ending{reason: "it does not read its events", lost: true})
	}
}

func (e *event) send() {
	d := e.of
	frame := protocol.Event{Consumer: d.id, What: e.what, Ticket: e.ticket}
	if e.what == backend.Withdrew { // Notify passes it on only if d is ready
		frame.Why = d.Withdrawn(e.ticket)
	}
	class := link.Ordered
	if e.endsWork() && e.mayOvertake() {
		class = link.Prompt
	}
	d.s.link.End(frame.AppendTo(d.s.link.BeginAs(class, protocol.FrameEvent)))
	if e.endsWork() && class == link.Ordered {
		d.transit.lastEvent = d.s.link.Position()
	}
}

// roundBytes is how much one consumer may send before the other consumers and the answers get their turn.
const roundBytes = 64 << 10

// send sends as many deliveries of d as fit, and then its state.
func (d *consumer) send() {
	d.dirty.Store(false)
	if sent := d.sent.Load(); sent != nil {
		defer d.reportSent(sent)
	}
	if d.closed.Load() || d.endReported {
		return
	}
	c, answered := d.s, d.answered.Swap(false)
	d.sendEpoch()
	if d.screen != nil {
		d.screen.sending.Lock()
		defer d.screen.sending.Unlock()
		d.screen.resume()
	}
	slab, _ := slabs.Get().(*payload.Slab) // the pool holds nothing else
	for sent := 0; !d.stopped && d.awaitedBytes == 0 && d.untaken.Load() < protocol.ConsumerWindow && !d.screen.blocks(); {
		if sent >= roundBytes || sent > 0 && c.link.Backlog() >= maxBacklog {
			d.Wake()
			break
		}
		got, err := d.Take(d.taken[:0], 1)
		d.stopped = errors.Is(err, engine.ErrClosed) // any other error is reported by Err below
		if len(got) == 0 {
			break
		}
		if got[0].Size >= outbound.Large && d.bodies != nil {
			sent += d.deliverLarge(got, slab)
		} else {
			sent += d.deliver(&got[0], slab)
		}
		slab.Rewind() // the link has a copy; reuse saves garbage collections, which scan the stacks of all clients
	}
	slabs.Put(slab)
	if err := cmp.Or(d.Err(), d.screen.err()); d.leased != nil && (errors.Is(err, backend.ErrSessionLost) || c.isNodeFailure(err)) {
		d.endReported = true
		c.endCutOff()
	} else if err != nil && !d.closed.Load() {
		d.endReported = true
		c.link.End(codec.Append(wire.AppendUvarint(c.link.Begin(protocol.FrameEnded), d.id), err))
		c.unregister(d) // a program need not close a subscription that has ended
		c.workers.Go(func() { _ = d.close(false) })
	} else if d.credit {
		d.refresh(answered)
	}
}

var slabs = sync.Pool{New: func() any { return new(payload.Slab) }}

func (d *consumer) deliver(got *backend.Delivery, slab *payload.Slab) (bytes int) {
	d.sendEpoch() // the consumer may just have become the active one
	if d.screen != nil {
		slab = &d.screen.slab // it may hold the message for longer than the caller's slab lasts
		slab.Rewind()
	}
	var m model.Message
	details, err := d.Read(got, slab, &m)
	if err != nil && !errors.Is(err, backend.ErrUnreadable) {
		return 1 // the delivery or the consumer has ended
	}
	if d.screen != nil && err == nil && !d.screen.admits(got, &m, details) {
		return 1
	}
	return d.write(got, &m, details.Tag, protocol.Content{Deaths: details.Deaths, Err: err})
}

// write sends a delivery that has been read. tag is the public one.
func (d *consumer) write(got *backend.Delivery, m *model.Message, tag uint64, content protocol.Content) (bytes int) {
	d.lastTag[side(got.Overlay)].Store(max(got.Tag, d.lastTag[side(got.Overlay)].Load()))
	c, headers := d.s, codec.EncodeHeaders(m.Headers)
	var large *outbound.Body
	if len(m.Body) >= outbound.Large && d.bodies != nil {
		large = d.bodies.Budget().Keep(m.Body, d.bodies.Reloader(got))
		m.Body = nil // the body is the last part of the frame, and is appended below
	}
	if !c.readsStaleAt {
		got.StaleAt = 0
	}
	b := wire.AppendUvarint(c.link.Begin(protocol.FrameDelivery), d.id)
	b = protocol.AppendDelivery(b, got, tag, content, m, headers)
	if large == nil {
		bytes = c.link.End(b)
	} else {
		bytes = c.link.EndWith(b, outbound.Part{Body: large})
	}
	d.noteTransit(got)
	d.untaken.Add(int64(bytes - link.HeaderBytes))
	c.delivered.Add(1)
	return bytes
}

// pollInterval is how often an empty queue is checked for a consumer whose prefetch is used up. No event reports that a message has arrived
// in that case, but the client's pool has to know, in order to keep to the weights of its queues.
const pollInterval = 50 * time.Millisecond

// refresh sends the state of the queue if it has changed.
func (d *consumer) refresh(answered bool) {
	state, poll := protocol.State{Epoch: d.state.Epoch}, false
	for i := range 1 + side(d.hasOverlay.Load()) {
		b, _ := d.Backlog(i == 1)
		poll = poll || b.Deliverable == 0 && b.Unacked >= int(d.prefetch[i].Load())
		b.Unsynced = false // These two are not sent, since they change with every fsync.
		b.NextUnsynced = false
		state.Backlogs[i] = b
	}
	if state != d.state || answered {
		d.state = state
		state.Answered = answered
		d.sendState(&state)
	}
	if poll && !d.polling.Swap(true) {
		time.AfterFunc(pollInterval, func() {
			d.polling.Store(false)
			d.Wake()
		})
	}
}

func (d *consumer) sendEpoch() {
	if epoch := d.Epoch(); epoch != d.state.Epoch {
		d.state.Epoch = epoch
		d.sendState(&d.state)
	}
}

func (d *consumer) sendState(s *protocol.State) {
	d.s.link.End(s.AppendTo(wire.AppendUvarint(d.s.link.Begin(protocol.FrameState), d.id)))
}

// sendSettings sends the new settings to the consumers whose queues have been updated. It runs before each round of deliveries and answers,
// and with every ping.
func (c *session) sendSettings() {
	t := c.backend.Known()
	if t == c.topology {
		return
	}
	c.topology = t
	for _, d := range c.listConsumers(false) {
		if def, ok := t.QueueByID(d.info.Queue.ID); ok && !def.Settings.Equal(d.settings) {
			d.settings = def.Settings
			c.link.End(codec.Append(wire.AppendUvarint(c.link.Begin(protocol.FrameSettings), d.id), def))
		}
	}
}
