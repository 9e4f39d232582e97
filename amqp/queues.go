package amqp

import (
	"cmp"
	"errors"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// queueNamed resolves the empty name, which stands for the last queue that the channel has declared.
func (ch *channel) queueNamed(name string) (resource, error) {
	name = cmp.Or(name, ch.lastQueue)
	if name == "" {
		return resource{}, refuse(notFound, "no previously declared queue")
	}
	return ch.conn.vhost.queue(name), nil
}

// useQueue returns a queue for which the connection has the permission p.
func (ch *channel) useQueue(name string, p permission) (q bourse.Queue, r resource, err error) {
	c := ch.conn
	r, err = ch.queueNamed(name)
	if err == nil {
		err = c.permit(p, r)
	}
	if err == nil {
		q, err = c.vhost.findQueue(c, r.name)
	}
	if err == nil && p == mayRead {
		c.discardIfImported(q)
	}
	return q, r, r.explain(err)
}

// discardIfImported applies Options.Discard to a queue that was imported for AMQP clients, before one of them can reject a message. The
// import could not know the option.
func (c *connection) discardIfImported(q bourse.Queue) {
	if !c.server.opts.Discard {
		return
	}
	had := q.DeadLetter
	q.DeadLetter.Discard = had.Discard || had == bourse.DeadLetter{}
	q.DeadLetter.DiscardUnroutable = !q.DeadLetter.Discard
	if q.DeadLetter == had || !amqpnote.Parse(q.Note).Imported {
		return
	}
	ctx, cancel := c.call()
	defer cancel()
	if err := c.broker.Update(ctx, q); err != nil { // consumers must work on a full disk; the next one tries again
		c.log().Warn("cannot make an imported queue discard rejected messages", "queue", q.Name, "err", err)
	}
}

func (ch *channel) onQueueDeclare(m *frame.Method) (err error) {
	c := ch.conn
	r := c.vhost.queue(m.Queue)
	var stats bourse.QueueStats
	switch {
	case m.Queue == replyQueue || strings.HasPrefix(m.Queue, replyPrefix): // a responder asks whether the requester is still there
		if _, err := c.vhost.findQueue(c, m.Queue); m.Queue != replyQueue && err != nil && !errors.Is(err, bourse.ErrLocked) {
			return r.explain(err)
		}
		ch.answer(m, &frame.Method{ID: frame.QueueDeclareOk, Queue: m.Queue, Consumers: 1})
		return nil
	case m.Passive:
		r, err = ch.queueNamed(m.Queue)
		if err == nil {
			err = c.permitPassive(r)
		}
		if err == nil {
			stats, err = c.countQueue(r.name)
		}
		if err == nil {
			err = c.renewQueue(r.name)
		}
	default:
		if r.name == "" {
			r.name = "amq.gen-" + randomName()
		}
		err = c.permit(mayConfigure, r)
		if err != nil && strings.HasPrefix(m.Queue, reservedPrefix) {
			err = reservedName(r)
		}
		for again := err == nil; again; again = errors.Is(err, bourse.ErrNotFound) { // retry after a concurrent delete
			err = c.declareQueue(r, m)
			if err == nil {
				stats, err = c.countQueue(r.name)
			}
		}
	}
	if err != nil {
		return r.explain(err)
	}
	ch.lastQueue = r.name
	if shards := len(stats.Shards); shards > 0 { // a consumer subscribes to every shard
		stats.Consumers = (stats.Consumers + shards - 1) / shards
	}
	if stats.Consumers > 1 {
		q, err := c.vhost.readQueue(r.name)
		if unlessGone(err) != nil {
			return err
		}
		if hidesStandby(q) {
			stats.Consumers = 1
		}
	}
	ch.answer(m, &frame.Method{
		ID: frame.QueueDeclareOk, Queue: unescape(r.name), Messages: count32(stats.Ready), Consumers: count32(stats.Consumers),
	})
	return nil
}

// hidesStandby reports whether a queue counts only its active consumer, as RabbitMQ's quorum queues do.
func hidesStandby(q bourse.Queue) bool {
	return q.SingleActiveConsumer && queueType(q) == "quorum"
}

// countQueue returns the current statistics of a queue that c may use.
func (c *connection) countQueue(name string) (bourse.QueueStats, error) {
	if _, err := c.vhost.findQueue(c, name); err != nil {
		return bourse.QueueStats{}, err
	}
	ctx, cancel := c.call()
	defer cancel()
	return c.broker.CurrentStats(ctx, name)
}

// renewQueue restarts the Expires timer of a queue, as a passive declare does in RabbitMQ.
func (c *connection) renewQueue(name string) error {
	defer c.vhost.lockName(name)()
	q, err := c.vhost.readQueue(name)
	if err != nil || q.Expires == 0 {
		return unlessGone(err)
	}
	ctx, cancel := c.call()
	defer cancel()
	return c.broker.Declare(ctx, q)
}

func (c *connection) declareQueue(r resource, m *frame.Method) error {
	v := c.vhost
	defined := v.defined.Load()
	m = defined.withDefaultType(m)
	want, err := c.queueOf(r, m)
	if err != nil {
		// RabbitMQ checks the owner and the name of a queue before the arguments.
		switch have, found := v.findQueue(c, r.name); {
		case errors.Is(found, bourse.ErrLocked), found == nil && have.Exclusive != m.Exclusive:
			return r.locked()
		case found != nil && strings.HasPrefix(m.Queue, reservedPrefix):
			return reservedName(r)
		}
		return err
	}
	defer v.lockName(r.name)()
	have, err := v.findQueue(c, r.name)
	if errors.Is(err, bourse.ErrNotFound) {
		if strings.HasPrefix(m.Queue, reservedPrefix) {
			return reservedName(r)
		}
		if to := want.DeadLetter; to.Exchange != "" || to.RoutingKey != "" || to.DefaultExchange {
			if err := c.permitRedirect(r, to.Exchange); err != nil {
				return err
			}
		}
		err = v.createDeclared(c, want, m)
		if !errors.Is(err, bourse.ErrPrecondition) {
			return err
		}
		have, err = v.findQueue(c, r.name) // Go code or another node has just created it
	}
	if err == nil {
		declared := v.queueAsDeclared(defined, have)
		err = want.compare(r, declared)
		if err == nil && want.lacksDelayedRetry(declared) {
			c.server.warnOnce("a redeclaration does not change the delayed retry of a queue; use a policy, or delete the queue", r.name, r)
		}
	}
	if err != nil || have.Expires == 0 && !have.AutoDelete && !have.DeleteOnCancel {
		return err
	}
	ctx, cancel := c.call()
	defer cancel()
	return v.broker.Declare(ctx, have) // restarts Expires, and replaces a queue that is just being deleted
}

func (ch *channel) onQueuePurge(m *frame.Method) error {
	q, r, err := ch.useQueue(m.Queue, mayRead)
	if err != nil {
		return err
	}
	ctx, cancel := ch.conn.call()
	defer cancel()
	n, err := ch.conn.broker.Purge(backend.OnlyIn(ctx, ch.conn.access.Load().reads), q.Name)
	if err == nil {
		ch.answer(m, &frame.Method{ID: frame.QueuePurgeOk, Messages: count32(n)})
	}
	return r.explain(err)
}

func (ch *channel) onQueueDelete(m *frame.Method) error {
	c := ch.conn
	r, err := ch.queueNamed(m.Queue)
	if err == nil {
		err = c.permit(mayConfigure, r)
	}
	if err != nil {
		return err
	}
	if m.IfEmpty && !m.NoWait { // the client may have got a no-ack delivery that the writer has not acked yet
		c.mu.Lock()
		c.flushLocked()
		c.mu.Unlock()
	}
	n, err := c.deleteQueue(r.name, bourse.DeleteOnly{IfUnused: m.IfUnused, IfEmpty: m.IfEmpty})
	if err != nil && !errors.Is(err, bourse.ErrNotFound) {
		return r.explain(err)
	}
	c.vhost.forgetIfGone(c.ctx, r.name)
	ch.answer(m, &frame.Method{ID: frame.QueueDeleteOk, Messages: count32(n)})
	return nil
}

// deleteQueue deletes a queue, and returns the number of ready messages that it had.
func (c *connection) deleteQueue(name string, only bourse.DeleteOnly) (int, error) {
	defer c.vhost.lockName(name)()
	stats, err := c.countQueue(name)
	if err != nil {
		return 0, err
	}
	ctx, cancel := c.call()
	defer cancel()
	return stats.Ready, c.broker.DeleteIf(ctx, only, bourse.Queue{Name: name})
}
