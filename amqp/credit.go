package amqp

import (
	"errors"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// One prefetch limit can cover several queues: all that a channel consumes, or all shards of a queue. They may be in different logs, so no
// queue can enforce the limit. Dividing the limit among them would leave the client idle while one queue has a backlog and the others are
// empty.
//
// So each queue gets credit for all the room that is left under the limit, and the listener requeues what it cannot send. For example, a
// channel with a prefetch of 1 consumes the queues A and B, through one source each:
//
//  1. Both queues get a credit of 1, and both deliver a message.
//  2. The source of A sends its message to the client, which uses up the room.
//  3. The source of B revokes its credit: it suspends its subscription, and requeues its message as model.Unsent, so that another consumer
//     can get it. The source joins the channel's line, see qos.go.
//  4. The client acks. B is first in the line, so its source gives it credit again.
//
// A source that is alone under its limit needs none of this, and neither does an idle channel.

// A busy channel reaches its limit with every delivery, and each revocation costs commands in the log. So a source leaves a minimum
// interval between revocations. Meanwhile an ack may make room, and the revocation is then unnecessary.
const (
	holdInterval  = 20 * time.Millisecond  // if the source holds a message, which other consumers cannot get meanwhile
	spareInterval = 200 * time.Millisecond // if the source only has unused credit
)

// A queue without a quorum does not answer calls, and its source would block all that are behind it in the line. So a source loses its
// place after callTurn without an answer. callTurn is also the backoff after a failed call.
const callTurn = 250 * time.Millisecond

// credit is how many unacked deliveries a source allows its queue. connection.mu guards it.
type credit struct {
	window   int  // the prefetch in the queue; 0 while the subscription is suspended
	prefetch int  // of the subscription, which resuming restores
	offered  bool // there was room while the source had no credit, so it gets to look for a message

	revoked   model.Instant // the time of the last revocation; by the system clock, like due
	due       model.Instant
	stopTimer func() bool // nil unless a timer wakes the pump at due
}

// step is what a pump does next.
type step uint8

const (
	takeNext  step = iota // wait for a delivery
	takeTurn              // take a delivery if there is one, and otherwise leave the line
	sendHeld              // send the delivery that it holds
	widen                 // give the queue more credit
	revoke                // revoke all credit, and requeue all unsent messages
	awaitRoom             // wait for room under the prefetch limit
	awaitOutput
)

func (s *source) nextStepLocked() step {
	room, holds := s.roomLocked(), s.held.delivery != nil
	canWrite := s.consumer.channel.conn.out.hasRoomLocked()
	switch {
	case s.credit.window > s.consumer.fullWindowLocked(): // the client has lowered its prefetch
		return revoke
	case holds && room <= 0:
		s.joinLineLocked()
		if s.mayRevokeLocked(holdInterval) {
			return revoke
		}
		return awaitRoom
	case holds && canWrite:
		return sendHeld
	case holds:
		return awaitOutput
	case s.needsCreditLocked(room):
		return widen
	case room <= 0 && s.hasCreditLocked() && s.mayRevokeLocked(spareInterval):
		return revoke
	case !canWrite:
		return awaitOutput
	case s.inLine && room > 0:
		return takeTurn
	}
	return takeNext
}

// reviewLocked wakes the pump if a change of its room gives it something to do.
func (s *source) reviewLocked() {
	k := s.consumer
	if len(k.channel.line) == 0 && s.credit.window == k.fullWindowLocked() && k.roomLocked() > 0 { // as after most acks
		s.credit.offered = false
		return
	}
	if !s.hasCreditLocked() && !s.inLine && k.roomLocked() > 0 {
		s.credit.offered = true
	}
	room := s.roomLocked()
	spare := room <= 0 && s.hasCreditLocked() && s.credit.stopTimer == nil
	if spare || room > 0 && s.inLine || s.needsCreditLocked(room) || s.credit.window > k.fullWindowLocked() {
		s.wakeLocked()
	}
}

func (s *source) hasCreditLocked() bool { return s.credit.window > s.unacked }

func (s *source) wantedWindowLocked(room int) int {
	full := s.consumer.fullWindowLocked()
	if s.consumer.noAck && room > 0 {
		return full
	}
	return min(s.unacked+max(room, 1), full)
}

// needsCreditLocked reports whether s should give its queue more credit. Doing so after every ack would cost a command each time. So a
// source that still has credit gets more only when the whole limit is free for it.
func (s *source) needsCreditLocked(room int) bool {
	want := s.wantedWindowLocked(room)
	if want <= s.credit.window {
		s.credit.offered = false
		return false
	}
	return s.credit.offered || room > 0 && (!s.hasCreditLocked() || want == s.consumer.fullWindowLocked())
}

// mayRevokeLocked reports whether the last revocation was at least interval ago. If not, a timer wakes the pump when the interval ends.
func (s *source) mayRevokeLocked(interval time.Duration) bool {
	c, credit := s.consumer.channel.conn, &s.credit
	due := credit.revoked + model.Instant(interval)
	if credit.stopTimer != nil && credit.due <= due {
		return false
	}
	left := time.Duration(due - c.timers.system.Now())
	credit.cancelTimer()
	if left <= 0 {
		return true
	}
	credit.due = due
	credit.stopTimer = c.timers.after(left, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		credit.cancelTimer()
		s.wakeLocked()
	})
	return false
}

