package amqp

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
)

// settlement says how a delivery is settled: by an ack, a requeue or a reject.
type settlement uint8

const (
	ack        settlement = iota
	ackDurably            // ack, and wait until the ack is fsynced
	retry                 // requeue, and count a failure
	giveUp                // see unacked.giveUp
	release               // requeue, without counting a failure
	reject
)

// nackSettlement returns the settlement that basic.nack or basic.reject asks for with its requeue flag.
func nackSettlement(requeue bool) settlement {
	if requeue {
		return retry
	}
	return reject
}

func (ch *channel) onSettle(tag uint64, multiple bool, v settlement) error {
	c := ch.conn
	c.mu.Lock()
	if u := ch.unacked.find(tag); (u == nil || u.held) && (tag != 0 || !multiple) {
		c.mu.Unlock()
		return refuse(preconditionFailed, "unknown delivery tag %d", tag)
	}
	c.oversized.noteSettled(ch, tag)
	tags := []uint64{tag}
	if multiple {
		tags = ch.unacked.upTo(nil, tag)
	}
	if ch.tx != nil {
		for _, tag := range tags {
			ch.unacked.find(tag).held = true
			ch.tx.settlements = append(ch.tx.settlements, txSettlement{tag, v})
		}
		tags = nil
	}
	var single [1]unacked // most acks are for one delivery, and the pump waits for the lock meanwhile
	all := ch.takeLocked(single[:0], tags)
	c.mu.Unlock()
	sortForSettling(all, v)
	return ch.applyAll(all, v)
}

func (ch *channel) onRecover(m *frame.Method) error {
	if !m.Requeue {
		return refuse(notImplemented, "requeue=false")
	}
	ch.conn.mu.Lock()
	all := ch.takeLocked(nil, ch.unacked.upTo(nil, 0))
	if m.ID == frame.BasicRecover {
		ch.sendLocked(&frame.Method{ID: frame.BasicRecoverOk}) // must reach the client before the redeliveries
	}
	ch.conn.mu.Unlock()
	sortForSettling(all, release)
	var first error
	for _, u := range all {
		how := release
		if u.limited {
			how = giveUp
		} else if u.retriesAtTail() {
			how = retry
		}
		err := ch.apply(u, how) // also after an error, since no other call settles u
		first = cmp.Or(first, err)
	}
	ch.closeIdleSources(all)
	return first
}

// takeLocked removes deliveries from the channel's unacked deliveries and from the prefetch counts. The caller has to settle them.
// The result uses the memory of buffer if that is large enough.
func (ch *channel) takeLocked(buffer []unacked, tags []uint64) []unacked {
	all := slices.Grow(buffer[:0], len(tags))[:len(tags)]
	for i, tag := range tags {
		all[i] = ch.unacked.take(tag)
		if s := all[i].source; s != nil {
			s.unacked--
			s.consumer.unacked--
			ch.consumed--
		}
	}
	ch.conn.unacked -= len(tags)
	if ch.conn.unacked == 0 {
		ch.conn.changed.Broadcast()
	}
	var reviewed *consumer
	for i := range all {
		if s := all[i].source; s != nil && s.consumer != reviewed && !ch.closing {
			reviewed = s.consumer
			reviewed.reviewLocked()
			if ch.shared > 0 { // that has covered all consumers
				break
			}
		}
	}
	return all
}

func (ch *channel) applyAll(all []unacked, v settlement) (first error) {
	for _, u := range all {
		if err := ch.apply(u, v); first == nil {
			first = err
		}
	}
	ch.closeIdleSources(all)
	return first
}

// apply settles a delivery in the broker. It is no error if the broker has already ended the delivery, by its ack deadline or with its
// queue: the message is then redelivered or gone, and the client could not have known.
func (ch *channel) apply(u unacked, v settlement) (err error) {
	d := u.delivery
	if v != ack && v != ackDurably {
		if len(ch.unsettled) == 0 || len(ch.unsettled) >= 1024 { // bounded, since a channel that only consumes never empties it
			ch.unsettled = map[string]bool{}
		}
		ch.unsettled[d.Queue] = true
	}
	switch v {
	case ack:
		err = d.Ack()
	case ackDurably:
		ctx, cancel := ch.conn.call()
		err = d.AckSync(ctx)
		cancel()
	case retry:
		err = d.Nack()
	case giveUp:
		err = u.giveUp()
	case release:
		err = d.Release(0)
	case reject:
		err = d.Reject("rejected by an AMQP client")
	}
	if isAny(err, bourse.ErrStaleDelivery, bourse.ErrUnknownDelivery, bourse.ErrQueueGone) {
		return nil
	}
	return err
}

// deadLetterTimeout limits the wait for dead letters to leave their queue. They can be stuck, for example when a target is full. While they
// are, the shorter stuckTimeout applies, or each reject would stall the channel although the other targets have the message.
const (
	deadLetterTimeout = 2 * time.Second
	stuckTimeout      = 10 * time.Millisecond
)

// awaitSettlements waits until the messages that the channel has requeued are back in their queues, and those that it has rejected are
// dead-lettered. It ignores errors: there is nothing to wait for then, and the next call of the broker reports the cause.
func (ch *channel) awaitSettlements() {
	if len(ch.unsettled) > 0 {
		ch.conn.awaitSettlementsOf(ch)
	}
}

// awaitSettlementsOf is awaitSettlements for several channels, with one timeout for all.
func (c *connection) awaitSettlementsOf(channels ...*channel) {
	ctx, cancel := c.timers.within(c.ctx, deadLetterTimeout)
	defer cancel()
	for _, ch := range channels {
		ch.awaitUnsettled(ctx)
	}
}

func (ch *channel) awaitUnsettled(ctx context.Context) {
	for queue := range ch.unsettled {
		if ch.awaitDeadLetters(ctx, queue) {
			delete(ch.stuck, queue)
			continue
		}
		if len(ch.stuck) == 0 || len(ch.stuck) >= 1024 { // bounded, since its queues may have been deleted
			ch.stuck = map[string]bool{}
		}
		ch.stuck[queue] = true
	}
	ch.unsettled = nil
}

// awaitDeadLetters waits until the dead letters that a queue has now have left it, and reports whether they have.
func (ch *channel) awaitDeadLetters(ctx context.Context, queue string) (left bool) {
	c := ch.conn
	before, err := c.broker.CurrentStats(ctx, queue)
	if err != nil || before.Dying == 0 {
		return true
	}
	if ch.stuck[queue] {
		var cancel func()
		ctx, cancel = c.timers.within(ctx, stuckTimeout)
		defer cancel()
	}
	c.timers.poll(ctx, func() bool {
		now, err := c.broker.QueueStatsContext(ctx, queue)
		left = err == nil && (now.Dying == 0 || now.Dead-uint64(now.Dying) >= before.Dead)
		return left || err != nil
	})
	return left
}
