//go:build ci || long

package differential

import (
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/amqp/internal/frame"
)

// drawnSteps is the length of a sequence, without the declarations at its start and the reading of all queues at its end.
const drawnSteps = 50

var (
	queueNames    = []string{scope + "q0", scope + "q1", scope + "q2", scope + "q3"}
	exchangeNames = []string{scope + "x0", scope + "x1", scope + "x2"}
	routingKeys   = []string{scope + "a", scope + "a", scope + "b", scope + "a." + scope + "b"}
	patterns      = []string{"#", "*", scope + "a.#", "*." + scope + "b", "#." + scope + "b"}
)

// generator draws operations. It looks at the state of the client, so that most of them name things that exist.
type generator struct {
	*rand.Rand
	client *client
	serial int // of messages and consumers

	careful  bool      // see avoid_test.go
	restarts bool      // the sequence has a restart
	policy   operation // the one that the sequence sets and removes, if any
}

// drawn returns the sequence of a seed. The caller executes each operation before it asks for the next one.
func drawn(seed int64) func(*client) iter.Seq[operation] {
	return func(c *client) iter.Seq[operation] {
		g := &generator{Rand: rand.New(rand.NewPCG(uint64(seed), 0)), client: c}
		return func(yield func(operation) bool) {
			for _, draw := range g.plan() {
				if !yield(g.next(draw)) {
					return
				}
			}
			g.readAll(yield)
		}
	}
}

// plan chooses the kind of each step. Each sequence leaves out some kinds, so that the others meet more often.
func (g *generator) plan() (steps []func() operation) {
	g.careful = g.chance(carefulPercent)
	g.restarts = g.chance(25)
	hasPolicy := g.chance(40)
	if hasPolicy {
		g.policy = g.drawPolicy()
	}
	_, expires := g.policy.Table.Get("message-ttl")
	if hasPolicy && (g.chance(40) || expires && g.careful) {
		steps = append(steps, g.togglePolicy)
	}
	for range 1 + g.IntN(2) {
		steps = append(steps, g.declareExchange)
	}
	for range 2 + g.IntN(2) {
		steps = append(steps, g.declareQueue, g.bind)
	}
	if g.chance(60) {
		steps = append(steps, g.confirmSelect)
	}
	var urn []func() operation
	add := func(percent, weight int, draws ...func() operation) {
		if g.chance(percent) {
			urn = append(urn, slices.Repeat(draws, weight)...)
		}
	}
	add(100, 34, g.publish)
	add(100, 20, g.settle)
	add(85, 10, g.get)
	add(85, 2, g.consume, g.consume, g.consume, g.cancel, g.qos, g.qos)
	add(60, 2, g.declareQueue, g.declareQueue, g.bind, g.bind, g.unbind)
	add(40, 1, g.declareExchange, g.declareExchange, g.bindExchange, g.bindExchange, g.unbind, g.deleteExchange)
	add(50, 1, g.deleteQueue, g.deleteQueue, g.purge)
	add(60, 2, g.close, g.recover)
	add(30, 10, g.transact)
	add(40, 2, g.confirmSelect)
	if hasPolicy {
		add(100, 4, g.togglePolicy)
	}
	restartAt := drawnSteps/3 + g.IntN(drawnSteps/2)
	for i := range drawnSteps {
		if g.restarts && i == restartAt {
			steps = append(steps, g.leave(0), g.leave(1), g.restart)
		}
		steps = append(steps, oneOf(g, urn...))
	}
	return steps
}

// policyTTL is shorter than a step, so a message expires unless a consumer has room for it.
const policyTTL = 50 * time.Millisecond

func (g *generator) drawPolicy() operation {
	var t frame.Table
	switch g.IntN(10) {
	case 0, 1, 2:
		t = t.With("message-ttl", frame.Int(policyTTL.Milliseconds()))
	case 3:
		t = t.With("delivery-limit", frame.Int(oneOf[int64](g, 1, 2)))
	case 4, 5:
		t = t.With("max-length", frame.Int(oneOf[int64](g, 1, 2, 3))).With("overflow", frame.Text("reject-publish"))
	case 6, 7, 8:
		t = t.With("max-length", frame.Int(oneOf[int64](g, 1, 2, 3)))
	}
	if len(t) == 0 || g.chance(50) {
		t = t.With("dead-letter-exchange", frame.Text(oneOf(g, exchangeNames...)))
	}
	return operation{Method: frame.Method{ID: setPolicy, Queue: "^" + scope + oneOf(g, "q", "q", "q0", "q[12]"), Table: t}}
}

