package amqp

import (
	"cmp"
	"crypto/rand"
	"math"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/outbound"
)

const (
	// replyQueue is the pseudo-queue of direct reply-to. Its consumer gets an exclusive queue whose name begins with replyPrefix.
	replyQueue  = "amq.rabbitmq.reply-to"
	replyPrefix = replyQueue + "."

	// noAckWindow is the prefetch of a consumer that does not ack. Its messages are acked as they are written.
	noAckWindow = 1024
)

// randomName has the length of RabbitMQ's, and 110 random bits.
func randomName() string { return rand.Text()[:22] }

// consumer is an AMQP consumer.
type consumer struct {
	// These fields do not change after onConsume.
	channel   *channel
	tag       string
	queue     string
	targets   []string // the queue, or its shards
	endsQueue bool     // the queue has DeleteOnCancel, so cancelling its last consumer deletes it
	noAck     bool
	exclusive bool
	direct    bool // it consumes replyQueue (direct reply-to)
	priority  int
	prefetch  int       // 0: no limit
	sources   []*source // one for each target

	window    int  // owned by the reader: the prefetch of the subscriptions
	unacked   int  // guarded by connection.mu
	cancelled bool // the client has sent basic.cancel; guarded by connection.mu
}

func (ch *channel) onConsume(m *frame.Method) error {
	c := ch.conn
	k := &consumer{channel: ch, tag: m.ConsumerTag, noAck: m.NoAck, exclusive: m.Exclusive, direct: m.Queue == replyQueue}
	if k.tag == "" {
		k.tag = "amq.ctag-" + randomName()
	}
	c.mu.Lock()
	reused, hasReplies, count := ch.consumers[k.tag] != nil, ch.replies != nil, c.consumers
	c.mu.Unlock()
	var err error
	switch {
	case reused:
		err = refuse(notAllowed, "attempt to reuse consumer tag '%s'", k.tag)
	case count >= c.server.opts.MaxConsumers:
		err = refuse(notAllowed, "reached maximum (%d) of consumers per connection", c.server.opts.MaxConsumers)
	case !k.direct:
		err = k.locate(m)
	case !k.noAck:
		err = refuse(preconditionFailed, "reply consumer cannot acknowledge")
	case hasReplies:
		err = refuse(preconditionFailed, "reply consumer already set")
	default:
		k.queue = replyPrefix + "bourse." + randomName() + "==" // the shape of RabbitMQ's names
		k.targets = []string{k.queue}
		q := bourse.Queue{Name: k.queue, Transient: true, Exclusive: true, AutoDelete: true, DeadLetter: bourse.DeadLetter{Discard: true}}
		err = c.vhost.createQueue(c, q)
	}
	if err != nil {
		return err
	}
	if !k.noAck {
		k.prefetch = ch.prefetch
	}
	if err := k.subscribe(); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	ch.consumers[k.tag] = k
	c.consumers++
	if k.direct {
		ch.replies = k
	}
	if !m.NoWait {
		ch.sendLocked(&frame.Method{ID: frame.BasicConsumeOk, ConsumerTag: k.tag})
	}
	k.startLocked()
	return nil
}

// locate looks up the queue of a basic.consume, and sets the fields of k that depend on the queue and on the method's arguments.
func (k *consumer) locate(m *frame.Method) error {
	c := k.channel.conn
	q, r, err := k.channel.useQueue(m.Queue, mayRead)
	if err != nil {
		return err
	}
	k.queue = q.Name
	k.endsQueue = q.DeleteOnCancel
	k.targets = []string{q.Name}
	if q.Shards > 0 {
		k.targets = nil
		for i := range q.Shards {
			k.targets = append(k.targets, bourse.ShardName(q.Name, i))
		}
	}
	if m.NoLocal {
		c.server.warnOnce("an AMQP flag has no effect", "no-local", r)
	}
	args := arguments{table: m.Table, of: r}
	if v, ok := m.Table.Get("x-priority"); ok && v.Type == 'V' {
		args.refuse("x-priority", "not an integer")
	}
	priority, _ := args.number("x-priority", -bourse.MaxConsumerPriority, bourse.MaxConsumerPriority)
	k.priority = int(priority)
	return args.finish(c.server)
}

