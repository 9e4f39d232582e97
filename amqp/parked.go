package amqp

import (
	"context"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// A parked message also needs the permission read for the queue that it comes from; see backend.ParkedAccess.

// refusalGrace is how long a consumer that has reached a forbidden message has to settle the messages before it. Closing its channel at
// once would requeue those, and they would never leave the queue. A no-ack consumer would lose them instead, since client libraries such as
// amqp091-go drop their buffered deliveries with the channel. Nothing shows when it has read them, so it gets the whole time.
const refusalGrace = 2 * time.Second

func (a *Access) reads(queue string) bool { return a.allows(mayRead, queue) }

// parkedCheck checks the deliveries of one consumer or get. The zero value is ready for use.
type parkedCheck struct {
	access   *backend.ParkedAccess
	rechecks uint64 // currentAccess.rechecks when access was made
	passed   bool   // the client may have got a parked message
}

// check returns an error if the client of c may not have d.
func (p *parkedCheck) check(c *connection, d *bourse.Delivery) error {
	if d.Queue != bourse.ParkingQueue {
		return nil
	}
	if now := c.access.rechecks.Load(); p.access == nil || now != p.rechecks {
		p.rechecks = now
		p.access = backend.NewParkedAccess(backend.PartsOf(c.broker).Backend, c.access.Load().reads)
	}
	deaths := make([]model.Death, len(d.Deaths))
	for i := range deaths {
		deaths[i] = model.Death(d.Deaths[i])
	}
	err := p.access.Check(c.ctx, backend.MessageOf(&d.Message), deaths)
	p.passed = p.passed || err == nil
	return err
}

// refuse ends a source that has reached a message which its client may not have. d is that message, or nil if a remote server has withheld
// it. The message and those behind it return to the queue as if they had never left it.
func (s *source) refuse(d *bourse.Delivery, why error) {
	ch := s.consumer.channel
	c := ch.conn
	s.refused = true
	suspended := s.prepareEnd()
	if d != nil {
		backend.UnackedOf(d).Undo()
	}
	if suspended {
		s.requeueUnsent()
	}
	grace, cancel := c.timers.within(c.delivering, refusalGrace)
	defer cancel()
	if !s.awaitSettled(grace, cancel) {
		ch.fail(why, 0)
	}
}

// awaitSettled waits until the client has settled the deliveries of s, or ctx ends. It reports whether s was stopped, which calls cancel.
func (s *source) awaitSettled(ctx context.Context, cancel context.CancelFunc) (stopped bool) {
	c := s.consumer.channel.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.stopped {
		return true
	}
	s.taking = false // otherwise each ack would interrupt the wait
	s.interrupt()
	s.interrupt = cancel
	c.mu.Unlock()
	if s.consumer.noAck && s.parked.passed {
		<-ctx.Done()
	} else {
		_ = backend.ConsumerOf(s.subscription).Drain(ctx) // closing the channel requeues what is left
	}
	c.mu.Lock()
	return s.stopped
}