// togglePolicy sets the policy of the sequence, or removes it if it is set.
func (g *generator) togglePolicy() operation {
	if len(g.client.policy.Table) > 0 {
		return operation{Method: frame.Method{ID: setPolicy}}
	}
	return g.policy
}

func (g *generator) leave(connection int) func() operation {
	return func() operation {
		return operation{channel: connection, Method: frame.Method{ID: frame.ConnectionClose}}
	}
}

func (g *generator) restart() operation {
	return operation{Method: frame.Method{ID: restart, NoWait: g.chance(50)}}
}

// readAll closes the channels, and then consumes what is left in each queue.
func (g *generator) readAll(yield func(operation) bool) {
	for i := range channels {
		ch := g.client.peek(i)
		busy := len(ch.unacked) > 0 || len(ch.consumers) > 0 || ch.tx != nil || ch.shared
		if busy && !yield(operation{channel: i, Method: frame.Method{ID: frame.ChannelClose}}) {
			return
		}
	}
	for _, q := range slices.Clone(g.client.queues) {
		m := frame.Method{ID: frame.BasicConsume, Queue: q.name, ConsumerTag: g.name("k"), NoAck: true}
		if q.counts.ready > 0 && q.declaration.Queue != "" && !yield(operation{channel: q.declaration.channel, Method: m}) {
			return
		}
	}
}

func oneOf[T any](g *generator, all ...T) T { return all[g.IntN(len(all))] }

func (g *generator) chance(percent int) bool { return g.IntN(100) < percent }

func (g *generator) name(prefix string) string {
	g.serial++
	return fmt.Sprint(prefix, g.serial)
}

// on returns an operation on any channel.
func (g *generator) on(m frame.Method) operation {
	return operation{Method: m, channel: g.IntN(channels)}
}

// channelWith returns a channel for which ok is true, if there is one.
func (g *generator) channelWith(ok func(*channel) bool) (int, bool) {
	for _, i := range g.Perm(channels) {
		if ok(g.client.peek(i)) {
			return i, true
		}
	}
	return g.IntN(channels), false
}

func (g *generator) queueName() string {
	if len(g.client.queues) == 0 || g.chance(3) {
		return oneOf(g, queueNames...)
	}
	return oneOf(g, g.client.queues...).declaration.Queue
}

// onQueue returns an operation on a queue. For an exclusive or server-named queue, it is mostly on the channel that has declared it.
func (g *generator) onQueue(m frame.Method) operation {
	o := g.on(m)
	o.Queue = g.queueName()
	for _, q := range g.client.queues {
		if q.declaration.Queue == o.Queue && (q.declaration.Exclusive || o.Queue == "") && g.chance(90) {
			o.channel = q.declaration.channel
		}
	}
	if g.chance(1) {
		o.Queue = ""
	}
	return o
}

func (g *generator) exchangeName() string {
	switch {
	case g.chance(4):
		return oneOf(g, "amq.direct", "amq.direct", "")
	case len(g.client.exchanges) == 0 || g.chance(3):
		return oneOf(g, exchangeNames...)
	}
	return oneOf(g, slices.Sorted(maps.Keys(g.client.exchanges))...)
}

