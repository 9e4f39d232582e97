package amqp

// This file has the AMQP client of all tests. It is single-threaded and hides nothing: a test sends frames, and says which frame must come
// next.

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestMain(m *testing.M) {
	testenv.CollectRarely()
	m.Run()
}

var ctx = context.Background()

type method = frame.Method

// testServer is a broker with a server on loopback.
type testServer struct {
	t       testing.TB
	broker  *bourse.Broker
	server  *Server
	address string
}

func newTestServer(t testing.TB, ds ...bourse.Declaration) *testServer {
	return serveBroker(t, brokertest.Open(t, bourse.Options{}, ds...), Options{})
}

func serveBroker(t testing.TB, b *bourse.Broker, opts Options) *testServer {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	return serveOn(t, b, opts, l)
}

func serveOn(t testing.TB, b *bourse.Broker, opts Options, l net.Listener) *testServer {
	if opts.Login == nil {
		opts.Login = Users(map[string]string{"ann": "secret"})
	}
	server, err := NewServer(b, opts)
	require.NoError(t, err)
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }() // ends with Shutdown; the cleanup waits
	t.Cleanup(func() {
		testenv.Within("Shutdown", func() { server.Shutdown(ended) })
		require.NoError(t, <-served)
		require.Zero(t, charged(server), "all reserved memory is given back")
		require.Empty(t, server.vhosts["/"].owners)
	})
	return &testServer{t, b, server, l.Addr().String()}
}

// charged returns the bytes that all connections have reserved in the budget, not counting their free bytes.
func charged(s *Server) int64 {
	b := s.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.overdrawn != nil {
		return b.shared + b.overdrawn.charged
	}
	return b.shared
}

// until waits until the queue has these numbers of ready and unacked messages.
func (s *testServer) until(queue string, ready, unacked int) {
	s.t.Helper()
	testenv.Until(s.t, func() bool {
		stats, _ := inspect.QueueStats(s.t, s.broker, queue)
		return stats.Ready == ready && stats.Unacked == unacked
	}, "the counts of", queue)
}

func (s *testServer) has(queue string) bool {
	_, ok := inspect.Queue(s.t, s.broker, queue)
	return ok
}

type peer struct {
	t        testing.TB
	socket   net.Conn
	in       *bufio.Reader
	channel  uint16 // the channel of every frame that it sends
	frameMax int
	hello    method // connection.start
}

// hello holds the parameters with which a peer logs in. The zero value works.
type hello struct {
	protocol, mechanism, response, vhost, product string
	tune                                          method
}

func newPeer(t testing.TB, socket net.Conn) *peer {
	t.Cleanup(func() { socket.Close() })
	socket.SetDeadline(time.Now().Add(testenv.Limit))
	return &peer{t: t, socket: socket, in: bufio.NewReader(socket), frameMax: frameMax}
}

func (s *testServer) dial() *peer {
	socket, err := net.Dial("tcp", s.address)
	require.NoError(s.t, err)
	return newPeer(s.t, socket)
}

// connect returns a peer whose channel 1 is open.
func (s *testServer) connect() *peer { return s.dial().open(hello{}) }

func (p *peer) open(h hello) *peer {
	p.t.Helper()
	got := p.logIn(h)
	require.Equal(p.t, frame.ConnectionOpenOk, got.ID, got.Text)
	return p.on(1)
}

// logIn returns connection.open-ok, or the connection.close that came in its place.
func (p *peer) logIn(h hello) method {
	p.write([]byte(cmp.Or(h.protocol, frame.Protocol)))
	p.hello = p.expect(frame.ConnectionStart).method
	can := table("consumer_cancel_notify", true, "connection.blocked", true, "authentication_failure_close", true)
	p.send(method{
		ID: frame.ConnectionStartOk, Mechanism: cmp.Or(h.mechanism, "PLAIN"), Secret: []byte(cmp.Or(h.response, "\x00ann\x00secret")),
		Table: table("capabilities", frame.Nested(can), "product", h.product, "connection_name", "tester"),
	})
	if got := p.next(); got.ID != frame.ConnectionTune {
		return got.method
	}
	h.tune.ID = frame.ConnectionTuneOk
	p.frameMax = cmp.Or(int(h.tune.FrameMax), frameMax)
	p.send(h.tune, method{ID: frame.ConnectionOpen, VHost: cmp.Or(h.vhost, "/")})
	return p.next().method
}

