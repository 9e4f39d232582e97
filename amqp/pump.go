package amqp

import (
	"context"
	"errors"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/outbound"
)

// pump is the goroutine that forwards the deliveries of s to the client. It may leave a delivery in s.held, for whoever ends s.
func (s *source) pump() {
	defer close(s.done)
	ch := s.consumer.channel
	s.forward()
	if s.isForgotten() {
		s.requeueHeld()
	}
	switch err := s.subscription.Err(); {
	case errors.Is(err, bourse.ErrQueueGone):
		s.requeueHeld()
		s.onQueueGone(err)
	case err != nil:
		ch.fail(err, 0)
	case ch.conn.server.running.Err() != nil: // Shutdown may wait long for the client's acks; in other cases the reader closes s next
		if s.prepareEnd() {
			s.requeueUnsent()
		}
		_ = s.subscription.Drain(ended) // its error is that of the context
	}
}

// isForgotten reports whether nobody will close s, because its queue or one of its shards is gone.
func (s *source) isForgotten() bool {
	ch := s.consumer.channel
	ch.conn.mu.Lock()
	defer ch.conn.mu.Unlock()
	return !ch.sources.has(s)
}

// forward takes deliveries one by one, so that at most one body waits outside the write buffer. A large body is charged to the broker's
// budget, which can evict it from memory while it waits.
func (s *source) forward() {
	c := s.consumer.channel.conn
	m := frame.Method{ID: frame.BasicDeliver, ConsumerTag: s.consumer.tag}
	var account outbound.Account
	c.mu.Lock()
	defer c.mu.Unlock()
	ctx := outbound.WithAccount(s.ctx, &account)
	for alive := true; alive && s.consumer.channel.openLocked(); {
		if s.ctx.Err() != nil {
			if s.stopped || c.delivering.Err() != nil {
				break
			}
			s.ctx, s.interrupt = context.WithCancel(c.delivering)
			ctx = outbound.WithAccount(s.ctx, &account)
		}
		switch s.nextStepLocked() {
		case takeNext:
			alive = s.takeLocked(ctx, &account)
		case takeTurn:
			alive = s.takeLocked(outbound.WithAccount(new(noWait), &account), &account)
			if s.held.delivery == nil {
				s.leaveLineLocked()
			}
		case sendHeld:
			s.sendLocked(&m)
		case widen:
			alive = s.widenLocked()
		case revoke:
			alive = s.revokeLocked()
		case awaitRoom:
			alive = s.sleepLocked()
		case awaitOutput:
			if !s.awaitsOutput {
				s.awaitsOutput = true
				c.out.waiting = append(c.out.waiting, s)
			}
			alive = s.sleepLocked()
		}
	}
	s.credit.cancelTimer()
	s.leaveLineLocked()
}

// takeLocked waits without the lock until s holds a delivery, or ctx ends. ctx must carry account. The result is false if the pump has to
// end.
func (s *source) takeLocked(ctx context.Context, account *outbound.Account) bool {
	k, ch := s.consumer, s.consumer.channel
	if s.refused {
		return false
	}
	s.taking = true
	ch.conn.mu.Unlock()
	var out outgoing
	d, err := s.subscription.Next(ctx)
	if err == nil {
		err = s.parked.check(ch.conn, d)
	}
	if err == nil {
		out = ch.conn.prepare(d, k.terms, account, s.properties[:0])
	}
	account.Release()
	alive := err == nil
	if !alive && (d != nil || errors.Is(err, backend.ErrDenied)) {
		s.refuse(d, err)
	} else if !alive {
		alive = s.survivesNext(ctx, err)
	}
	ch.conn.mu.Lock()
	s.taking = false
	s.held = out
	s.behind = s.behind || out.body != nil // it may have waited for the budget
	return alive
}

// survivesNext handles an error of Subscription.Next, and reports whether the pump can go on.
func (s *source) survivesNext(ctx context.Context, err error) bool {
	ch := s.consumer.channel
	switch {
	case s.subscription.Err() != nil:
	case ctx.Err() != nil:
		return true
	case errors.Is(err, bourse.ErrStorage): // the broker deals with the message, and the next one may be intact
		ch.conn.log().Error("cannot read a message for an AMQP consumer", "queue", s.consumer.queue, "err", err)
		return true
	case errors.Is(err, bourse.ErrQueueGone):
		s.onQueueGone(err)
	default:
		ch.fail(err, 0)
	}
	return false
}

// sendLocked sends the delivery that s holds. One that has waited for long gets a new deadline instead, and is sent by the next call.
func (s *source) sendLocked(m *frame.Method) {
	k, ch := s.consumer, s.consumer.channel
	out := s.held
	if s.behind && !s.restarted && !k.noAck && ch.hasWaited(out.delivery) {
		ch.conn.mu.Unlock()
		alive := ch.restartTimeout(out.delivery)
		if !alive {
			s.requeueHeld()
		}
		ch.conn.mu.Lock()
		s.restarted = alive
		return
	}
	s.behind = s.restarted
	s.restarted = false
	ch.checkRedeliveryLocked(out.delivery)
	if !ch.openLocked() {
		return
	}
	s.held = outgoing{}
	ch.deliverLocked(m, &out, s, k.noAck)
	if s.inLine {
		s.leaveLineLocked()
	} else if k.sharesLimitLocked() && k.roomLocked() <= 0 {
		k.reviewLocked()
	}
}

// sleepLocked waits without the lock until the pump is woken. It returns false if the subscription has ended.
func (s *source) sleepLocked() bool {
	c := s.consumer.channel.conn
	s.behind = true
	s.restarted = false
	c.mu.Unlock()
	defer c.mu.Lock()
	select {
	case <-s.wake:
	case <-s.ctx.Done():
	case <-s.subscription.Done():
		return false
	}
	return true
}

// wakeLocked makes the pump choose its next step anew.
func (s *source) wakeLocked() {
	if s.taking {
		s.interrupt()
	} else {
		s.signal()
	}
}

func (s *source) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// wakeAll wakes the pumps that wait for room in the write buffer, and returns the emptied slice. The caller holds connection.mu.
func wakeAll(waiting []*source) []*source {
	for _, s := range waiting {
		s.awaitsOutput = false
		s.signal()
	}
	clear(waiting)
	return waiting[:0]
}

// finish sends up to n deliveries that the queue has already assigned to s, for example because of the channel's earlier publishes and
// acks. RabbitMQ delivers these before cancel-ok. The pump must have ended.
func (s *source) finish(n int) {
	ch := s.consumer.channel
	c := ch.conn
	m := frame.Method{ID: frame.BasicDeliver, ConsumerTag: s.consumer.tag}
	var account outbound.Account
	ctx := outbound.WithAccount(new(noWait), &account)
	c.mu.Lock()
	defer c.mu.Unlock()
	for ch.openLocked() && c.delivering.Err() == nil && s.roomLocked() > 0 && c.out.hasRoomLocked() {
		if s.held.delivery != nil {
			s.sendLocked(&m)
			continue
		}
		n--
		if n < 0 || ctx.Err() != nil || !s.takeLocked(ctx, &account) {
			return
		}
	}
}