func (g *generator) declareExchange() operation {
	o := g.on(frame.Method{
		ID: frame.ExchangeDeclare, Exchange: oneOf(g, exchangeNames...), Type: oneOf(g, "direct", "fanout", "topic", "headers"),
		Durable: g.chance(50), AutoDelete: g.chance(12), Internal: g.chance(4), NoWait: g.chance(5),
	})
	if g.chance(25) {
		o.Table = o.Table.With("alternate-exchange", frame.Text(oneOf(g, exchangeNames...)))
	}
	if first, exists := g.client.exchanges[o.Exchange]; exists && g.chance(70) {
		other := o.Method
		o.Method = first.Method
		oneOf(g, func() {}, func() { o.Table = other.Table }, func() { o.Type = other.Type }, func() { o.Durable = !o.Durable },
			func() { o.AutoDelete = !o.AutoDelete }, func() { o.Internal = !o.Internal })()
	}
	o.Passive = len(g.client.exchanges) > 0 && g.chance(15)
	switch g.IntN(50) {
	case 0:
		o.Exchange = oneOf(g, "", "amq.direct", "amq.fanout", "amq.other")
	case 1:
		o.Type = "unknown"
	}
	return o
}

func (g *generator) deleteExchange() operation {
	return g.on(frame.Method{ID: frame.ExchangeDelete, Exchange: g.exchangeName(), IfUnused: g.chance(40)})
}

func (g *generator) declareQueue() operation {
	o := g.on(frame.Method{ID: frame.QueueDeclare, Queue: oneOf(g, queueNames...), Durable: g.chance(70)})
	if n := len(g.client.queues); n < 2 {
		o.Queue = queueNames[n]
	}
	quorum := g.chance(35)
	if !quorum || g.chance(4) {
		o.Exclusive = g.chance(12)
		o.AutoDelete = g.chance(15)
	}
	o.Durable = o.Durable || quorum && g.chance(95)
	o.Table = g.queueArguments(quorum)
	q := g.client.queueNamed(o.Queue)
	switch {
	case g.chance(1) || !quorum && g.chance(3):
		o.Queue = oneOf(g, "", "", "amq.other")
	case q == nil:
		o.Passive = g.chance(2)
		o.NoWait = g.chance(5)
	case g.chance(25):
		o.Passive = true
	case g.chance(85):
		o.Method = g.varied(q.declaration.Method, o.Table)
	}
	return o
}

// varied returns a declaration again, with at most one change.
func (g *generator) varied(m frame.Method, other frame.Table) frame.Method {
	switch g.IntN(8) {
	case 0:
		flag := oneOf(g, &m.Durable, &m.Exclusive, &m.AutoDelete)
		*flag = !*flag
	case 1, 2, 3, 4:
		changed := oneOf(g, "x-queue-type", "x-max-length", "x-overflow", "x-dead-letter-exchange", "x-dead-letter-routing-key",
			"x-delivery-limit", "x-max-priority", "x-single-active-consumer")
		var table frame.Table
		for name, v := range m.Table.All() {
			if string(name) != changed {
				table = table.With(string(name), v)
			}
		}
		if v, ok := other.Get(changed); ok {
			table = table.With(changed, v)
		}
		m.Table = table
	}
	return m
}

func (g *generator) queueArguments(quorum bool) (t frame.Table) {
	number := func(name string, values ...int64) { t = t.With(name, frame.Int(oneOf(g, values...))) }
	text := func(name string, values ...string) { t = t.With(name, frame.Text(oneOf(g, values...))) }
	if quorum {
		text("x-queue-type", "quorum")
	} else if g.chance(20) {
		text("x-queue-type", "classic")
	}
	limited := g.chance(30)
	if limited && g.chance(80) {
		number("x-max-length", 0, 1, 2, 2, 3, 5)
	} else if limited {
		number("x-max-length-bytes", 0, 8, 20)
	}
	if limited && g.chance(55) || g.chance(2) {
		text("x-overflow", "drop-head", "reject-publish", "reject-publish-dlx")
	}
	switch g.IntN(10) {
	case 0, 1:
		text("x-dead-letter-exchange", "")
		text("x-dead-letter-routing-key", queueNames[:3]...)
	case 2, 3:
		text("x-dead-letter-exchange", g.exchangeName())
	case 4:
		text("x-dead-letter-exchange", g.exchangeName())
		text("x-dead-letter-routing-key", routingKeys...)
	}
	if quorum && g.chance(50) || g.chance(1) {
		number("x-delivery-limit", -1, 0, 1, 1, 2)
	}
	if !quorum && g.chance(25) || g.chance(1) {
		number("x-max-priority", 1, 3, 10)
	}
	if g.chance(15) {
		t = t.With("x-single-active-consumer", frame.Bool(g.chance(90)))
	}
	if g.chance(3) {
		invalid := oneOf(g, "x-max-length", "x-overflow", "x-max-priority", "x-dead-letter-routing-key", "x-unknown")
		if _, set := t.Get(invalid); !set {
			t = t.With(invalid, oneOf(g, frame.Int(-1), frame.Text("other")))
		}
	}
	return t
}

