//go:build ci || long

package differential

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/rand"
	"fmt"
	"io"
	"maps"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// client executes the operations of one sequence on one broker. It opens connections and channels when they are needed, also after an
// error has closed them. Only one goroutine uses it.
type client struct {
	t      *testing.T
	broker broker
	prefix []byte
	frames chan *incoming // sent by the readers of all connections, received by the client, never closed

	connections [connections]*connection
	queues      []*queue             // those that exist, the oldest first
	exchanges   map[string]operation // the first declaration of each that may exist
	bindings    []operation          // all that were made
	policy      operation            // the last setPolicy

	steps int
	now   *step
}

type connection struct {
	socket   net.Conn
	name     string
	channels map[uint16]*channel // the open ones; 0 is the connection itself
}

// countChannel is the channel of each connection that counts queues.
const countChannel = 9

type channel struct {
	conn   *connection
	id     uint16
	name   string
	closed bool
	reply  *incoming // to the last request
	silent bool      // the request is no operation of the sequence, so its reply is no event

	lastQueue string
	consumers map[string]consumer // by tag; cancelled ones are removed
	lastTag   uint64
	unacked   []delivery // by step and stream, which is the same order on both brokers
	confirms  bool
	published uint64
	pending   []uint64     // unconfirmed publishes
	shared    bool         // it has a prefetch with global=true
	tx        *transaction // nil unless tx.select has succeeded
}

// consumer is the receiver of a delivery. basic.get has one too.
type consumer struct {
	queue    *queue // nil if it does not exist
	noAck    bool
	priority int64
}

type transaction struct {
	firstPublish            int // the number of that step; 0: none
	held, requeued, refused []delivery
	acked                   []delivery
	publishes               []operation
}

// queue is a queue from its declaration to its deletion.
type queue struct {
	name        string
	declaration operation
	counts      counts      // after the last step
	policy      frame.Table // the definition of the policy that applies to it, or once did
}

type counts struct{ ready, consumers int }

type delivery struct {
	tag         uint64
	step        int
	stream      string
	consumerTag string
	queue       *queue
	body        string
}

// step is an executed operation, with the facts that rules need.
type step struct {
	operation
	skipped            bool
	seen               observation
	target             *queue            // the queue that the operation names, if it existed
	before, after      map[*queue]counts // all queues
	unacked            []delivery        // of all channels, before the step
	consumerless       []delivery        // those after the step that came from basic.get, or whose consumer is cancelled
	requeued, rejected []delivery
	shared             bool // the channel had a prefetch with global=true
	firstPublish       int  // of the transaction that the step commits

	consumed  []delivery  // acked, or received without acks
	offered   []operation // publishes outside a transaction, or at its commit
	abandoned []*queue    // those whose consumer without acks has ended with its channel
}

// incoming is a method from the server, with its message if it has one. An ID of dropSocket is the end of the connection.
type incoming struct {
	frame.Method
	conn       *connection
	channel    uint16
	properties frame.Properties
	body       string
}

func newClient(t *testing.T, b broker) *client {
	prefix := []byte(rand.Text()[:len(scope)])
	return &client{t: t, broker: b, prefix: prefix, frames: make(chan *incoming, 1024), exchanges: map[string]operation{}, now: new(step)}
}

// read passes on what the server sends, until the socket is closed.
func (c *client) read(conn *connection) {
	r := bufio.NewReader(conn.socket)
	for {
		in := &incoming{conn: conn}
		if err := c.readMethod(r, in); err != nil {
			c.frames <- &incoming{conn: conn, Method: frame.Method{ID: dropSocket, Text: err.Error()}}
			return
		}
		c.frames <- in
	}
}

func (c *client) readMethod(r io.Reader, in *incoming) error {
	payload, err := c.readFrame(r, in)
	if err != nil {
		return err
	}
	if err := in.Decode(payload); err != nil || in.ID != frame.BasicDeliver && in.ID != frame.BasicGetOk && in.ID != frame.BasicReturn {
		return err
	}
	payload, err = c.readFrame(r, in)
	if err != nil {
		return err
	}
	size, encoded, err := frame.ParseHeader(payload)
	err = cmp.Or(err, in.properties.Parse(encoded))
	for err == nil && len(in.body) < int(size) {
		payload, err = c.readFrame(r, in)
		in.body += string(payload)
	}
	return err
}