// on opens a channel, and returns a peer for it that shares the socket.
func (p *peer) on(channel uint16) *peer {
	other := *p
	other.channel = channel
	other.call(method{ID: frame.ChannelOpen}, frame.ChannelOpenOk)
	return &other
}

func (p *peer) write(b []byte) {
	p.t.Helper()
	_, err := p.socket.Write(b)
	require.NoError(p.t, err)
}

func (p *peer) send(ms ...method) {
	var b []byte
	for _, m := range ms {
		if m.ID>>16 == frame.ConnectionClose>>16 {
			b = m.Append(b, 0)
		} else {
			b = m.Append(b, p.channel)
		}
	}
	p.write(b)
}

func (p *peer) frame() (frame.Head, []byte) {
	p.t.Helper()
	b := make([]byte, frame.HeadBytes)
	_, err := io.ReadFull(p.in, b)
	require.NoError(p.t, err)
	head, err := frame.ParseHead(b, 1<<20)
	require.NoError(p.t, err)
	require.True(p.t, head.Size+frame.Overhead <= p.frameMax || head.Type == frame.TypeHeader, "a frame exceeds frame_max")
	b = make([]byte, head.Size+1)
	_, err = io.ReadFull(p.in, b)
	require.NoError(p.t, err)
	payload, err := head.Payload(b)
	require.NoError(p.t, err)
	return head, payload
}

// received is a method, with its message if it has one.
type received struct {
	method
	encoded    []byte
	properties frame.Properties
	body       string
}

func (r received) header(name string) frame.Value {
	v, _ := frame.Table(r.properties[frame.Headers]).Get(name)
	return v
}

// next returns the next method from the server, and skips heartbeats.
func (p *peer) next() (r received) {
	p.t.Helper()
	head, payload := p.frame()
	for head.Type == frame.TypeHeartbeat {
		head, payload = p.frame()
	}
	require.NoError(p.t, r.Decode(payload))
	if r.ID != frame.BasicDeliver && r.ID != frame.BasicGetOk && r.ID != frame.BasicReturn {
		return r
	}
	_, payload = p.frame()
	size, encoded, err := frame.ParseHeader(payload)
	require.NoError(p.t, cmp.Or(err, r.properties.Parse(encoded)))
	var body []byte
	for r.encoded = encoded; len(body) < int(size); body = append(body, payload...) {
		head, payload = p.frame()
		require.Equal(p.t, frame.TypeBody, head.Type)
	}
	r.body = string(body)
	return r
}

func (p *peer) expect(id frame.ID) received {
	p.t.Helper()
	r := p.next()
	require.Equal(p.t, id.String(), r.ID.String(), "%s%.20s", r.Text, r.body)
	return r
}

func (p *peer) call(m method, reply frame.ID) received {
	p.t.Helper()
	p.send(m)
	return p.expect(reply)
}

// quiet fails if the server has sent anything that the test has not read.
func (p *peer) quiet() {
	p.t.Helper()
	p.call(method{ID: frame.ChannelFlow, Active: true}, frame.ChannelFlowOk)
}

// closed expects the server to close the channel, and opens it again.
func (p *peer) closed(c code, reason string) received {
	p.t.Helper()
	r := p.expect(frame.ChannelClose)
	require.Equal(p.t, c, code(r.Code), r.Text)
	require.Contains(p.t, r.Text, reason)
	p.send(method{ID: frame.ChannelCloseOk})
	p.on(p.channel)
	return r
}

