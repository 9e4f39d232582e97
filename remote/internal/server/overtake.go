package server

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// sendOvertaking takes the place of send while the link is full. It sends only what may overtake the frames that are waiting there, see
// protocol.IsPrompt, and leaves the rest in the outbox.
func (c *session) sendOvertaking() {
	if c.link.Excess() >= maxBacklog {
		return
	}
	c.mu.Lock()
	box := &c.outbox
	events := c.takeOvertakingEventsLocked()
	answers := box.takePromptAnswers()
	extending, ping := box.extending, box.ping
	box.extending = nil
	box.ping = nil
	c.mu.Unlock()
	for i := range events {
		events[i].send()
	}
	for _, d := range extending {
		d.extendInTransit()
	}
	c.sendAnswers(answers)
	if ping != nil {
		c.sendPong(*ping)
	}
}

func (c *session) sendPong(sent time.Duration) {
	pong := protocol.Pong{Sent: sent, Now: c.clock.Now(), Health: c.backend.Health(), Run: c.backend.Identity().Run}
	c.link.End(codec.Append(c.link.BeginAs(link.Urgent, protocol.FramePong), pong))
	c.link.Rest()
}

// takeOvertakingEventsLocked removes the events that may overtake from the outbox. It stops at the first that ends work but has to wait,
// since those events keep their order.
func (c *session) takeOvertakingEventsLocked() (taken []event) {
	box := &c.outbox
	kept, next := box.keptEvents, box.keptEvents
	for ; next < len(box.events); next++ {
		e := box.events[next]
		if !e.endsWork() {
			box.events[kept] = e
			kept++
		} else if e.mayOvertake() {
			taken = append(taken, e)
		} else {
			break
		}
	}
	box.events = slices.Delete(box.events, kept, next)
	box.keptEvents = kept
	return taken
}

// endsWork reports whether e tells a handler that its delivery is over. A pool reads the other events together with the deliveries and
// states around them, so they keep their place.
func (e *event) endsWork() bool {
	return e.what == backend.Aborted || e.what == backend.NotExtended || e.what == backend.Withdrew || e.what == backend.Lost
}

// mayOvertake reports whether e, which ends work, would still arrive after its delivery and after earlier such events.
func (e *event) mayOvertake() bool {
	d := e.of
	return d.s.link.Passed(d.transit.lastEvent) && !d.inTransit(e.ticket)
}

func (box *outbox) takePromptAnswers() (taken []*request) {
	rest := slices.DeleteFunc(box.answers[box.keptAnswers:], func(r *request) bool {
		prompt := r.answerClass() == link.Prompt
		if prompt {
			taken = append(taken, r)
			r.s.budgets[r.class].Remove(r.bytes)
		}
		return prompt
	})
	box.keptAnswers += len(rest)
	box.answers = box.answers[:box.keptAnswers]
	return taken
}

func (r *request) answerClass() link.Class {
	switch {
	case len(r.answer) > link.MaxPromptBytes:
		return link.Bulk
	case r.prompt && len(r.parts) == 0:
		return link.Prompt
	}
	return link.Ordered
}

// awaitOrdered gives the frames that are waiting in the link half of endTimeout, and then lets the End frame overtake them. On a slow link
// it matters more that the client stops its handlers.
func (c *session) awaitOrdered() {
	defer c.link.Hurry()
	last := c.link.Position()
	if c.link.Passed(last) {
		return
	}
	late := time.NewTimer(endTimeout / 2)
	defer late.Stop()
	for c.link.Flush(); !c.link.Passed(last); c.link.Flush() {
		select {
		case <-c.wake:
		case <-late.C:
			return
		case <-c.conn.done:
			return
		}
	}
}