func (c *client) readFrame(r io.Reader, in *incoming) ([]byte, error) {
	b := make([]byte, frame.HeadBytes)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, err
	}
	head, err := frame.ParseHead(b, 1<<20)
	if err != nil {
		return nil, err
	}
	in.channel = head.Channel
	b = make([]byte, head.Size+1)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, err
	}
	return head.Payload(bytes.ReplaceAll(b, c.prefix, []byte(scope)))
}

// write ignores errors, since the reader reports the end of the connection.
func (c *client) write(conn *connection, b []byte) {
	conn.socket.Write(bytes.ReplaceAll(b, []byte(scope), c.prefix))
}

// request sends frames, and returns the reply to them. That may be a close.
func (c *client) request(ch *channel, frames []byte, silent bool) *incoming {
	ch.reply = nil
	ch.silent = silent
	c.write(ch.conn, frames)
	limit := time.NewTimer(testenv.Limit)
	defer limit.Stop()
	for ch.reply == nil {
		select {
		case in := <-c.frames:
			c.receive(in)
		case <-limit.C:
			c.t.Fatalf("no reply on %s in step %d: %v", ch.name, c.steps, &c.now.operation)
		}
	}
	return ch.reply
}

// call is a request that is no operation of the sequence.
func (c *client) call(ch *channel, m frame.Method) *incoming {
	return c.request(ch, m.Append(nil, ch.id), true)
}

func (c *client) connect(i int) *connection {
	if conn := c.connections[i]; conn != nil && len(conn.channels) > 0 {
		return conn
	}
	socket, err := c.broker.dial()
	require.NoError(c.t, err)
	conn := &connection{socket: socket, name: channelName(i)[:1]}
	control := &channel{conn: conn, name: conn.name}
	conn.channels = map[uint16]*channel{0: control}
	c.connections[i] = conn
	go c.read(conn) // ends with the socket, which close closes at the latest
	c.request(control, []byte(frame.Protocol), true)
	can := frame.Table{}.With("consumer_cancel_notify", frame.Bool(true))
	tune := c.call(control, frame.Method{
		ID: frame.ConnectionStartOk, Mechanism: "PLAIN", Secret: []byte("\x00guest\x00guest"), Locale: "en_US",
		Table: frame.Table{}.With("capabilities", frame.Nested(can)),
	})
	c.write(conn, (&frame.Method{ID: frame.ConnectionTuneOk, ChannelMax: tune.ChannelMax, FrameMax: tune.FrameMax}).Append(nil, 0))
	reply := c.call(control, frame.Method{ID: frame.ConnectionOpen, VHost: "/"})
	require.Equal(c.t, frame.ConnectionOpenOk, reply.ID, reply.Text)
	return conn
}

func (c *client) open(conn *connection, id uint16) *channel {
	ch := conn.channels[id]
	if ch == nil {
		ch = &channel{conn: conn, id: id, name: fmt.Sprint(conn.name, id), consumers: map[string]consumer{}}
		conn.channels[id] = ch
		c.call(ch, frame.Method{ID: frame.ChannelOpen})
	}
	return ch
}

// peek returns the state of a channel without opening it.
func (c *client) peek(i int) *channel {
	if conn := c.connections[i%connections]; conn != nil && conn.channels[uint16(1+i/connections)] != nil {
		return conn.channels[uint16(1+i/connections)]
	}
	return new(channel)
}

func (c *client) queueNamed(name string) *queue {
	for _, q := range c.queues {
		if q.name == name {
			return q
		}
	}
	return nil
}

func (c *client) allCounts() map[*queue]counts {
	all := map[*queue]counts{}
	for _, q := range c.queues {
		all[q] = q.counts
	}
	return all
}

