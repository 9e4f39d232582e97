package amqp

import (
	"cmp"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// consumerTimeout closes a channel when one of its deliveries misses its ack deadline. The broker requeues that delivery, but AMQP has no
// way to tell the client. On an open channel it would get the message again while it still holds the first copy, and run both.
//
// A consumer timeout may differ from the queue's AckDeadline. The timer then ends a delivery early, or keeps extending it.
//
// There is one timer, set to the earliest deadline at the last scan of the unacked deliveries, so an ack does not touch it. The fields are
// guarded by connection.mu.
type consumerTimeout struct {
	clock *clock.Keeper // the broker's; fixed
	due   model.Instant // model.Never without a timer
	stop  func() bool
}

// clockMargin is an upper bound on how far the clock of a queue's leader can be ahead of this node's clock.
const clockMargin = model.Instant(time.Second)

// watchDeadlineLocked makes the timer fire no later than at.
func (ch *channel) watchDeadlineLocked(at model.Instant) {
	t := &ch.timeout
	if at >= t.due {
		return
	}
	t.stopLocked()
	t.due = at
	t.stop = t.clock.AtInstant(at, ch.onDeadline)
}

func (t *consumerTimeout) stopLocked() {
	if t.stop != nil {
		t.stop()
	}
	t.due = model.Never
	t.stop = nil
}

func (ch *channel) onDeadline() {
	ch.conn.mu.Lock()
	defer ch.conn.mu.Unlock()
	ch.checkDeadlinesLocked()
}

// checkRedeliveryLocked is called before d is sent. The broker can redeliver a message before the timer of its deadline has fired.
func (ch *channel) checkRedeliveryLocked(d *bourse.Delivery) {
	if d.Failures > 0 && ch.timeout.due-clockMargin <= ch.timeout.clock.Now() {
		ch.checkDeadlinesLocked()
	}
}

// checkDeadlinesLocked closes the channel if a delivery is overdue, and otherwise sets the timer anew.
func (ch *channel) checkDeadlinesLocked() {
	ch.timeout.stopLocked()
	if !ch.openLocked() {
		return
	}
	now, next := ch.timeout.clock.Now(), model.Never
	var renewals []unacked
	for i := range ch.unacked.entries {
		u := &ch.unacked.entries[i]
		switch {
		case u.delivery == nil:
		case u.overdue(now):
			ch.timeOutLocked(u.delivery.Queue, ch.timeoutOf(u))
			return
		case u.needsRenewal(now):
			u.renewed = true
			renewals = append(renewals, *u)
			next = min(next, backend.UnackedOf(u.delivery).Deadline) // in case the renewal fails
		default:
			next = min(next, u.nextCheck())
		}
	}
	ch.watchDeadlineLocked(next)
	if len(renewals) > 0 {
		ch.pumps.Go(func() { ch.renew(renewals) }) // ends when the log has taken the commands; tearDown waits
	}
}

func (u *unacked) overdue(now model.Instant) bool {
	return u.due != 0 && u.due <= now || backend.UnackedOf(u.delivery).Overdue(now)
}

// nextCheck returns when u times out or, if its ack deadline comes first, when half of the time to that deadline is left.
func (u *unacked) nextCheck() model.Instant {
	inBroker := backend.UnackedOf(u.delivery)
	if u.due <= inBroker.Deadline {
		return cmp.Or(u.due, inBroker.Deadline)
	}
	return inBroker.Deadline - model.Instant(u.period()/2)
}

// period returns the time that the ack deadline of u has last allowed.
func (u *unacked) period() time.Duration {
	if u.renewed {
		return bourse.MaxAckDeadline
	}
	return backend.UnackedOf(u.delivery).Consumer.AckDeadline()
}

// needsRenewal is true somewhat before nextCheck, so that one scan renews many deliveries.
func (u *unacked) needsRenewal(now model.Instant) bool {
	inBroker := backend.UnackedOf(u.delivery)
	return u.due > inBroker.Deadline && time.Duration(inBroker.Deadline-now) <= u.period()/4*3
}

// renew extends deliveries whose consumer timeout is longer than their ack deadline.
func (ch *channel) renew(all []unacked) {
	next := model.Never
	for _, u := range all {
		left := time.Duration(u.due - ch.timeout.clock.Now() + clockMargin)
		if u.delivery.Extend(min(left, bourse.MaxAckDeadline)) == nil {
			next = min(next, u.nextCheck())
		}
	}
	ch.conn.mu.Lock()
	defer ch.conn.mu.Unlock()
	if ch.openLocked() {
		ch.watchDeadlineLocked(next)
	}
}

// timeoutOf returns the consumer timeout of u, for an error text.
func (ch *channel) timeoutOf(u *unacked) time.Duration {
	queue := backend.UnackedOf(u.delivery).Consumer
	switch {
	case u.due == 0:
		return queue.AckDeadline()
	case u.source != nil:
		return u.source.consumer.terms.timeout
	}
	note := amqpnote.Parse(queue.Info().Queue.Note)
	return ch.conn.server.consumerTimeout(&note, queue.AckDeadline())
}

func (ch *channel) timeOutLocked(queue string, timeout time.Duration) {
	c := ch.conn
	ch.failLocked(exceptionOf(refuse(preconditionFailed, "delivery acknowledgement on channel %d timed out. Timeout value used: %d ms. "+
		"This timeout value can be configured, see consumers doc guide to learn more", ch.id, timeout.Milliseconds())), 0, func() {
		c.log().Warn("closing an AMQP channel whose consumer has not acked in time; raise x-consumer-timeout or Queue.AckDeadline",
			"user", c.user, "channel", ch.id, "queue", queue, "timeout", timeout)
	})
}

// waitedShare limits how long a delivery may wait in the server: after 1/waitedShare of its timeout, it gets a new deadline.
const waitedShare = 20

// hasWaited reports whether d has spent more than 1/waitedShare of its timeout in the server. The deadline counts from when the queue
// assigned d, but the client's time must count from when d is sent.
func (ch *channel) hasWaited(d *bourse.Delivery) bool {
	u := backend.UnackedOf(d)
	timeout := u.Consumer.AckDeadline()
	return time.Duration(u.Deadline-ch.timeout.clock.Now()) < timeout-timeout/waitedShare
}

// restartTimeout gives d its whole timeout again, and returns false if the broker has already ended the delivery.
func (ch *channel) restartTimeout(d *bourse.Delivery) bool {
	u := backend.UnackedOf(d)
	return !u.Overdue(ch.timeout.clock.Now()) && d.Extend(u.Consumer.AckDeadline()) == nil
}
