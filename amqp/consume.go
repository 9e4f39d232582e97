package amqp

import (
	"cmp"
	"crypto/rand"
	"math"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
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
	terms     terms
	prefetch  int       // 0: no limit
	sources   []*source // one for each target

	unacked   int  // guarded by connection.mu
	cancelled bool // the client has sent basic.cancel; guarded by connection.mu
}

func (ch *channel) onConsume(m *frame.Method) error {
	c := ch.conn
	access := c.access.Load()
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
	ch.addConsumer(k, m)
	if c.access.Load() != access { // Reauthorize may have missed this consumer.
		if refusal := c.checkConsumers(); refusal != nil {
			return refusal
		}
	}
	return nil
}

// addConsumer answers the basic.consume m, and starts the deliveries to k.
func (ch *channel) addConsumer(k *consumer, m *frame.Method) {
	c := ch.conn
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
	priority, _ := args.number("x-priority", math.MinInt64, math.MaxInt64)
	k.priority = int(min(max(priority, -bourse.MaxConsumerPriority), bourse.MaxConsumerPriority))
	if int64(k.priority) != priority {
		c.server.warnOnce("an AMQP consumer priority beyond ±1,000 counts as ±1,000", "x-priority", r)
	}
	note := amqpnote.Parse(q.Note)
	if m.Exclusive && q.SingleActiveConsumer && note.Type == "classic" { // as in RabbitMQ: the consumer would lock out its standbys
		return r.inExclusiveUse()
	}
	k.terms = c.server.termsOf(&q, &note)
	k.terms.timeout = cmp.Or(args.consumerTimeout(), k.terms.timeout)
	return args.finish(c.server)
}

func (ch *channel) removeConsumerLocked(k *consumer) {
	delete(ch.consumers, k.tag)
	ch.conn.consumers--
	if ch.replies == k {
		ch.replies = nil
	}
	for _, s := range k.sources {
		s.stopLocked()
	}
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
