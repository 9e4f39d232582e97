package amqp

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/server/accept"
)

// These errors end the reader without an AMQP exception.
var (
	errClientClosed = errors.New("the client has sent connection.close")
	errDisconnect   = errors.New("nothing more is to be said")
	errLost         = errors.New("the socket has failed or timed out")
	errUnreadable   = errors.New("the input cannot be split into frames")
)

const readBufferBytes = 16 << 10

// connection is the AMQP connection of one client.
//
// A connection has two goroutines: the reader, which executes all methods in order, and the writer. A channel that publishes adds a
// confirmer, which awaits its confirms, and each subscription of a consumer adds a pump, which forwards its deliveries. The mutex mu
// guards what they share. It is never held during a call of the broker or of the socket that can block. While it is held, only the
// consumer timeout takes other locks: those of the clock and of a consumer.
type connection struct {
	// These fields are set before the goroutines start, and do not change.
	server *Server
	timers timers
	socket net.Conn
	name   string
	since  time.Time
	slot   *accept.Handshake // its place among the connections that have not logged in yet
	// ctx ends when the connection starts to close. delivering ends at the same time, or earlier when Shutdown begins.
	ctx, delivering        context.Context
	cancel, stopDelivering context.CancelFunc

	// These fields do not change after the handshake.
	vhost      *vhost
	broker     *bourse.Broker
	user       string
	client     client
	secure     bool
	opened     bool // the handshake has succeeded
	channelMax uint16
	frameMax   int
	heartbeat  time.Duration // 0: none; set under mu, for the writer

	// These fields are owned by the reader.
	in       *bufio.Reader
	large    []byte       // buffer for a frame that is larger than readBufferBytes
	method   frame.Method // the last method read
	account  account
	received int64 // bytes read from the socket
	closedAt int64 // the value of received when the client last closed a channel, or 0
	tornDown bool

	goroutines sync.WaitGroup // the writer, and the confirmers of the channels
	brokerFull atomic.Bool    // the reader waits for the broker's memory or disk
	access     currentAccess  // set by the handshake

	mu            sync.Mutex // guards the fields below, and the shared fields of channels, consumers and sources
	changed       sync.Cond  // broadcast when confirms are done, output is written, deliveries are settled, or ctx ends
	out           output
	oversized     oversizedHeader
	channels      map[uint16]*channel // changed by the reader only
	consumers     int
	unacked       int
	pending       int // unconfirmed publishes
	pendingBytes  int
	blocked       bool // the reader or a publish waits for room in the broker
	blockers      int8 // the calls of announceBlocked that are in effect
	forced        bool // the server closes the connection, and the client is not at fault
	busy          bool // the reader is executing a frame
	discarding    bool // the reader discards everything except connection.close and close-ok
	closing       bool // connection.close has been sent, and nothing may follow it
	stopTimer     func() bool
	stopHeartbeat func() bool
}

func newConnection(s *Server, socket net.Conn) *connection {
	c := &connection{
		server: s, timers: s.timers, socket: socket, name: fmt.Sprintf("%v -> %v", socket.RemoteAddr(), socket.LocalAddr()),
		since: s.timers.now(), frameMax: handshakeFrameMax, channels: map[uint16]*channel{},
	}
	c.account.conn = c
	c.ctx, c.cancel = context.WithCancel(backend.ForAMQP(context.Background()))
	c.delivering, c.stopDelivering = context.WithCancel(c.ctx)
	c.in = bufio.NewReaderSize(timedReader{c}, readBufferBytes)
	c.changed.L = &c.mu
	c.out.ready.L = &c.mu
	return c
}

func (c *connection) log() *slog.Logger { return c.server.opts.Logger.With("connection", c.name) }

// call returns the context for one call of the broker.
func (c *connection) call() (context.Context, context.CancelFunc) {
	return c.timers.within(c.ctx, callTimeout)
}

