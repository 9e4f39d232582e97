package server

import (
	"time"

	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// outbox holds the work that is waiting for the sender.
type outbox struct {
	dirty     []*consumer
	extending []*consumer // see askExtension
	events    []event
	answers   []*request
	ping      *time.Duration

	keptEvents, keptAnswers int // how many at the front sendOvertaking has already passed over
}

// run is the sender goroutine.
func (c *session) run() {
	c.log.Debug("a client has connected", "client", c.who.ID, "name", c.who.Name, "address", c.who.Address)
	c.mu.Lock()
	c.lease = time.AfterFunc(c.Lease/2, c.checkLease)
	c.mu.Unlock()
	var spare outbox
	for {
		select {
		case <-c.wake:
			if c.link.Backlog() < maxBacklog {
				c.send(&spare)
			} else {
				c.sendOvertaking()
			}
			c.link.Flush()
		case <-c.over:
			c.finishSession(&spare)
			c.releaseBodies()
			return
		}
	}
}

// send empties the outbox into the link. The memory of spare is reused for the next outbox.
func (c *session) send(spare *outbox) {
	c.mu.Lock()
	if !c.connected { // a delivery that stays in the backend counts no failure if the client is gone
		c.mu.Unlock()
		return
	}
	box := c.outbox
	c.outbox = *spare
	for _, r := range box.answers {
		c.budgets[r.class].Remove(r.bytes)
	}
	c.mu.Unlock()
	c.sendSettings()
	for i := range box.events { // they concern deliveries of earlier rounds
		box.events[i].send()
	}
	c.serveWaiting() // before small deliveries fill the link
	for _, d := range box.dirty {
		d.send()
	}
	c.serveWaiting() // for the consumers that have just joined the wait queue
	for _, d := range box.extending {
		d.extendInTransit()
	}
	c.sendAnswers(box.answers)
	if box.ping != nil {
		c.reportIdle()
		c.sendPong(*box.ping)
		*spare = outbox{}
		return
	}
	clear(box.dirty)
	clear(box.events)
	clear(box.answers)
	*spare = outbox{dirty: box.dirty[:0], events: box.events[:0], answers: box.answers[:0]}
}

func (c *session) sendAnswers(all []*request) {
	for len(all) > 0 {
		if r := all[0]; r.answer != nil {
			b := wire.AppendUvarint(c.link.BeginAs(r.answerClass(), protocol.FrameAnswer), r.id)
			c.link.EndWith(append(b, r.answer...), r.parts...)
			all = all[1:]
			if r.sent != nil {
				r.sent()
			}
			continue
		}
		b := c.link.Begin(protocol.FrameConfirms)
		for ; len(all) > 0 && all[0].answer == nil; all = all[1:] {
			b = wire.AppendUvarint(b, all[0].id)
		}
		c.link.End(b)
	}
}