// wantedWindow returns the prefetch that k's subscriptions need. It runs on the reader, which alone changes channel.shared, so it takes no
// lock.
func (k *consumer) wantedWindow() int {
	if k.noAck {
		return noAckWindow
	}
	return min(cmp.Or(k.prefetch, bourse.MaxPrefetch), cmp.Or(k.channel.shared, bourse.MaxPrefetch))
}

func (ch *channel) removeConsumerLocked(k *consumer) {
	delete(ch.consumers, k.tag)
	ch.conn.consumers--
	if ch.replies == k {
		ch.replies = nil
	}
	for _, s := range k.sources {
		s.stop()
	}
	ch.waiting = wakeAll(ch.waiting) // removes the stopped sources from the list
}

func (ch *channel) onCancel(m *frame.Method) error {
	c := ch.conn
	c.mu.Lock()
	k := ch.consumers[m.ConsumerTag]
	if k != nil {
		k.cancelled = true
		ch.removeConsumerLocked(k)
	}
	c.mu.Unlock()
	if k != nil {
		if err := k.retire(); err != nil {
			return err
		}
	}
	ch.answer(m, &frame.Method{ID: frame.BasicCancelOk, ConsumerTag: m.ConsumerTag})
	return nil
}

func (ch *channel) onQos(m *frame.Method) error {
	c := ch.conn
	if m.PrefetchSize != 0 {
		return refuse(notImplemented, "prefetch_size!=0 (%d)", m.PrefetchSize)
	}
	// Celery wants its prefetch to apply to the whole channel, but sets the global flag only if the server calls itself RabbitMQ.
	if !m.Global && (c.client.product != "py-amqp" || c.server.opts.Product == "RabbitMQ") {
		ch.prefetch = int(m.PrefetchCount)
		ch.send(&frame.Method{ID: frame.BasicQosOk})
		return nil
	}
	c.mu.Lock()
	ch.shared = int(m.PrefetchCount)
	ch.sendLocked(&frame.Method{ID: frame.BasicQosOk})
	ch.waiting = wakeAll(ch.waiting)
	var consumers []*consumer
	for _, k := range ch.consumers {
		consumers = append(consumers, k)
	}
	c.mu.Unlock()
	for _, k := range consumers {
		if err := k.resize(); err != nil {
			return err
		}
	}
	return nil
}

// resize updates the prefetch of k's subscriptions after the channel's prefetch has changed.
func (k *consumer) resize() error {
	want := k.wantedWindow()
	if want == k.window {
		return nil
	}
	k.window = want
	ctx, cancel := k.channel.conn.call()
	defer cancel()
	for _, s := range k.sources {
		// If the subscription has ended, its pump reports that.
		if err := s.subscription.SetPrefetch(ctx, want); err != nil && !isAny(err, bourse.ErrQueueGone, bourse.ErrClosed) {
			return err
		}
	}
	return nil
}

func (ch *channel) onGet(m *frame.Method) error {
	c := ch.conn
	q, r, err := ch.useQueue(m.Queue, mayRead)
	if err != nil {
		return err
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
	out, err := ch.prepare(d, &account)
	if err != nil {
		return err
	}
	account.Release()
	stats, _ := c.broker.QueueStats(q.Name)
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

// deliverLocked completes and sends m, which is basic.deliver or basic.get-ok, and records the delivery.
func (ch *channel) deliverLocked(m *frame.Method, out *outgoing, from *source, noAck bool) {
	c, d := ch.conn, out.delivery
	ch.ledger.lastTag++
	m.Redelivered = d.Redelivered()
	m.DeliveryTag = ch.ledger.lastTag
	m.Exchange = d.Exchange
	m.RoutingKey = d.RoutingKey
	offset := c.out.queued
	if out.body == nil {
		c.out.appendContentLocked(ch.id, m, out.properties, d.Body, c.frameMax)
	} else {
		c.out.appendLargeContentLocked(ch.id, m, out.properties, out.body, c.frameMax)
	}
	// Free the message's memory, since the client may leave the delivery unacked for days.
	d.Message = bourse.Message{Transient: d.Transient}
	d.Deaths = nil
	if noAck {
		c.out.batch.noAck = append(c.out.batch.noAck, d)
		return
	}
	ch.ledger.entries = append(ch.ledger.entries, unacked{tag: m.DeliveryTag, delivery: d, source: from, offset: offset})
	ch.watchDeadlineLocked(backend.UnackedOf(d).Deadline)
	c.unacked++
	if from != nil {
		from.unacked++
		from.consumer.unacked++
		ch.consumed++
	}
}