// serve is the reader goroutine. It runs the handshake, executes frames until the connection ends, and cleans up.
func (c *connection) serve() {
	c.goroutines.Go(c.write) // ends with abort; awaited below
	err := recoverPanic(c.handshake)
	if err == nil {
		c.slot.End()
		err = recoverPanic(c.readFrames)
	} else {
		defer c.slot.End() // a refused client keeps its slot until it has disconnected
	}
	for !isAny(err, errClientClosed, errDisconnect, errLost, errUnreadable) {
		e := exceptionOf(err)
		c.close(e, c.method.ID)
		err = errUnreadable
		if e.code != frameError {
			err = recoverPanic(c.readFrames) // until close-ok
		}
	}
	c.mu.Lock()
	lost := errors.Is(err, errLost) && !c.closing
	c.mu.Unlock()
	if lost {
		c.abort()
	}
	if lost || errors.Is(err, errClientClosed) && reportsError(&c.method) {
		c.blameOversized()
	}
	c.tearDown(lost)
	c.server.remove(c)
	c.mu.Lock()
	if errors.Is(err, errClientClosed) {
		c.out.appendMethodLocked(0, &frame.Method{ID: frame.ConnectionCloseOk})
	}
	c.beginClosingLocked()
	c.flushLocked()
	c.mu.Unlock()
	if errors.Is(err, errClientClosed) { // some clients report an error if they see EOF before they have closed the socket
		_ = c.socket.SetReadDeadline(c.timers.now().Add(lingerTimeout)) // if the socket is closed, the read says so
		_, _ = io.CopyN(io.Discard, c.socket, 1<<20)
	}
	// With TLS, CloseWrite tells the client that nothing was truncated.
	if half, ok := c.socket.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil && errors.Is(err, errUnreadable) {
		// Closing a socket with unread input resets it, and the client could lose the reason.
		_, _ = io.CopyN(io.Discard, c.in, 1<<20)
	}
	c.abort()
	c.goroutines.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stopTimer()
	if c.stopHeartbeat != nil {
		c.stopHeartbeat()
	}
}

// recoverPanic calls f and turns a panic into an error, so that a panic in Options.Login or Access ends only one connection.
func recoverPanic(f func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("panic: %v\n%s", r, debug.Stack())
		}
	}()
	return f()
}

// readFrame returns the next frame, whose payload is valid until the next call.
func (c *connection) readFrame() (frame.Head, []byte, error) {
	b, err := c.in.Peek(frame.HeadBytes)
	if err != nil {
		return frame.Head{}, nil, errLost
	}
	head, err := frame.ParseHead(b, c.frameMax)
	if err != nil {
		c.method.ID = 0
		return head, nil, err
	}
	if size := head.Size + frame.Overhead; size <= readBufferBytes {
		b, err = c.in.Peek(size)
		if err == nil {
			_, err = c.in.Discard(size)
		}
	} else {
		c.large = slices.Grow(c.large[:0], size)[:size]
		b = c.large
		_, err = io.ReadFull(c.in, b)
	}
	if err != nil {
		return head, nil, errLost
	}
	payload, err := head.Payload(b[frame.HeadBytes:])
	if err != nil {
		c.method.ID = 0
	}
	return head, payload, err
}

// readFrames executes frames until one ends the connection.
func (c *connection) readFrames() error {
	for {
		c.mu.Lock()
		c.busy = false
		if c.discarding {
			c.changed.Broadcast()
		}
		for c.out.replyBytes > maxReplyBytes && c.ctx.Err() == nil {
			c.changed.Wait()
		}
		closing := c.closing
		c.mu.Unlock()
		if closing {
			c.tearDown(false) // do not wait for close-ok, which may never come
		}
		head, payload, err := c.readFrame()
		if err != nil {
			return err
		}
		c.mu.Lock()
		discarding := c.discarding
		ch := c.channels[head.Channel]
		c.busy = !discarding
		channelClosing := ch != nil && ch.closing
		c.mu.Unlock()
		switch {
		case head.Type == frame.TypeHeartbeat && head.Channel != 0 && !discarding:
			err = refuse(unexpectedFrame, "heartbeat on channel %d", head.Channel)
		case head.Type == frame.TypeHeartbeat:
		case head.Channel == 0:
			err = c.onConnectionFrame(head, payload, discarding)
		case discarding:
		case ch == nil:
			err = c.onFrameWithoutChannel(head, payload)
		case channelClosing:
			err = ch.onFrameWhileClosing(head, payload)
		default:
			err = ch.onFrame(head, payload)
		}
		if err != nil {
			return err
		}
	}
}

