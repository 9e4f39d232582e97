package consumer

import (
	"errors"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/storage"
)

// readFailed returns the error of a Read that has failed. If the delivery has ended, its message may have been freed, and that is not
// corruption.
func (c *Consumer) readFailed(d *backend.Delivery, cause error) error {
	c.mu.Lock()
	over, ended := c.endedLocked(d.Tag), c.ended
	c.mu.Unlock()
	switch {
	case ended != nil:
		return ended
	case over:
		c.endHold(d.Tag)
		return backend.ErrStaleDelivery
	}
	var seq uint64 // stays 0 if the delivery is over
	c.state.InQueue(c.queue.ID, func(q *machine.Queue) { seq = q.UnackedSeq(c.id, d.Tag, d.Slot) })
	c.settleUnreadable(d, cause)
	return errtext.Errorf("message %d: %w: %w", seq, backend.ErrUnreadable, cause)
}

// In a cluster an unreadable message waits for minUnreadablePause, and twice as long after each delivery, up to 32 times that.
const (
	minUnreadablePause     = time.Second
	maxUnreadableDoublings = 5
)

// settleUnreadable settles a delivery whose message cannot be read. Otherwise it would count against the prefetch until its deadline, and
// then as a failure, although no consumer has seen it.
//
// In a single process a corrupt message is rejected. The forwarder cannot read it either, so it stays in its queue, waiting to be
// dead-lettered. Any other error may be temporary, and a queue that discards dead letters would drop the message. In these cases it is
// requeued without a failure, to be redelivered at its deadline. The default deadline caps that wait, since the queues of AMQP clients have
// one of a week. A log that is closed or has failed accepts nothing, and the delivery ends with the session.
//
// In a cluster the message is always requeued, and soon: another node may have an intact copy, and is about to take over as the leader.
func (c *Consumer) settleUnreadable(d *backend.Delivery, cause error) {
	def, ok := c.env.Routes.Load().QueueByID(c.queue.ID)
	if !ok {
		return
	}
	left := time.Duration(d.Deadline - c.env.Now())
	v, pause := model.SettleRelease, min(max(left, 0), def.AckDeadline, model.DefaultDeadline) // the clock may have been set back
	_, corrupt := errors.AsType[*storage.CorruptError](cause)
	switch {
	case c.log.Local() == nil && !c.log.InMemory():
		pause = minUnreadablePause << min(d.Deliveries-1, maxUnreadableDoublings)
	case errors.Is(cause, storage.ErrNoDescriptor):
		pause = min(pause, time.Second) // a shortage of file descriptors ends soon, and until then affects every message
	case corrupt && !def.DeadLetter.Discard:
		v = model.SettleReject
		pause = 0
	}
	note := model.ClipNote("it cannot be read: " + cause.Error())
	c.listener.Notify(backend.Discarding, d.Ticket)
	if c.send(&backend.Settlement{Ticket: d.Ticket, Verdict: v, Pause: pause, Note: note}) != nil { // the log is closed or has failed
		c.listener.Notify(backend.NotSettled, d.Ticket)
	}
}