func (p *peer) refused(m method, c code, reason string) {
	p.t.Helper()
	p.send(m)
	require.Equal(p.t, m.ID, p.closed(c, reason).Failed)
}

// dropped expects the server to close the connection.
func (p *peer) dropped(c code, reason string) {
	p.t.Helper()
	r := p.expect(frame.ConnectionClose)
	require.Equal(p.t, c, code(r.Code), r.Text)
	require.Contains(p.t, r.Text, reason)
	p.socket.Write((&method{ID: frame.ConnectionCloseOk}).Append(nil, 0)) // after a frame error the server need not listen
	p.ends()
}

func (p *peer) ends() {
	p.t.Helper()
	rest, _ := io.ReadAll(p.in)
	require.Empty(p.t, rest)
	p.socket.Close()
}

func (p *peer) closeConnection() {
	p.call(method{ID: frame.ConnectionClose}, frame.ConnectionCloseOk)
	p.socket.Close()
}

func (p *peer) declare(m method) received {
	p.t.Helper()
	m.ID = frame.QueueDeclare
	return p.call(m, frame.QueueDeclareOk)
}

func (p *peer) ready(queue string) int {
	p.t.Helper()
	return int(p.declare(method{Queue: queue, Passive: true}).Messages)
}

func (p *peer) encode(m method, properties frame.Properties, body string) []byte {
	m.ID = frame.BasicPublish
	b := frame.AppendHeader(m.Append(nil, p.channel), p.channel, uint64(len(body)), properties.Append(nil))
	for len(body) > 0 {
		n := min(len(body), p.frameMax-frame.Overhead)
		b = frame.Append(b, frame.TypeBody, p.channel, []byte(body[:n]))
		body = body[n:]
	}
	return b
}

func (p *peer) publish(m method, properties frame.Properties, body string) {
	p.write(p.encode(m, properties, body))
}

var persistent = frame.Properties{frame.DeliveryMode: {2}}

func (p *peer) enqueue(queue string, bodies ...string) {
	for _, body := range bodies {
		p.publish(method{RoutingKey: queue}, persistent, body)
	}
}

func (p *peer) get(queue string) received {
	p.t.Helper()
	return p.call(method{ID: frame.BasicGet, Queue: queue}, frame.BasicGetOk)
}

func (p *peer) consume(m method) string {
	p.t.Helper()
	m.ID = frame.BasicConsume
	return p.call(m, frame.BasicConsumeOk).ConsumerTag
}

func (p *peer) qos(n uint16, global bool) {
	p.t.Helper()
	p.call(method{ID: frame.BasicQos, PrefetchCount: n, Global: global}, frame.BasicQosOk)
}

func (p *peer) confirms() { p.call(method{ID: frame.ConfirmSelect}, frame.ConfirmSelectOk) }

func (p *peer) ack(tag uint64) { p.send(method{ID: frame.BasicAck, DeliveryTag: tag}) }

// delivered expects deliveries with these bodies, and returns the last one.
func (p *peer) delivered(bodies ...string) (last received) {
	p.t.Helper()
	for _, body := range bodies {
		last = p.expect(frame.BasicDeliver)
		require.Equal(p.t, body, last.body)
	}
	return last
}

// table builds a field table from alternating names and values.
func table(fields ...any) frame.Table {
	t := frame.Table{}
	for i := 0; i < len(fields); i += 2 {
		switch v := fields[i+1].(type) {
		case frame.Value:
			t = t.With(fields[i].(string), v)
		case int:
			t = t.With(fields[i].(string), frame.Int(int64(v)))
		default:
			t = t.With(fields[i].(string), fieldValue(v))
		}
	}
	return t
}

func settingsOf(t testing.TB, b *bourse.Broker, name string) bourse.Queue {
	q, err := b.QueueContext(t.Context(), name)
	require.NoError(t, err)
	return q
}
