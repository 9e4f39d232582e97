package amqp

import (
	"errors"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
)

// publish is a publish whose outcome has not been reported to the client yet.
type publish struct {
	confirm  *bourse.Confirm
	tag      uint64 // 0 outside confirm mode
	exchange string
	queue    string // its only target, if it has named that; otherwise ""
	bytes    int
	returned *returned // nil unless the message is mandatory

	isLateReply bool // it counts in lateConfirms.replies
}

// returned holds the parts of a message that basic.return needs.
type returned struct {
	routingKey   string
	stored, body []byte
}

// outcome is what a client learns about a publish.
type outcome uint8

const (
	accepted   outcome = iota
	unroutable         // basic.return if the message is mandatory, then basic.ack
	refused            // basic.nack
)

// classifyPublish converts the error of a publish to its outcome, and to an exception if one is due. Outside confirm mode, a message that
// may be lost causes an exception, since nothing else would tell the client. A full queue causes none: it is configured to drop the
// message.
func (ch *channel) classifyPublish(exchange string, err error, confirming bool) (outcome, error) {
	if err == nil {
		return accepted, nil
	}
	_, rejected := errors.AsType[*bourse.RejectedError](err)
	invalid, _ := errors.AsType[*bourse.InvalidError](err)
	switch {
	case rejected:
		return refused, nil
	case isAny(err, bourse.ErrUnknownOutcome, bourse.ErrDiskFull, bourse.ErrQueueGone) && confirming && !errors.Is(err, bourse.ErrStorage):
		return refused, nil
	case errors.Is(err, bourse.ErrUnknownOutcome):
		return refused, err
	case errors.Is(err, bourse.ErrQueueGone): // the other queues have not stored the message either
		return refused, refuse(notFound, "a queue was deleted during the publish")
	case isAny(err, bourse.ErrUnroutable, bourse.ErrNotFound):
		return unroutable, nil
	case invalid != nil && invalid.Field == "Message.Exchange":
		return refused, internalExchange(ch.conn.vhost.exchange(exchange))
	case errors.Is(err, bourse.ErrNoExchange):
		if _, ok := builtIn[exchange]; ok { // a built-in exchange is created only with its first binding
			return unroutable, nil
		}
		return refused, ch.conn.vhost.exchange(exchange).missing()
	}
	return refused, err
}

func (ch *channel) onConfirmSelect(m *frame.Method) error {
	if ch.tx != nil {
		return refuse(preconditionFailed, "cannot switch from tx to confirm mode")
	}
	ch.confirming = true
	ch.answer(m, &frame.Method{ID: frame.ConfirmSelectOk})
	return nil
}

// awaitConfirms returns when the channel's publishes are done, and the client's confirms are queued. It does not wait for late replies.
func (ch *channel) awaitConfirms() {
	c := ch.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	for ch.pending > ch.late.replies && c.ctx.Err() == nil {
		c.changed.Wait()
	}
}

// confirm is the confirmer goroutine. It waits for the publishes in order, and reports their outcomes to the client.
func (ch *channel) confirm() {
	c := ch.conn
	var batch []publish
	for {
		c.mu.Lock()
		for len(ch.publishes) == 0 && !ch.tornDown {
			ch.toConfirm.Wait()
		}
		batch, ch.publishes = ch.publishes, batch
		ch.publishes = ch.publishes[:0]
		c.mu.Unlock()
		if len(batch) == 0 {
			return
		}
		if !ch.confirmAll(batch) {
			return // the broker still completes the publishes
		}
		clear(batch)
		if cap(batch) > 64 && len(batch) < cap(batch)/8 {
			batch = nil // free the memory of a burst
		}
	}
}

// confirmAll reports the outcomes of a batch, or leaves them to confirmLater. It returns false if the connection ends first.
func (ch *channel) confirmAll(batch []publish) bool {
	defer ch.late.endBatch()
	for len(batch) > 0 {
		done := batch[0].confirm.Done()
		select {
		case <-done:
			batch = batch[ch.report(batch):]
			continue
		default:
		}
		select {
		case <-done:
		case <-ch.late.deadline(ch.conn.broker):
			ch.confirmLater(batch[0])
			batch = batch[1:]
		case <-ch.conn.ctx.Done():
			return false
		}
	}
	return true
}

// report sends the client the outcome of publishes[0], which must be done. If it has succeeded, one ack also covers the successful
// publishes that follow it. The result is the number of publishes reported.
func (ch *channel) report(publishes []publish) int {
	c, first := ch.conn, &publishes[0]
	n, bytes := 1, first.bytes
	how, err := ch.classifyPublish(first.exchange, first.confirm.Err(), first.tag != 0)
	if err != nil {
		ch.fail(err, frame.BasicPublish)
	}
	together := how == accepted && ch.late.waiting.Load() == 0
	for together && n < len(publishes) && succeeded(publishes[n].confirm) {
		bytes += publishes[n].bytes
		n++
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if how == unroutable && first.returned != nil {
		ch.returnLocked(first.exchange, first.returned)
	}
	if m := (frame.Method{ID: frame.BasicAck, DeliveryTag: publishes[n-1].tag, Multiple: n > 1}); m.DeliveryTag != 0 {
		if how == refused {
			m.ID = frame.BasicNack
		}
		ch.sendLocked(&m)
	}
	if first.isLateReply {
		ch.late.replies--
	}
	ch.pending -= n
	c.pending -= n
	c.pendingBytes -= bytes
	c.changed.Broadcast()
	return n
}

func succeeded(confirm *bourse.Confirm) bool {
	select {
	case <-confirm.Done():
		return confirm.Err() == nil
	default:
		return false
	}
}

func (ch *channel) returnLocked(exchange string, r *returned) {
	if ch.openLocked() {
		m := frame.Method{
			ID: frame.BasicReturn, Code: uint16(noRoute), Text: codeNames[noRoute],
			Exchange: unescape(exchange), RoutingKey: unescape(r.routingKey),
		}
		ch.conn.out.appendContentLocked(ch.id, &m, r.stored[1:], r.body, ch.conn.frameMax)
	}
}