func (c *credit) cancelTimer() {
	if c.stopTimer != nil {
		c.stopTimer()
		c.stopTimer = nil
	}
}

// widenLocked gives the queue credit for the room that s has. It returns false if the pump has to end.
func (s *source) widenLocked() bool {
	before, want := s.credit, s.wantedWindowLocked(s.roomLocked())
	s.credit.offered = false
	queue := backend.ConsumerOf(s.subscription)
	err := s.callLocked(func() (err error) {
		if want != before.prefetch {
			err = s.subscription.SetPrefetch(s.ctx, want)
		}
		if err == nil && before.window == 0 {
			err = queue.Suspend(false)
		}
		if err == nil {
			queue.AwaitSteps() // at a remote broker, the deliveries could otherwise come after the answer
		}
		return err
	})
	if err != nil {
		s.credit.prefetch = 0 // it is unknown
		return s.survivesLocked(err)
	}
	s.credit.window = want
	s.credit.prefetch = want
	return true
}

// revokeLocked revokes all credit, and requeues what s has not sent. It returns false if the pump has to end.
func (s *source) revokeLocked() bool {
	before := s.credit.window
	s.credit.window = 0
	hadMessage := false
	err := s.callLocked(func() error {
		err := s.suspend() // first, or a later message could take the place of one that is requeued
		if err == nil {
			hadMessage = s.hasUnsent()
			s.requeueUnsent()
		}
		return err
	})
	if err != nil {
		s.credit.window = before
		return s.survivesLocked(err)
	}
	s.credit.revoked = s.consumer.channel.conn.timers.system.Now()
	s.credit.cancelTimer()
	if hadMessage {
		s.joinLineLocked()
	}
	return true
}

// callLocked runs a call to the queue. The call may block, so the lock is released meanwhile.
func (s *source) callLocked(call func() error) error {
	c := s.consumer.channel.conn
	if s.inLine { // a queue without a quorum must not hold up the channel's other queues
		defer c.timers.after(callTurn, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			s.leaveLineLocked()
		})()
	}
	c.mu.Unlock()
	defer c.mu.Lock()
	return call()
}

// survivesLocked handles the error of a call, and reports whether the pump should try again. It releases the lock meanwhile.
func (s *source) survivesLocked(err error) bool {
	ch := s.consumer.channel
	s.leaveLineLocked()
	ch.conn.mu.Unlock()
	defer ch.conn.mu.Lock()
	switch {
	case s.ctx.Err() != nil || s.subscription.Err() != nil:
	case errors.Is(err, bourse.ErrQueueGone):
		s.onQueueGone(err)
	case isAny(err, bourse.ErrNoQuorum, bourse.ErrNotLeader, bourse.ErrUnknownOutcome):
		return ch.conn.timers.pause(s.ctx, callTurn)
	default:
		ch.fail(err, 0)
	}
	return false
}

// suspend stops the queue's deliveries to s.
func (s *source) suspend() error {
	if err := s.subscription.Err(); err != nil {
		return err
	}
	return backend.ConsumerOf(s.subscription).Suspend(true)
}

// hasUnsent reports whether the queue has assigned s a message that the client has not got.
func (s *source) hasUnsent() bool {
	c := s.consumer.channel.conn
	_, buffered := backend.ConsumerOf(s.subscription).Peek()
	c.mu.Lock()
	defer c.mu.Unlock()
	return buffered || s.held.delivery != nil
}

// requeueUnsent requeues the messages that the client has not got, without counting them as delivered. s must be suspended.
func (s *source) requeueUnsent() {
	s.requeueHeld()
	backend.ConsumerOf(s.subscription).RequeueBuffered()
}

func (s *source) requeueHeld() {
	c := s.consumer.channel.conn
	c.mu.Lock()
	held := s.held
	s.held = outgoing{}
	c.mu.Unlock()
	if held.delivery != nil {
		held.requeue()
	}
}
