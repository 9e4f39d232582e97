package amqp

import (
	"math"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/outbound"
)

func (ch *channel) onGet(m *frame.Method) error {
	c := ch.conn
	q, r, err := ch.useQueue(m.Queue, mayRead)
	if err != nil {
		return err
	}
	if q.SingleActiveConsumer && !q.AllowGet {
		return refuse(resourceLocked, "cannot obtain access to locked %v. basic.get operations are not supported by quorum queues "+
			"with single active consumer", r)
	}
	ctx, cancel := c.call()
	defer cancel()
	var account outbound.Account
	defer account.Release()
	d, err := c.broker.Get(outbound.WithAccount(ctx, &account), q.Name)
	if isAny(err, bourse.ErrEmpty, bourse.ErrHeldBack) {
		ch.send(&frame.Method{ID: frame.BasicGetEmpty})
		return nil
	} else if err != nil {
		return r.explain(err)
	}
	if err := new(parkedCheck).check(c, d); err != nil {
		backend.UnackedOf(d).Undo()
		return err
	}
	out := c.prepare(d, ch.termsOfGet(&q), &account, nil)
	account.Release()
	stats, err := c.broker.QueueStatsContext(ctx, q.Name)
	if unlessGone(err) != nil {
		out.requeue()
		return err
	}
	c.mu.Lock()
	ch.checkRedeliveryLocked(d)
	open := ch.openLocked()
	if open {
		ch.deliverLocked(&frame.Method{ID: frame.BasicGetOk, Messages: count32(stats.Ready)}, &out, nil, m.NoAck)
	}
	c.mu.Unlock()
	if !open {
		out.requeue()
	}
	return nil
}

func count32(n int) uint32 { return uint32(min(int64(n), math.MaxUint32)) }