// begin starts a step, and returns when the broker's channel has handled the operation. Its effects may still be on their way.
func (c *client) begin(o operation) {
	c.steps++
	c.now = &step{operation: o, before: c.allCounts()}
	for i := range channels {
		c.now.unacked = append(c.now.unacked, c.peek(i).holds()...)
	}
	if o.pick > len(c.peek(o.channel).unacked) {
		c.now.skipped = true
		return
	}
	if o.ID == setPolicy || o.ID == restart {
		c.administer(o)
		return
	}
	ch := c.open(c.connect(o.channel%connections), uint16(1+o.channel/connections))
	c.now.target = c.queueNamed(cmp.Or(o.Queue, ch.lastQueue))
	c.now.shared = ch.shared
	switch {
	case o.ID == dropSocket:
		c.endConnection(ch.conn, nil)
		return
	case o.ID == frame.ConnectionClose:
		ch = ch.conn.channels[0]
	case o.ID == frame.BasicConsume && ch.consumers[o.ConsumerTag].queue == nil:
		argument, _ := o.Table.Get("x-priority")
		priority, _ := argument.Int()
		ch.consumers[o.ConsumerTag] = consumer{queue: c.now.target, noAck: o.NoAck, priority: priority}
	case o.settles() && (o.pick > 0 || o.DeliveryTag == 0 && o.Multiple):
		o.DeliveryTag = c.settle(ch, &o)
	}
	frames := o.Append(nil, ch.id)
	if o.ID == frame.BasicPublish {
		frames = frame.AppendHeader(frames, ch.id, uint64(len(o.body)), o.properties.Append(nil))
		frames = frame.Append(frames, frame.TypeBody, ch.id, []byte(o.body))
		if ch.confirms {
			ch.published++
			ch.pending = append(ch.pending, ch.published)
		}
	}
	if !o.hasReply() {
		frames = barrier.Append(frames, ch.id)
	}
	reply := c.request(ch, frames, !o.hasReply())
	if o.ID == frame.TxCommit && ch.tx != nil {
		c.now.firstPublish = ch.tx.firstPublish
	}
	if !ch.closed {
		c.succeeded(ch, &o, reply)
	}
}

// administer executes an operation of an operator.
func (c *client) administer(o operation) {
	if o.ID == restart {
		for _, conn := range c.connections {
			if conn != nil {
				c.endConnection(conn, nil)
			}
		}
		c.broker.restart(o.NoWait)
		return
	}
	c.policy = o
	name, policy := string(c.prefix), ""
	if len(o.Table) > 0 {
		policy = strings.ReplaceAll(o.policyJSON(name), scope, name)
	}
	c.broker.setPolicy(name, policy)
	for _, q := range c.queues {
		c.notePolicy(q)
	}
}

// notePolicy records in q that the policy applies to it, if it does.
func (c *client) notePolicy(q *queue) {
	_, onlyQuorum := c.policy.Table.Get("delivery-limit")
	if len(c.policy.Table) > 0 && (q.quorum() || !onlyQuorum) && regexp.MustCompile(c.policy.Queue).MatchString(q.name) {
		q.policy = c.policy.Table
	}
}

// barrier is a request without an effect.
var barrier = frame.Method{ID: frame.ChannelFlow, Active: true}

// settle removes the deliveries that o settles from the unacked ones, and returns the tag to send.
func (c *client) settle(ch *channel, o *operation) (tag uint64) {
	if o.pick > 0 {
		picked := ch.unacked[o.pick-1]
		tag = picked.tag
		// If several consumers got deliveries in one step, the order of their tags is open. Then multiple has to cover all of them.
		rival := func(d delivery) bool { return d.step == picked.step && d.stream != picked.stream }
		if o.Multiple && slices.ContainsFunc(ch.unacked, rival) {
			for _, d := range ch.unacked {
				if d.step == picked.step {
					tag = max(tag, d.tag)
				}
			}
		}
	}
	var settled, rest []delivery
	for _, d := range ch.unacked {
		if d.tag == tag || o.Multiple && (tag == 0 || d.tag < tag) {
			settled = append(settled, d)
		} else {
			rest = append(rest, d)
		}
	}
	ch.unacked = rest
	requeued, rejected, acked := &c.now.requeued, &c.now.rejected, &c.now.consumed
	if tx := ch.tx; tx != nil {
		tx.held = append(tx.held, settled...)
		requeued = &tx.requeued
		rejected = &tx.refused
		acked = &tx.acked
	}
	if o.Requeue {
		*requeued = append(*requeued, settled...)
	} else if o.ID != frame.BasicAck {
		*rejected = append(*rejected, settled...)
	} else {
		*acked = append(*acked, settled...)
	}
	return tag
}

