package amqp

import (
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/model"
)

// consumerTimeout closes a channel when one of its deliveries misses its ack deadline. The broker requeues that delivery, but AMQP has no
// way to tell the client. On an open channel it would get the message again while it still holds the first copy, and run both.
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
	t.stop = t.clock.AfterFunc(time.Duration(at-t.clock.Now()), ch.onDeadline)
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
	for _, entry := range ch.unacked.entries {
		if entry.delivery == nil {
			continue
		}
		u := backend.UnackedOf(entry.delivery)
		if u.Overdue(now) {
			ch.timeOutLocked(entry.delivery.Queue, u.Consumer.AckDeadline())
			return
		}
		next = min(next, u.Deadline)
	}
	ch.watchDeadlineLocked(next)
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