func (c *connection) onConnectionFrame(head frame.Head, payload []byte, discarding bool) error {
	err := refuse(unexpectedFrame, "content on channel 0")
	if head.Type == frame.TypeMethod {
		err = c.method.Decode(payload)
	}
	switch id := c.method.ID; {
	case err == nil && id == frame.ConnectionClose:
		c.mu.Lock()
		defer c.mu.Unlock()
		for c.pending > 0 && c.ctx.Err() == nil { // close-ok then means that all publishes are stored
			c.changed.Wait()
		}
		return errClientClosed
	case err == nil && id == frame.ConnectionCloseOk && discarding:
		return errDisconnect
	case discarding:
		return nil
	case err != nil:
		return err
	case id == frame.ConnectionUpdateSecret:
		c.send(0, &frame.Method{ID: frame.ConnectionUpdateSecretOk}) // a login does not expire, so there is nothing to renew
		return nil
	case id>>16 != frame.ConnectionClose>>16:
		return refuse(channelError, "method %v on channel 0", id)
	}
	return refuse(commandInvalid, "unexpected method %v", c.method.ID)
}

// onFrameWithoutChannel handles a frame for a channel that is not open. A client with several threads may go on using a channel until it
// has seen close-ok. RabbitMQ ignores such frames, and answers a second close.
func (c *connection) onFrameWithoutChannel(head frame.Head, payload []byte) error {
	m := &c.method
	m.ID = 0
	if head.Type == frame.TypeMethod {
		if err := m.Decode(payload); err != nil {
			return err
		}
	}
	began := c.received - int64(c.in.Buffered()+head.Size+frame.Overhead)
	settles := m.ID == frame.BasicAck || m.ID == frame.BasicNack || m.ID == frame.BasicReject
	switch {
	case m.ID == frame.ChannelOpen:
		return c.openChannel(head.Channel)
	case m.ID == frame.ChannelCloseOk: // both sides closed the channel at the same time
	case m.ID == frame.ChannelClose && c.closedAt > 0:
		c.send(head.Channel, &frame.Method{ID: frame.ChannelCloseOk})
	case began < c.closedAt, settles && c.closedAt > 0:
	default:
		return refuse(channelError, "expected 'channel.open'")
	}
	return nil
}

// openChannel accepts any number. As in RabbitMQ, channel_max limits only how many channels are open.
func (c *connection) openChannel(id uint16) error {
	if len(c.channels) >= int(c.channelMax) {
		return refuse(notAllowed, "number of channels opened (%d) has reached the negotiated channel_max (%[1]d)", c.channelMax)
	}
	ch := newChannel(c, id)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.channels[ch.id] = ch
	ch.sendLocked(&frame.Method{ID: frame.ChannelOpenOk})
	return nil
}

// send queues a method unless the connection is closing. Unlike channel.send, it also works for a channel that is closing.
func (c *connection) send(channel uint16, m *frame.Method) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closing {
		c.out.appendMethodLocked(channel, m)
	}
}