// succeeded records the effect of an operation that has not closed its channel.
func (c *client) succeeded(ch *channel, o *operation, reply *incoming) {
	switch o.ID {
	case frame.QueueDeclare:
		ch.lastQueue = cmp.Or(reply.Queue, o.Queue)
		if c.queueNamed(ch.lastQueue) == nil {
			c.queues = append(c.queues, &queue{name: ch.lastQueue, declaration: *o})
			c.notePolicy(c.queues[len(c.queues)-1])
		}
	case frame.ExchangeDeclare:
		if !o.Passive && !strings.HasPrefix(o.Exchange, "amq.") {
			c.exchanges[o.Exchange] = *o
		}
	case frame.ExchangeDelete:
		delete(c.exchanges, o.Exchange)
	case frame.QueueBind, frame.ExchangeBind:
		c.bindings = append(c.bindings, *o)
	case frame.BasicQos:
		ch.shared = o.Global && o.PrefetchCount > 0
	case frame.BasicCancel:
		delete(ch.consumers, o.ConsumerTag)
	case frame.BasicRecover:
		earlier := func(d delivery) bool { return d.step < c.steps }
		c.now.requeued = slices.DeleteFunc(slices.Clone(ch.unacked), func(d delivery) bool { return !earlier(d) })
		ch.unacked = slices.DeleteFunc(ch.unacked, earlier)
	case frame.BasicPublish:
		if ch.tx != nil {
			ch.tx.firstPublish = cmp.Or(ch.tx.firstPublish, c.steps)
			ch.tx.publishes = append(ch.tx.publishes, *o)
		} else {
			c.now.offered = []operation{*o}
		}
	case frame.ConfirmSelect:
		ch.confirms = true
	case frame.TxSelect:
		ch.tx = cmp.Or(ch.tx, new(transaction))
	case frame.TxCommit:
		c.now.requeued = ch.tx.requeued
		c.now.rejected = ch.tx.refused
		c.now.consumed = append(c.now.consumed, ch.tx.acked...)
		c.now.offered = ch.tx.publishes
		ch.tx = new(transaction)
	case frame.TxRollback:
		ch.unacked = append(ch.unacked, ch.tx.held...)
		ch.tx = new(transaction)
	}
}

func (c *client) note(stream string, e event) {
	e.stream = stream
	e.queue = anonymous(e.queue)
	c.now.seen = append(c.now.seen, e)
}

func (c *client) receive(in *incoming) {
	ch := in.conn.channels[in.channel]
	if ch == nil {
		return
	}
	stream := strings.TrimSpace(ch.name + " " + in.ConsumerTag)
	switch in.ID {
	case dropSocket:
		c.note(ch.name, event{kind: "lost socket", detail: in.Text})
		c.endConnection(ch.conn, in)
	case frame.ConnectionClose:
		c.note(ch.name, event{kind: fmt.Sprint("connection.close ", in.Code), detail: methodNames[in.Failed]})
		c.write(ch.conn, (&frame.Method{ID: frame.ConnectionCloseOk}).Append(nil, 0))
		c.endConnection(ch.conn, in)
	case frame.ConnectionCloseOk:
		c.endConnection(ch.conn, in)
	case frame.ChannelClose:
		if ch.id != countChannel {
			c.note(ch.name, event{kind: fmt.Sprint("channel.close ", in.Code), detail: methodNames[in.Failed]})
		}
		c.write(ch.conn, (&frame.Method{ID: frame.ChannelCloseOk}).Append(nil, ch.id))
		c.endChannel(ch, in)
	case frame.ChannelCloseOk:
		c.endChannel(ch, in)
	case frame.BasicDeliver:
		c.deliver(ch, stream, in, ch.consumers[in.ConsumerTag])
	case frame.BasicGetOk:
		c.deliver(ch, stream, in, consumer{queue: c.now.target, noAck: c.now.NoAck})
		ch.reply = in
	case frame.BasicGetEmpty:
		c.note(ch.name, event{kind: "get-empty", queue: cmp.Or(c.now.target, new(queue)).name})
		ch.reply = in
	case frame.BasicCancel:
		c.note(stream, event{kind: "cancel notification"})
		delete(ch.consumers, in.ConsumerTag)
	case frame.BasicReturn:
		c.note(ch.name+"/publisher", messageEvent(returned, in))
	case frame.BasicAck, frame.BasicNack:
		c.confirm(ch, in)
	default:
		ch.reply = in
		if !ch.silent {
			c.note(stream, event{kind: replied, queue: in.Queue, detail: anonymous(showFields(in.Method))})
		}
	}
}

func (c *client) deliver(ch *channel, stream string, in *incoming, to consumer) {
	from := cmp.Or(to.queue, new(queue))
	ch.lastTag++
	require.Equal(c.t, ch.lastTag, in.DeliveryTag, "delivery tags count up from 1")
	e := messageEvent(delivered, in)
	e.queue = from.name
	e.priority = to.priority
	c.note(stream, e)
	d := delivery{tag: in.DeliveryTag, step: c.steps, stream: stream, consumerTag: in.ConsumerTag, queue: from, body: in.body}
	if to.noAck {
		c.now.consumed = append(c.now.consumed, d)
	} else {
		ch.unacked = append(ch.unacked, d)
	}
}