func (g *generator) deleteQueue() operation {
	return g.onQueue(frame.Method{ID: frame.QueueDelete, IfUnused: g.chance(15), IfEmpty: g.chance(15), NoWait: g.chance(5)})
}

func (g *generator) purge() operation { return g.onQueue(frame.Method{ID: frame.QueuePurge}) }

// binding returns the source, the key and the arguments of a binding.
func (g *generator) binding(id frame.ID) frame.Method {
	m := frame.Method{ID: id, Exchange: g.exchangeName(), RoutingKey: oneOf(g, routingKeys...)}
	switch typ := g.client.exchanges[m.Exchange].Type; {
	case typ == "topic" && g.chance(70):
		m.RoutingKey = oneOf(g, patterns...)
	case typ == "headers" || g.chance(2):
		m.Table = g.headers()
		if g.chance(70) {
			m.Table = m.Table.With("x-match", frame.Text(oneOf(g, "all", "any", "any", "all-with-x", "any-with-x")))
		} else if g.chance(10) {
			m.Table = m.Table.With("x-match", frame.Text("other"))
		}
		if g.chance(10) {
			m.Table = m.Table.With("x-first-death-reason", frame.Text("rejected"))
		}
	}
	return m
}

func (g *generator) headers() (t frame.Table) {
	if g.chance(50) {
		t = t.With("size", oneOf(g, frame.Int(1), frame.Int(1), frame.Int(2), frame.Value{Type: 'b', Data: []byte{1}}))
	} else if g.chance(1) {
		t = t.With("size", frame.Float(1))
	}
	if g.chance(50) {
		red := frame.Text("red")
		t = t.With("colour", oneOf(g, red, red, frame.Bool(true), frame.Value{Type: 'V'}, frame.Array(frame.Int(1))))
	}
	return t
}

func (g *generator) bind() operation { return g.onQueue(g.binding(frame.QueueBind)) }

func (g *generator) bindExchange() operation {
	o := g.on(g.binding(frame.ExchangeBind))
	o.Destination = g.exchangeName()
	if o.Exchange == "amq.direct" && o.Destination == o.Exchange { // it would outlive the run
		o.Destination = exchangeNames[0]
	}
	return o
}

func (g *generator) unbind() operation {
	if len(g.client.bindings) == 0 || g.chance(20) {
		return g.onQueue(g.binding(frame.QueueUnbind))
	}
	o := oneOf(g, oneOf(g, g.client.bindings...), g.client.bindings[len(g.client.bindings)-1])
	o.ID = map[frame.ID]frame.ID{frame.QueueBind: frame.QueueUnbind, frame.ExchangeBind: frame.ExchangeUnbind}[o.ID]
	return o
}

func (g *generator) publish() operation {
	o := g.on(frame.Method{ID: frame.BasicPublish, RoutingKey: g.queueName(), Mandatory: g.chance(40)})
	if g.chance(40) {
		o.channel, _ = g.channelWith(func(ch *channel) bool { return ch.confirms || ch.tx != nil })
	}
	keys := queueNames
	if g.chance(45) {
		keys = routingKeys
		o.Exchange = g.exchangeName()
		o.RoutingKey = oneOf(g, keys...)
	}
	o.body = g.name("m") + strings.Repeat(".", oneOf(g, 0, 0, 2, 8))
	p := &o.properties
	headers := g.headers()
	for _, name := range []string{"CC", "BCC"} {
		if g.chance(8) {
			headers = headers.With(name, frame.Array(frame.Text(oneOf(g, keys...))))
		}
	}
	p[frame.Headers] = headers
	if g.chance(70) {
		p.SetNumber(frame.DeliveryMode, oneOf[uint64](g, 1, 2, 2))
	}
	if g.chance(35) {
		p.SetNumber(frame.Priority, oneOf[uint64](g, 0, 1, 2, 4, 5, 9, 200))
	}
	if g.chance(20) {
		p[oneOf(g, frame.ContentType, frame.CorrelationID, frame.ReplyTo, frame.MessageID, frame.MessageType, frame.AppID)] = []byte("text")
	}
	switch g.IntN(200) {
	case 0:
		p[oneOf(g, frame.UserID, frame.Expiration)] = []byte("other")
	case 1, 2, 3:
		p[frame.UserID] = []byte("guest")
	case 4, 5, 6, 7, 8, 9:
		p[frame.Expiration] = []byte("86400000") // it never ends, but x-death shows it
	case 10, 11, 12:
		p.SetNumber(frame.Timestamp, 1_700_000_000)
	}
	return o
}