// close sends connection.close, unless the connection is already closing. Any goroutine may call it. The reader then cleans up.
func (c *connection) close(e *exception, failed frame.ID) {
	c.mu.Lock()
	first := !c.closing
	if first {
		c.forced = e.code == connectionForced || e.code == resourceError || e.code == internalError
		c.out.appendMethodLocked(0, e.method(frame.ConnectionClose, failed))
		c.beginClosingLocked()
	}
	c.mu.Unlock()
	const message = "closing an AMQP connection"
	switch {
	case !first:
	case e.code == connectionForced && (e.cause == nil || errors.Is(e.cause, bourse.ErrClosed)):
	case c.opened:
		c.log().Warn(message, "user", accept.Clip(c.user), "reason", e.Error(), "err", e.cause)
	case e.code == internalError: // as an Attr, the stack of a panic is not clipped
		c.logRefusal(message, "user", c.user, "reason", e.Error(), slog.Any("err", e.cause))
	default:
		c.logRefusal(message, "user", c.user, "reason", e.Error(), "err", e.cause)
	}
}

// logRefusal logs a warning about a client that has not logged in.
func (c *connection) logRefusal(message string, args ...any) {
	c.server.refusals.Warn(message, append([]any{"connection", c.name}, args...)...)
}

// beginClosingLocked ends all waits and deliveries, and starts the timer that aborts the connection after closeTimeout.
func (c *connection) beginClosingLocked() {
	if c.stopTimer == nil {
		c.stopTimer = c.timers.after(closeTimeout, c.abort)
	}
	c.closing = true
	c.discarding = true
	c.cancel()
	c.changed.Broadcast()
}

// abort closes the socket, which ends the reader and the writer. Any goroutine may call it.
func (c *connection) abort() {
	c.mu.Lock()
	c.out.dead = true
	c.discarding = true
	c.cancel()
	c.changed.Broadcast()
	c.out.ready.Signal()
	c.mu.Unlock()
	if secured, ok := c.socket.(interface{ NetConn() net.Conn }); ok {
		_ = secured.NetConn().Close() // Close of a TLS connection may wait for a peer that does not read
	} else {
		_ = c.socket.Close() // it may be closed already
	}
}

// forceClose closes the connection when the time for a shutdown is over. Unlike abort, it sends connection.close first, so that the
// client's deliveries do not count as failures.
func (c *connection) forceClose() {
	c.close(&exception{code: connectionForced, reason: shutdownReason}, 0)
	c.timers.after(forceCloseTimeout, c.abort)
}

// drain closes the connection once its deliveries are settled and its publishes confirmed. Consumers get no basic.cancel, because clients
// would take that for a deleted queue and not consume again after they reconnect.
func (c *connection) drain() {
	c.stopDelivering()
	c.mu.Lock()
	for c.unacked > 0 && c.ctx.Err() == nil {
		c.changed.Wait()
	}
	c.discarding = true
	for (c.busy || c.pending > 0) && c.ctx.Err() == nil {
		c.changed.Wait()
	}
	gone := c.out.dead
	c.mu.Unlock()
	if !gone {
		c.close(&exception{code: connectionForced, reason: shutdownReason}, 0)
	}
}

// tearDown ends all channels and deletes the exclusive queues. lost means that the client vanished.
func (c *connection) tearDown(lost bool) {
	if c.tornDown || c.vhost == nil {
		return
	}
	c.tornDown = true
	c.stopDelivering() // first, or one channel would receive the messages that another requeues
	channels := slices.Collect(maps.Values(c.channels))
	for _, ch := range channels {
		ch.suspendSources()
	}
	for _, ch := range channels {
		ch.end(lost)
	}
	if !lost {
		c.awaitSettlementsOf(channels...)
	}
	c.vhost.deleteQueuesOf(c)
}

func (c *connection) describe() Connection {
	peer := c.socket.RemoteAddr()
	c.mu.Lock()
	defer c.mu.Unlock()
	return Connection{
		Name: c.name, User: c.user, VHost: c.vhost.name, Peer: peer, TLS: c.secure, Since: c.since,
		ClientName: c.client.name, Product: c.client.product,
		Channels: len(c.channels), Consumers: c.consumers, Unacked: c.unacked, Pending: c.pending,
		Blocked: c.blocked,
	}
}
