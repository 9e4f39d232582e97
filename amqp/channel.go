package amqp

import (
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// channel is an AMQP channel.
type channel struct {
	conn  *connection // fixed
	id    uint16
	pumps sync.WaitGroup

	// These fields are owned by the reader.
	incoming   incoming
	lastQueue  string // the last declared queue, which an empty queue name stands for
	prefetch   int    // for consumers that start later; 0: no limit
	confirming bool
	published  uint64          // publishes since confirm.select
	tx         *transaction    // nil unless tx.select was called
	unsettled  map[string]bool // queues that may not have applied a nack or a reject yet
	stuck      map[string]bool // queues whose dead letters did not leave in time when the channel last waited for them
	note       *parsedNote     // nil until the first basic.get
	crossed    bool            // the client's channel.close has crossed the server's, and was answered
	confirmer  bool            // the confirmer goroutine has been started

	// These fields are guarded by connection.mu. Once closing is set, nothing more is sent on the channel.
	closing   bool
	tornDown  bool // set by the reader; no more publishes follow
	consumers map[string]*consumer
	sources   sourceSet // all open sources, including those of cancelled consumers
	replies   *consumer // the consumer of direct replies
	unacked   unackedList
	timeout   consumerTimeout
	shared    int       // the prefetch of all consumers together; 0: no limit
	consumed  int       // unacked deliveries of consumers
	line      []*source // sources that have a message and wait for room, the longest first
	publishes []publish // publishes that the confirmer has not taken yet
	pending   int       // unconfirmed publishes
	toConfirm sync.Cond // signalled when publishes grows or tornDown is set

	late lateConfirms
}

func newChannel(c *connection, id uint16) *channel {
	ch := &channel{conn: c, id: id, consumers: map[string]*consumer{}}
	ch.toConfirm.L = &c.mu
	ch.timeout = consumerTimeout{clock: backend.PartsOf(c.broker).Clock, due: model.Never}
	return ch
}

func (ch *channel) openLocked() bool { return !ch.closing && !ch.conn.closing && !ch.conn.out.dead }

func (ch *channel) sendLocked(m *frame.Method) {
	if ch.openLocked() {
		ch.conn.out.appendMethodLocked(ch.id, m)
	}
}

func (ch *channel) send(m *frame.Method) {
	ch.conn.mu.Lock()
	defer ch.conn.mu.Unlock()
	ch.sendLocked(m)
}

// answer sends reply, unless the request has its no-wait flag set.
func (ch *channel) answer(to, reply *frame.Method) {
	if !to.NoWait {
		ch.send(reply)
	}
}

// onFrame executes a frame. It returns only errors that end the connection.
func (ch *channel) onFrame(head frame.Head, payload []byte) (err error) {
	m := &ch.conn.method
	switch {
	case head.Type != frame.TypeMethod || ch.incoming.want != 0:
		m.ID = frame.BasicPublish
		err = ch.onContent(head.Type, payload)
	default:
		err = m.Decode(payload)
		if err == nil {
			err = ch.onMethod(m)
		}
	}
	if err == nil {
		return nil
	}
	ch.awaitConfirms() // the earlier publishes are not at fault
	e := exceptionOf(err)
	if e.endsConnection() {
		return e
	}
	// The client may react as soon as it receives channel.close, so its deliveries are requeued first.
	first := ch.markClosing()
	ch.tearDown()
	if first {
		ch.conn.send(ch.id, e.method(frame.ChannelClose, m.ID))
	}
	return nil
}

func (ch *channel) onMethod(m *frame.Method) error {
	switch m.ID { //nolint:exhaustive // the others follow
	case frame.BasicPublish:
		return ch.onPublish(m)
	case frame.BasicAck:
		return ch.onSettle(m.DeliveryTag, m.Multiple, ack)
	case frame.BasicNack:
		return ch.onSettle(m.DeliveryTag, m.Multiple, nackSettlement(m.Requeue))
	case frame.BasicReject:
		return ch.onSettle(m.DeliveryTag, false, nackSettlement(m.Requeue))
	}
	handle := handlers[m.ID]
	if handle == nil {
		return refuse(commandInvalid, "unexpected method %v", m.ID)
	}
	if class := m.ID >> 16; class == frame.QueueDeclare>>16 || class == frame.ExchangeDeclare>>16 {
		m.Queue = lineEnds.Replace(m.Queue)
		m.Exchange = lineEnds.Replace(m.Exchange)
		m.Destination = lineEnds.Replace(m.Destination)
	}
	defer escapeNames(m).setIn(m)
	// The methods of a channel must take effect in order, but the broker publishes and settles in the background. Wait for it.
	ch.awaitConfirms()
	if m.ID != frame.BasicQos && m.ID != frame.TxCommit {
		ch.awaitSettlements()
	}
	return handle(ch, m)
}

// lineEnds removes CR and LF from the names in declarations, as RabbitMQ does. A name that was read from a file often ends in a newline.
var lineEnds = strings.NewReplacer("\r", "", "\n", "")

var handlers = map[frame.ID]func(*channel, *frame.Method) error{
	frame.ChannelOpen:       func(*channel, *frame.Method) error { return refuse(channelError, "second 'channel.open' seen") },
	frame.AccessRequest:     (*channel).onAccessRequest,
	frame.ChannelFlow:       (*channel).onFlow,
	frame.ChannelClose:      (*channel).onClose,
	frame.ExchangeDeclare:   (*channel).onExchangeDeclare,
	frame.ExchangeDelete:    (*channel).onExchangeDelete,
	frame.ExchangeBind:      (*channel).onExchangeBind,
	frame.ExchangeUnbind:    (*channel).onExchangeBind,
	frame.QueueDeclare:      (*channel).onQueueDeclare,
	frame.QueueBind:         (*channel).onQueueBind,
	frame.QueueUnbind:       (*channel).onQueueBind,
	frame.QueuePurge:        (*channel).onQueuePurge,
	frame.QueueDelete:       (*channel).onQueueDelete,
	frame.BasicQos:          (*channel).onQos,
	frame.BasicConsume:      (*channel).onConsume,
	frame.BasicCancel:       (*channel).onCancel,
	frame.BasicCancelOk:     func(*channel, *frame.Method) error { return nil }, // some clients answer the server's cancel
	frame.BasicGet:          (*channel).onGet,
	frame.BasicRecover:      (*channel).onRecover,
	frame.BasicRecoverAsync: (*channel).onRecover,
	frame.ConfirmSelect:     (*channel).onConfirmSelect,
	frame.TxSelect:          (*channel).onTxSelect,
	frame.TxCommit:          (*channel).onTxCommit,
	frame.TxRollback:        (*channel).onTxRollback,
}

func (ch *channel) onFlow(m *frame.Method) error {
	if !m.Active {
		return refuse(notImplemented, "active=false")
	}
	ch.send(&frame.Method{ID: frame.ChannelFlowOk, Active: true})
	return nil
}

// onAccessRequest answers a method that AMQP 0-9-1 has dropped, and that older libraries still send.
func (ch *channel) onAccessRequest(*frame.Method) error {
	ch.send(&frame.Method{ID: frame.AccessRequestOk})
	return nil
}

func (ch *channel) onClose(*frame.Method) error {
	ch.remove()
	ch.conn.closedAt = ch.conn.received
	ch.conn.send(ch.id, &frame.Method{ID: frame.ChannelCloseOk})
	return nil
}

// onFrameWhileClosing discards what the client sent before it saw the server's close. If both sides close the channel at once, some clients
// answer the server's close, and others just open the channel again.
func (ch *channel) onFrameWhileClosing(head frame.Head, payload []byte) error {
	m := &ch.conn.method
	ch.tearDown()
	switch {
	case head.Type != frame.TypeMethod || m.Decode(payload) != nil:
	case m.ID == frame.ChannelClose:
		ch.crossed = true
		ch.conn.send(ch.id, &frame.Method{ID: frame.ChannelCloseOk})
	case m.ID == frame.ChannelCloseOk:
		ch.remove()
	case m.ID == frame.ChannelOpen && ch.crossed:
		ch.remove()
		return ch.conn.openChannel(ch.id)
	}
	return nil
}

func (ch *channel) remove() {
	ch.tearDown()
	ch.conn.mu.Lock()
	defer ch.conn.mu.Unlock()
	delete(ch.conn.channels, ch.id)
}

// markClosing stops all output of the channel, and reports whether the channel was still open.
func (ch *channel) markClosing() (wasOpen bool) {
	ch.conn.mu.Lock()
	defer ch.conn.mu.Unlock()
	return ch.markClosingLocked()
}

func (ch *channel) markClosingLocked() (wasOpen bool) {
	wasOpen = !ch.closing
	ch.closing = true
	ch.timeout.stopLocked()
	for _, s := range ch.sources.all {
		s.stopLocked()
	}
	return wasOpen
}

// fail closes the channel or the connection from a goroutine other than the reader.
func (ch *channel) fail(err error, failed frame.ID) {
	e := exceptionOf(err)
	if e.code == internalError && !errors.Is(err, bourse.ErrStorage) { // a client of package remote has lost its session
		e.code = connectionForced
		e.reason = unavailableReason
	}
	if e.endsConnection() {
		ch.conn.close(e, failed)
		return
	}
	ch.conn.mu.Lock()
	defer ch.conn.mu.Unlock()
	ch.failLocked(e, failed, nil)
}

// failLocked sends channel.close, unless the channel is already closing, and requeues its unacked deliveries. The reader would requeue them
// only at the channel's next frame, which a client that hangs never sends. report, if not nil, runs afterwards without the lock. failed is
// 0 unless a method of the client is at fault.
func (ch *channel) failLocked(e *exception, failed frame.ID, report func()) {
	ch.sendLocked(e.method(frame.ChannelClose, failed))
	if !ch.markClosingLocked() {
		return
	}
	sources := slices.Clone(ch.sources.all)
	// This goroutine ends when the broker has answered. tearDown waits for it, but first marks the channel as closing, so that none can
	// start during the wait.
	ch.pumps.Go(func() {
		ch.abandon(sources, failed != 0)
		if report != nil {
			report()
		}
	})
}
