package server

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/outbound"
	"github.com/boursemq/bourse/internal/payload"
)

// waitQueue holds the consumers of a session whose next delivery is large and has to wait for room, in the broker's outbound.Budget or
// in the link. The delivery stays in the backend meanwhile, and the sender continues with everything else. It is owned by the sender.
type waitQueue struct {
	consumers []*consumer
	room      *outbound.Reservation // requested for the first consumer; may be nil
	served    *consumer             // the consumer that may use room now
}

// deliverLarge is like deliver, for a large message. If there is no room, it returns the delivery to the backend and puts d in the waiting
// line.
func (d *consumer) deliverLarge(got []backend.Delivery, slab *payload.Slab) (bytes int) {
	line, size := &d.s.waiting, int64(got[0].Size)
	var room *outbound.Reservation
	switch {
	case line.served == d:
		line.served = nil
		room = line.room
	case len(line.consumers) == 0 && d.s.link.Backlog() < maxBacklog:
		room = d.bodies.Budget().TryReserve(size)
	}
	if room == nil {
		d.PutBack(got)
		d.awaitedBytes = size
		line.consumers = append(line.consumers, d)
		return 0
	}
	defer room.Release()
	return d.deliver(&got[0], slab)
}

// serveWaiting lets the consumers in the wait queue send, as far as there is room. A session requests room only while its link can take a
// message, so a client that has stopped reading does not block the other sessions that wait for the budget.
func (c *session) serveWaiting() {
	line := &c.waiting
	for len(line.consumers) > 0 && c.link.Backlog() < maxBacklog {
		d := line.consumers[0]
		if line.room == nil {
			line.room = d.bodies.Budget().Request(d.awaitedBytes, c.notify)
		}
		if !line.room.Claim() {
			return
		}
		line.consumers = slices.Delete(line.consumers, 0, 1)
		line.served = d
		d.awaitedBytes = 0
		d.send()
		line.served = nil
		line.room.Release() // the delivery may have ended meanwhile
		line.room = nil
	}
}

// awaitSent waits until the sender has sent the deliveries in d's buffer, as far as the client has room for them. Otherwise an answer could
// overtake a delivery in the wait queue, and WorkOne would conclude that its queue is empty.
func (d *consumer) awaitSent(ctx context.Context) error {
	sent := make(chan struct{})
	if !d.sent.CompareAndSwap(nil, &sent) {
		return nil // no client has two such calls at a time
	}
	d.Wake()
	select {
	case <-sent:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// reportSent ends awaitSent, unless d is in the wait queue, or waits for a permission.
func (d *consumer) reportSent(sent *chan struct{}) {
	if d.awaitedBytes == 0 && !d.screen.undecided() {
		d.sent.Store(nil)
		close(*sent)
	}
}

// answerCopies is the number of times that a body is copied on its way into an answer: Get encodes a delivery, and then the result that
// holds it.
const answerCopies = 2

// releaseBodies returns a session's large bodies to the broker's budget, once its sender has ended.
func (c *session) releaseBodies() {
	c.link.Close()
	c.waiting.room.Release()
	c.mu.Lock()
	unsent := c.outbox.answers
	c.mu.Unlock()
	for _, r := range unsent {
		for _, p := range r.parts {
			p.Body.Release()
		}
	}
}

// bodyGone ends a session whose stream cannot continue because a large body can no longer be read. The client reconnects, and its
// deliveries count no failure.
func (c *session) bodyGone(err error) {
	if c.end(ending{reason: err.Error(), keeps: true}) {
		c.log.Warn("ending the session of a client", "client", c.who.ID, "name", c.who.Name, "err", err)
	}
}