func (g *generator) get() operation {
	return g.onQueue(frame.Method{ID: frame.BasicGet, NoAck: g.chance(15)})
}

func (g *generator) consume() operation {
	o := g.onQueue(frame.Method{ID: frame.BasicConsume, ConsumerTag: g.name("k"), NoAck: g.chance(15), Exclusive: g.chance(6)})
	if g.chance(20) {
		o.Table = o.Table.With("x-priority", frame.Int(oneOf[int64](g, -1, 1, 5)))
	}
	if tags := slices.Sorted(maps.Keys(g.client.peek(o.channel).consumers)); len(tags) > 0 && g.chance(3) {
		o.ConsumerTag = oneOf(g, tags...)
	}
	return o
}

func (g *generator) cancel() operation {
	o := operation{Method: frame.Method{ID: frame.BasicCancel, ConsumerTag: "unknown"}}
	i, ok := g.channelWith(func(ch *channel) bool { return len(ch.consumers) > 0 })
	o.channel = i
	if ok {
		o.ConsumerTag = oneOf(g, slices.Sorted(maps.Keys(g.client.peek(i).consumers))...)
	}
	return o
}

func (g *generator) qos() operation {
	return g.on(frame.Method{ID: frame.BasicQos, PrefetchCount: oneOf[uint16](g, 0, 1, 1, 1, 2, 3), Global: g.chance(15)})
}

func (g *generator) settle() operation {
	i, ok := g.channelWith(func(ch *channel) bool { return len(ch.unacked) > 0 })
	if !ok && g.chance(97) {
		return oneOf(g, g.get, g.publish)()
	}
	o := operation{channel: i, Method: frame.Method{ID: oneOf(g, frame.BasicAck, frame.BasicNack, frame.BasicNack, frame.BasicReject)}}
	o.Multiple = o.ID != frame.BasicReject && g.chance(30)
	o.Requeue = o.ID != frame.BasicAck && g.chance(50)
	if ok && g.chance(96) {
		o.pick = 1 + g.IntN(len(g.client.peek(i).unacked))
	} else {
		o.DeliveryTag = oneOf[uint64](g, 0, 1000)
	}
	return o
}

func (g *generator) recover() operation {
	i, _ := g.channelWith(func(ch *channel) bool { return len(ch.unacked) > 0 })
	return operation{channel: i, Method: frame.Method{ID: frame.BasicRecover, Requeue: g.chance(95)}}
}

func (g *generator) close() operation {
	return g.on(frame.Method{ID: oneOf(g, frame.ChannelClose, frame.ChannelClose, frame.ChannelClose, frame.ConnectionClose, dropSocket)})
}

func (g *generator) confirmSelect() operation {
	return g.on(frame.Method{ID: frame.ConfirmSelect, NoWait: g.chance(10)})
}

func (g *generator) transact() operation {
	i, ok := g.channelWith(func(ch *channel) bool { return ch.tx != nil })
	o := operation{channel: i, Method: frame.Method{ID: oneOf(g, frame.TxCommit, frame.TxCommit, frame.TxCommit, frame.TxRollback)}}
	if !ok && g.chance(95) || g.chance(5) {
		o.ID = frame.TxSelect
	}
	return o
}
