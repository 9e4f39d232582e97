package amqp

import (
	"errors"
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
)

// transaction holds the publishes and settlements of a channel since its last commit. The broker sees them only at the next commit.
type transaction struct {
	messages    []bourse.Message
	settlements []txSettlement
	reserved    int64
}

// txSettlement is an uncommitted ack, nack or reject. Its delivery stays among the channel's unacked deliveries, marked as held.
type txSettlement struct {
	tag        uint64
	settlement settlement
}

func (ch *channel) onTxSelect(*frame.Method) error {
	if ch.confirming {
		return refuse(preconditionFailed, "cannot switch from confirm to tx mode")
	}
	if ch.tx == nil {
		ch.tx = new(transaction)
	}
	ch.send(&frame.Method{ID: frame.TxSelectOk})
	return nil
}

var errNoTransaction = refuse(preconditionFailed, "channel is not transactional")

func (ch *channel) onTxRollback(*frame.Method) error {
	if ch.tx == nil {
		return errNoTransaction
	}
	ch.rollBack()
	ch.send(&frame.Method{ID: frame.TxRollbackOk})
	return nil
}

// rollBack empties the transaction, if there is one. The deliveries that it has settled are unacked again.
func (ch *channel) rollBack() {
	tx := ch.tx
	if tx == nil {
		return
	}
	ch.conn.mu.Lock()
	for _, s := range tx.settlements {
		ch.unacked.find(s.tag).held = false
	}
	ch.conn.mu.Unlock()
	ch.conn.unreserve(tx.reserved)
	*tx = transaction{}
}

// onTxCommit publishes first and settles afterwards, so a crash in between causes a redelivery and not a loss.
func (ch *channel) onTxCommit(*frame.Method) error {
	if ch.tx == nil {
		return errNoTransaction
	}
	if err := ch.commitPublishes(); err != nil {
		return err
	}
	if err := ch.commitSettlements(); err != nil {
		return err
	}
	ch.rollBack()
	ch.send(&frame.Method{ID: frame.TxCommitOk})
	return nil
}

func (ch *channel) commitPublishes() error {
	c, tx := ch.conn, ch.tx
	if len(tx.messages) > 0 {
		c.awaitRoom()
	}
	for len(tx.messages) > 0 {
		err := c.broker.PublishAtomic(c.ctx, tx.messages)
		separately := isAny(err, bourse.ErrNotAtomic, bourse.ErrQueueGone) && !errors.Is(err, bourse.ErrUnknownOutcome)
		if one, ok := errors.AsType[*bourse.AtomicError](err); ok && !separately {
			// No message was stored. If the one at fault is unroutable, try again without it. Any other cause fails the transaction.
			i := one.Index
			if err := ch.commitOutcome(i, one.Err); err != nil {
				return err
			}
			tx.messages = slices.Delete(tx.messages, i, i+1)
			continue
		}
		if !separately && !errors.Is(err, bourse.ErrInvalid) {
			return err
		}
		// The transaction is too large for one record, its queues have separate logs, or one of them was just deleted.
		err = c.broker.PublishBatch(c.ctx, tx.messages)
		batch, ok := errors.AsType[*bourse.BatchError](err)
		if !ok {
			return err
		}
		for i, err := range batch.Errs {
			if err := ch.commitOutcome(i, err); err != nil {
				return err
			}
		}
		break
	}
	return nil
}

// commitOutcome handles the result of publishing message i of the transaction. It sends basic.return if that is due, and returns an error
// if the transaction has to fail.
func (ch *channel) commitOutcome(i int, cause error) error {
	m := &ch.tx.messages[i]
	switch how, err := ch.classifyPublish(m.Exchange, cause, false); {
	case err != nil:
		return err
	case how == refused:
		return cause
	case how == unroutable && m.Mandatory:
		ch.conn.mu.Lock()
		defer ch.conn.mu.Unlock()
		ch.returnLocked(m.Exchange, &returned{routingKey: m.RoutingKey, stored: m.Properties, body: m.Body})
	}
	return nil
}

// commitSettlements applies the settlements of the transaction, and returns when its acks are durable. A log is ordered, so it waits only
// for the last ack in each log.
func (ch *channel) commitSettlements() error {
	settlements := ch.tx.settlements
	ch.tx.settlements = nil
	tags := make([]uint64, len(settlements))
	for i, s := range settlements {
		tags[i] = s.tag
	}
	ch.conn.mu.Lock()
	all := ch.takeLocked(nil, tags)
	ch.conn.mu.Unlock()
	for start, end := 0, 0; start < len(all); start = end {
		v := settlements[start].settlement
		for end < len(all) && settlements[end].settlement == v {
			end++
		}
		sortForSettling(all[start:end], v)
	}

	type log struct {
		source    *source
		queue     string
		transient bool
	}
	seen := map[log]bool{}
	for i, u := range slices.Backward(all) {
		if l := (log{u.source, u.delivery.Queue, u.delivery.Transient}); settlements[i].settlement == ack && !seen[l] {
			seen[l] = true
			settlements[i].settlement = ackDurably
		}
	}
	var first error
	for i, u := range all {
		if err := ch.apply(u, settlements[i].settlement); first == nil {
			first = err
		}
	}
	ch.closeIdleSources(all)
	return first
}