func (c *client) confirm(ch *channel, in *incoming) {
	kind := confirmed
	if in.ID == frame.BasicNack {
		kind = nacked
	}
	require.Contains(c.t, ch.pending, in.DeliveryTag, "a publish is confirmed once")
	ch.pending = slices.DeleteFunc(ch.pending, func(tag uint64) bool {
		covered := tag == in.DeliveryTag || in.Multiple && tag < in.DeliveryTag
		if covered {
			c.note(ch.name+"/publisher", event{kind: kind, detail: fmt.Sprint(tag)})
		}
		return covered
	})
}

// endChannel forgets a channel. What its consumers got in the same step has raced with the close, and is not compared.
func (c *client) endChannel(ch *channel, cause *incoming) {
	ch.closed = true
	ch.reply = cause
	delete(ch.conn.channels, ch.id)
	c.now.seen = c.now.seen.filter(func(e event) bool { return !strings.HasPrefix(e.stream, ch.name+" ") })
	c.now.requeued = append(c.now.requeued, ch.holds()...)
	for _, k := range ch.consumers {
		if k.noAck && k.queue != nil {
			c.now.abandoned = append(c.now.abandoned, k.queue)
		}
	}
}

// holds returns the deliveries that the broker regards as unacked.
func (ch *channel) holds() []delivery {
	return slices.Concat(ch.unacked, cmp.Or(ch.tx, new(transaction)).held)
}

func (c *client) endConnection(conn *connection, cause *incoming) {
	conn.socket.Close()
	for _, ch := range conn.channels {
		c.endChannel(ch, cause)
	}
}

// flush makes a round trip on each open channel, and so receives all that the broker's channels have sent.
func (c *client) flush() {
	for i := range channels {
		if ch := c.peek(i); ch.conn != nil {
			c.call(ch, barrier)
		}
	}
}

// observe counts the queues, and returns all that the step has shown so far.
func (c *client) observe() observation {
	var all observation
	for _, q := range c.queues {
		conn := c.connect(q.declaration.channel % connections) // only the owner may count an exclusive queue
		reply := c.call(c.open(conn, countChannel), frame.Method{ID: frame.QueueDeclare, Queue: q.name, Passive: true})
		q.counts = counts{ready: int(reply.Messages), consumers: int(reply.Consumers)}
		e := event{stream: anonymous(q.name), kind: counted, queue: anonymous(q.name)}
		e.detail = fmt.Sprintf("Messages=%d Consumers=%d", q.counts.ready, q.counts.consumers)
		if reply.ID != frame.QueueDeclareOk {
			e.kind = fmt.Sprint("queue gone ", reply.Code)
			e.detail = ""
			q.counts = gone
		}
		all = append(all, e)
	}
	for len(c.frames) > 0 {
		c.receive(<-c.frames)
	}
	all = append(all, c.now.seen...)
	slices.SortStableFunc(all, func(a, b event) int { return cmp.Compare(a.stream, b.stream) })
	return all
}

var gone = counts{ready: -1}

// end completes the step with its last observation.
func (c *client) end(seen observation) *step {
	done := c.now
	done.seen = seen
	c.queues = slices.DeleteFunc(c.queues, func(q *queue) bool { return q.counts == gone })
	done.after = c.allCounts()
	for i := range channels {
		ch := c.peek(i)
		hasConsumer := func(d delivery) bool { return ch.consumers[d.consumerTag].queue != nil }
		done.consumerless = append(done.consumerless, slices.DeleteFunc(ch.holds(), hasConsumer)...)
		slices.SortFunc(ch.unacked, func(a, b delivery) int {
			return cmp.Or(cmp.Compare(a.step, b.step), cmp.Compare(a.stream, b.stream), cmp.Compare(a.tag, b.tag))
		})
	}
	c.now = new(step)
	return done
}

// deleteAll removes what the sequence has left in the broker.
func (c *client) deleteAll() {
	if len(c.policy.Table) > 0 {
		c.broker.setPolicy(string(c.prefix), "")
	}
	for _, name := range slices.Sorted(maps.Keys(c.exchanges)) {
		c.call(c.open(c.connect(0), countChannel), frame.Method{ID: frame.ExchangeDelete, Exchange: name})
	}
	for _, q := range c.queues {
		c.call(c.open(c.connect(q.declaration.channel%connections), countChannel), frame.Method{ID: frame.QueueDelete, Queue: q.name})
	}
}

func (c *client) close() {
	for _, conn := range c.connections {
		if conn != nil {
			conn.socket.Close()
		}
	}
}
