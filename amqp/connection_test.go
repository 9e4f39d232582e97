package amqp

// Goal: only clients with a login get in, a misbehaving one harms only itself, and connections end without losing anything. Method: raw
// frames over loopback. Timeouts run in a synctest bubble, over pipes.

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/server/accept"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

var jobs = bourse.Queue{Name: "jobs"}

func TestOptions(t *testing.T) {
	b, login := brokertest.Open(t, bourse.Options{}), Users(nil)
	for field, opts := range map[string]Options{
		"Login":        {},
		"VHosts":       {Login: login, VHosts: map[string]*bourse.Broker{"/": b}},
		"Heartbeat":    {Login: login, Heartbeat: time.Millisecond},
		"MaxBodyBytes": {Login: login, MaxBodyBytes: -1},
	} {
		_, err := NewServer(b, opts)
		require.ErrorIs(t, err, bourse.ErrInvalid)
		require.ErrorContains(t, err, "Options."+field)
	}
}

func TestLogin(t *testing.T) {
	s := serveBroker(t, brokertest.Open(t, bourse.Options{}), Options{Login: Users(map[string]string{"ann": "secret", "nobody": ""})})
	p := s.connect()
	product, _ := p.hello.Table.Get("product")
	require.Equal(t, []string{"bourse", "PLAIN AMQPLAIN"}, []string{product.Text(), p.hello.Mechanism})
	s.dial().open(hello{mechanism: "AMQPLAIN", response: string(table("LOGIN", "ann", "PASSWORD", "secret"))}).closeConnection()

	for _, h := range []hello{
		{response: "\x00ann\x00wrong"}, {response: "\x00guest\x00guest"}, {response: "\x00nobody\x00"}, {response: "ann"},
		{mechanism: "AMQPLAIN", response: "\xff"}, {mechanism: "EXTERNAL"}, {mechanism: "ANONYMOUS"},
	} {
		p := s.dial()
		require.Contains(t, p.logIn(h).Text, "ACCESS_REFUSED - Login was refused")
		p.send(method{ID: frame.ConnectionTuneOk}, method{ID: frame.ConnectionOpen, VHost: "/"})
		p.write((&method{ID: frame.ChannelOpen}).Append(nil, 1))
		p.send(method{ID: frame.ConnectionCloseOk})
		p.ends()
	}
	for reason, h := range map[string]hello{
		"vhost other not found": {vhost: "other"},
		"frame_max = 4095":      {tune: method{FrameMax: 4095}},
		"frame_max = 131073":    {tune: method{FrameMax: frameMax + 1}},
		"channel_max = 2048":    {tune: method{ChannelMax: 2048}},
	} {
		require.Regexp(t, "^NOT_ALLOWED - .*"+reason, s.dial().logIn(h).Text)
	}
	other := s.dial()
	other.write([]byte("GET / HTTP/1.1\r\n\r\n"))
	answer, _ := io.ReadAll(other.in)
	require.Equal(t, frame.Protocol, string(answer))

	all := s.server.Connections()
	require.Len(t, all, 1)
	require.Equal(t, []any{"ann", "/", "tester", 1}, []any{all[0].User, all[0].VHost, all[0].ClientName, all[0].Channels})
}

func TestVHostsAndPermissions(t *testing.T) {
	root := brokertest.Open(t, bourse.Options{})
	shop := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "secret"}, bourse.Exchange{Name: "hidden"})
	own := func(name string) bool { return strings.HasPrefix(name, "ann.") }
	s := serveBroker(t, root, Options{
		VHosts: map[string]*bourse.Broker{"shop": shop},
		Login: func(_ context.Context, c Credentials) (Access, error) {
			switch {
			case c.User == "panic":
				panic("in Login")
			case c.VHost != "shop":
				return Access{}, errors.New("not here")
			case c.User == "ann":
				return Access{Configure: own, Write: own, Read: own}, nil
			}
			return Access{}, nil
		},
	})
	require.EqualValues(t, accessRefused, s.dial().logIn(hello{}).Code)
	require.EqualValues(t, internalError, s.dial().logIn(hello{response: "\x00panic\x00x"}).Code)
	s.dial().open(hello{vhost: "shop", response: "\x00bob\x00x"}).refused(method{ID: frame.QueueDeclare, Queue: "ann.q"}, accessRefused, "")

	p := s.dial().open(hello{vhost: "shop"})
	p.declare(method{Queue: "ann.q"})
	p.call(method{ID: frame.ExchangeDeclare, Exchange: "ann.x", Type: "direct"}, frame.ExchangeDeclareOk)
	require.NoError(t, shop.CheckContext(t.Context(), bourse.Exchange{Name: "ann.x", Transient: true}))
	require.Empty(t, inspect.Declarations(t, root))
	for reason, ms := range map[string][]method{
		"configure access to queue 'secret'": {
			{ID: frame.QueueDeclare, Queue: "secret"}, {ID: frame.QueueDeclare, Queue: "secret", Passive: true},
			{ID: frame.QueueDelete, Queue: "secret"},
		},
		"read access to queue 'secret'": {
			{ID: frame.BasicGet, Queue: "secret"}, {ID: frame.BasicConsume, Queue: "secret"}, {ID: frame.QueuePurge, Queue: "secret"},
		},
		"write access to queue 'secret'": {
			{ID: frame.QueueBind, Queue: "secret", Exchange: "ann.x"}, {ID: frame.QueueUnbind, Queue: "secret", Exchange: "ann.x"},
		},
		"configure access to exchange 'hidden'": {
			{ID: frame.ExchangeDeclare, Exchange: "hidden", Type: "direct"}, {ID: frame.ExchangeDelete, Exchange: "hidden"},
		},
		"read access to exchange 'hidden'": {
			{ID: frame.QueueBind, Queue: "ann.q", Exchange: "hidden"}, {ID: frame.ExchangeBind, Destination: "ann.x", Exchange: "hidden"},
		},
		"write access to exchange 'hidden'": {
			{ID: frame.BasicPublish, Exchange: "hidden"}, {ID: frame.ExchangeBind, Destination: "hidden", Exchange: "ann.x"},
			{ID: frame.QueueDeclare, Queue: "ann.r", Table: table("x-dead-letter-exchange", "hidden")},
			{ID: frame.ExchangeDeclare, Exchange: "ann.y", Type: "direct", Table: table("alternate-exchange", "hidden")},
		},
		"write access to exchange 'amq.default'": {
			{ID: frame.BasicPublish, RoutingKey: "secret"},
			{ID: frame.QueueDeclare, Queue: "ann.r", Table: table("x-dead-letter-exchange", "", "x-dead-letter-routing-key", "secret")},
		},
	} {
		for _, m := range ms {
			p.refused(m, accessRefused, reason+" in vhost 'shop' refused for user 'ann'")
		}
	}
}

// pipes is a listener without a network. Its peers are neither on loopback nor on a Unix socket.
type pipes struct {
	accepted chan net.Conn
	closed   chan struct{}
	once     sync.Once
}

func newPipes() *pipes { return &pipes{accepted: make(chan net.Conn), closed: make(chan struct{})} }

func (l *pipes) Addr() net.Addr { return &net.UnixAddr{} }
func (l *pipes) Close() error   { l.once.Do(func() { close(l.closed) }); return nil }

func (l *pipes) Accept() (net.Conn, error) {
	select {
	case socket := <-l.accepted:
		return socket, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipes) dial() net.Conn {
	near, far := net.Pipe()
	l.accepted <- far
	return near
}

func TestPlaintextOnlyOnLoopback(t *testing.T) {
	for address, want := range map[string]bool{"127.0.0.1": true, "::1": true, "::ffff:127.0.0.1": true, "192.0.2.1": false, "::": false} {
		require.Equal(t, want, isLocal(&net.TCPAddr{IP: net.ParseIP(address)}), address)
	}
	require.True(t, isLocal(&net.UnixAddr{}))
	b, strict, lax := brokertest.Open(t, bourse.Options{}), newPipes(), newPipes()
	serveOn(t, b, Options{}, strict)
	newPeer(t, strict.dial()).ends()
	serveOn(t, b, Options{AllowPlaintext: true}, lax)
	newPeer(t, lax.dial()).open(hello{}).closeConnection()
}

func TestTLSAndExternal(t *testing.T) {
	public, private, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "carl"}, DNSNames: []string{"broker"}, NotAfter: time.Now().AddDate(1, 0, 0),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(t, err)
	leaf, err := x509.ParseCertificate(der)
	require.NoError(t, err)
	own, trusted := []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}, x509.NewCertPool()
	trusted.AddCert(leaf)

	b := brokertest.Open(t, bourse.Options{})
	for auth, want := range map[tls.ClientAuthType]frame.ID{
		tls.VerifyClientCertIfGiven: frame.ConnectionOpenOk, tls.RequireAnyClientCert: frame.ConnectionClose, // which does not verify
	} {
		l := newPipes()
		serveOn(t, b, Options{Login: func(_ context.Context, c Credentials) (Access, error) {
			if c.Mechanism != "EXTERNAL" || c.User != "carl" || c.TLS == nil {
				return Access{}, errors.New("who?")
			}
			return Access{}, nil
		}}, tls.NewListener(l, &tls.Config{Certificates: own, ClientAuth: auth, ClientCAs: trusted, SessionTicketsDisabled: true}))
		socket := l.dial()
		p := newPeer(t, tls.Client(socket, &tls.Config{ServerName: "broker", RootCAs: trusted, Certificates: own}))
		require.Equal(t, want, p.logIn(hello{mechanism: "EXTERNAL"}).ID)
		socket.Close()
	}
}

func TestBadFramesEndTheirConnectionOnly(t *testing.T) {
	s := newTestServer(t, jobs)
	bystander := s.connect()
	on := func(channel uint16, m method) string { return string(m.Append(nil, channel)) }
	publish := on(1, method{ID: frame.BasicPublish, RoutingKey: "jobs"})
	header := string(frame.AppendHeader(nil, 1, 2, []byte{0, 0}))
	consume := on(1, method{ID: frame.BasicConsume, Queue: "jobs", ConsumerTag: "c", NoWait: true})
	for _, c := range []struct {
		code  code
		bytes string
	}{
		{frameError, "\x09\x00\x01\x00\x00\x00\x00\xce"},
		{frameError, "\x01\x00\x01\xff\xff\xff\xff"},
		{frameError, "\x08\x00\x00\x00\x00\x00\x00\x00"},
		{frameError, string(frame.Append(nil, frame.TypeMethod, 1, []byte("\x00\x3c\x00\x28\x00")))},
		{frameError, on(1, method{ID: frame.QueueDeclare, Table: frame.Table("\x01kS\xff\xff\xff\xff")})},
		{frameError, publish + string(frame.AppendHeader(nil, 1, 0, []byte{0x80, 0}))},
		{frameError, publish + header + string(frame.Append(nil, frame.TypeBody, 1, []byte("abc")))},
		{commandInvalid, on(1, method{ID: frame.BasicDeliver})},
		{commandInvalid, on(0, method{ID: frame.ConnectionOpen})},
		{channelError, on(2, method{ID: frame.BasicQos})},
		{channelError, on(0, method{ID: frame.BasicQos})},
		{channelError, on(1, method{ID: frame.ChannelOpen})},
		{unexpectedFrame, header},
		{unexpectedFrame, "\x08\x00\x01\x00\x00\x00\x00\xce"},
		{unexpectedFrame, publish + strings.Replace(header, "\x3c", "\x32", 1)},
		{unexpectedFrame, publish + publish},
		{unexpectedFrame, publish + header + header},
		{notAllowed, consume + consume},
		{notImplemented, string(frame.Append(nil, frame.TypeMethod, 1, []byte("\x00\x1f\x00\x0a")))},
		{notImplemented, on(1, method{ID: frame.BasicPublish, Immediate: true})},
		{notImplemented, on(1, method{ID: frame.BasicQos, PrefetchSize: 1})},
		{notImplemented, on(1, method{ID: frame.ChannelFlow})},
		{notImplemented, on(1, method{ID: frame.BasicRecover})},
	} {
		p := s.connect()
		p.write([]byte(c.bytes))
		p.dropped(c.code, codeNames[c.code]+" - ")
	}
	early := s.dial()
	early.write(frame.AppendHead([]byte(frame.Protocol), frame.TypeMethod, 0, handshakeFrameMax+1))
	early.expect(frame.ConnectionStart)
	early.dropped(frameError, "larger than frame_max 8192")
	require.Zero(t, bystander.ready("jobs"))
}

func TestClosingChannelDiscardsFrames(t *testing.T) {
	p := newTestServer(t, jobs).connect()
	p.send(method{ID: frame.BasicGet, Queue: "missing"})
	p.enqueue("jobs", "discarded")
	p.send(method{ID: frame.ChannelClose})
	require.Equal(t, "NOT_FOUND - no queue 'missing' in vhost '/'", p.expect(frame.ChannelClose).Text)
	p.expect(frame.ChannelCloseOk)
	p.send(method{ID: frame.ChannelCloseOk})
	require.Zero(t, p.on(1).ready("jobs"))
}

func TestConnectionAndConsumerLimits(t *testing.T) {
	s := serveBroker(t, brokertest.Open(t, bourse.Options{}, jobs), Options{MaxConnections: 1, MaxConsumers: 1})
	p := s.connect()
	require.Contains(t, s.dial().logIn(hello{}).Text, "limit of 1 connections")
	p.consume(method{Queue: "jobs"})
	p.on(2).send(method{ID: frame.BasicConsume, Queue: "jobs"})
	p.dropped(notAllowed, "maximum (1) of consumers")
	s.connect()
}

func inBubble(t *testing.T, f func(t *testing.T, s *testServer, l *pipes)) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
		require.NoError(t, err)
		t.Cleanup(func() { b.Close() })
		require.NoError(t, b.Declare(ctx, jobs))
		l := newPipes()
		f(t, serveOn(t, b, Options{AllowPlaintext: true}, l), l)
	})
}

func TestClientClosesItsSocketFirst(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *testServer, l *pipes) {
		p := newPeer(t, l.dial()).open(hello{})
		p.call(method{ID: frame.ConnectionClose}, frame.ConnectionCloseOk)
		before := time.Now()
		p.ends()
		require.Equal(t, lingerTimeout, time.Since(before))
	})
}

func TestRefusedLoginOfAClientWithoutCapabilities(t *testing.T) {
	p := newTestServer(t).dial()
	p.write([]byte(frame.Protocol))
	p.expect(frame.ConnectionStart)
	p.send(method{ID: frame.ConnectionStartOk, Mechanism: "PLAIN", Secret: []byte("\x00ann\x00wrong")})
	p.ends()
}

func TestShutdownTellsAClientThatHoldsADelivery(t *testing.T) {
	inBubble(t, func(t *testing.T, s *testServer, l *pipes) {
		p := newPeer(t, l.dial()).open(hello{})
		p.enqueue("jobs", "x")
		p.get("jobs")
		go s.server.Shutdown(ended) // ends with the connection; the bubble waits
		synctest.Wait()
		p.dropped(connectionForced, "shutdown")
	})
}

func TestRemoteBrokerLosesItsServer(t *testing.T) {
	testenv.NotQuick(t)
	t.Parallel()
	far := brokertest.Open(t, bourse.Options{}, jobs)
	s := serveBroker(t, remotetest.Dial(t, remotetest.Serve(t, far, remote.ServerOptions{})), Options{})
	consumer, owner := s.connect(), s.connect()
	consumer.consume(method{Queue: "jobs"})
	owner.declare(method{Exclusive: true})
	require.NoError(t, far.Close())
	consumer.dropped(connectionForced, "")
	owner.dropped(connectionForced, "not available")
	require.EqualValues(t, connectionForced, s.dial().logIn(hello{}).Code)
}

func TestImpersonation(t *testing.T) {
	relay := func(context.Context, Credentials) (Access, error) {
		return Access{Write: func(string) bool { return true }, Impersonate: true}, nil
	}
	p := serveBroker(t, brokertest.Open(t, bourse.Options{}, jobs), Options{Login: relay}).connect()
	p.confirms()
	p.publish(method{RoutingKey: "jobs"}, frame.Properties{frame.UserID: []byte("bob")}, "")
	p.expect(frame.BasicAck)
}

func TestHeartbeats(t *testing.T) {
	inBubble(t, func(t *testing.T, s *testServer, l *pipes) {
		p := newPeer(t, l.dial()).open(hello{tune: method{Heartbeat: 10}})
		brokertest.Elapse(time.Millisecond) // so that no two timers are due at once
		for range 20 {
			before := time.Now()
			head, _ := p.frame()
			require.Equal(t, frame.TypeHeartbeat, head.Type)
			require.LessOrEqual(t, time.Since(before), 10*time.Second)
			p.write([]byte(heartbeatFrame))
		}
		silent := time.Now()
		io.Copy(io.Discard, p.in)
		require.Equal(t, 30*time.Second, time.Since(silent))
	})
}

func TestStalledClientIsDropped(t *testing.T) {
	inBubble(t, func(t *testing.T, s *testServer, l *pipes) {
		newPeer(t, l.dial()).open(hello{}).consume(method{Queue: "jobs", NoAck: true})
		brokertest.Send(t, s.broker, "jobs", "never read")
		brokertest.Elapse(stallTimeout - time.Second)
		require.Len(t, s.server.Connections(), 1)
		brokertest.Elapse(2 * time.Second)
		require.Empty(t, s.server.Connections())
		require.Equal(t, 1, brokertest.Stats(t, s.broker, "jobs").Ready, "a message that was not written is not acked")
	})
}

func TestHandshakesAreLimited(t *testing.T) {
	slots := testenv.Size(minHandshakes, maxHandshakes)
	brokertest.Bubble(t, bourse.Options{}, nil, func(t *testing.T, b *bourse.Broker) {
		l := newPipes()
		serveOn(t, b, Options{AllowPlaintext: true, MaxConnections: testenv.Size(100, 0)}, l)
		start := time.Now()
		first := newPeer(t, l.dial())
		for range slots - 1 {
			newPeer(t, l.dial())
			brokertest.Elapse(time.Microsecond)
		}
		newPeer(t, l.dial()).open(hello{})
		first.ends()
		require.InDelta(t, slots/minHandshakes, time.Since(start).Seconds(), 0.1, "it got the place of the first silent client")

		start = time.Now()
		newPeer(t, l.dial()).ends()
		require.Equal(t, handshakeTimeout, time.Since(start), "a silent client is closed even if nobody needs its place")
	})
}

// A storm has more clients than slots, and each of their steps takes longer than a silent client may hold a slot.
func TestReconnectStormEvictsOnlyTheSilent(t *testing.T) {
	const slots, step = 30, 6 * time.Second
	brokertest.Bubble(t, bourse.Options{}, nil, func(t *testing.T, b *bourse.Broker) {
		l := newPipes()
		s := serveOn(t, b, Options{AllowPlaintext: true}, l)
		s.server.handshakes = accept.NewHandshakes(slots, accept.SlowHandshake)
		var storm []*peer
		for range slots + 1 {
			storm = append(storm, newPeer(t, l.dial()))
		}
		for _, turn := range []func(p *peer){
			func(p *peer) {
				p.write([]byte(frame.Protocol))
				p.expect(frame.ConnectionStart)
			},
			func(p *peer) {
				p.call(method{ID: frame.ConnectionStartOk, Mechanism: "PLAIN", Secret: []byte("\x00ann\x00secret")}, frame.ConnectionTune)
			},
			func(p *peer) {
				p.send(method{ID: frame.ConnectionTuneOk})
				p.call(method{ID: frame.ConnectionOpen, VHost: "/"}, frame.ConnectionOpenOk)
			},
		} {
			for _, p := range storm[:slots] {
				turn(p)
				brokertest.Elapse(step / slots)
			}
		}
		require.Len(t, s.server.Connections(), slots)

		for range slots - 1 { // with the last client of the storm, they leave no slot
			newPeer(t, l.dial())
		}
		start := time.Now()
		for range 10 {
			newPeer(t, l.dial()).open(hello{})
			newPeer(t, l.dial())
		}
		require.Less(t, time.Since(start), 2*accept.SlowHandshake, "the logins of others do not protect silent clients")
	})
}

func TestShutdownWaitsForAcks(t *testing.T) {
	s := newTestServer(t, jobs)
	p := s.connect()
	p.qos(1, false)
	p.consume(method{Queue: "jobs"})
	brokertest.Send(t, s.broker, "jobs", "a", "b")
	p.delivered("a")
	done := make(chan error)
	go func() { done <- s.server.Shutdown(ctx) }() // ends after the ack; awaited below
	testenv.Until(t, func() bool { return inspect.Consumers(t, s.broker, "jobs")[0].Prefetch == 0 })
	p.quiet()
	p.ack(1)
	p.dropped(connectionForced, "shutdown")
	require.NoError(t, <-done)
	require.Equal(t, []string{"b"}, brokertest.Drain(t, s.broker, "jobs"))
	require.NoError(t, s.server.Serve(newPipes()))
}

func TestHowAConnectionEndsDecidesAboutFailures(t *testing.T) {
	for name, c := range map[string]struct {
		end      func(*testServer, *peer)
		failures int
	}{
		"close":   {func(_ *testServer, p *peer) { p.closeConnection() }, 0},
		"channel": {func(_ *testServer, p *peer) { p.call(method{ID: frame.ChannelClose}, frame.ChannelCloseOk) }, 0},
		"lost":    {func(_ *testServer, p *peer) { p.socket.Close() }, 1},
		"cut":     {func(s *testServer, _ *peer) { require.ErrorIs(s.t, s.server.Shutdown(ended), context.Canceled) }, 0},
		"drop": {func(s *testServer, p *peer) {
			require.ErrorIs(s.t, s.server.Drop("other"), bourse.ErrNotFound)
			require.NoError(s.t, s.server.Drop(s.server.Connections()[0].Name))
			p.dropped(connectionForced, "operator")
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestServer(t, jobs)
			p := s.connect()
			p.enqueue("jobs", "got", "consumed")
			p.get("jobs")
			p.consume(method{Queue: "jobs"})
			p.delivered("consumed")
			c.end(s, p)
			s.until("jobs", 2, 0)
			for range 2 {
				d, err := s.broker.Get(ctx, "jobs")
				require.NoError(t, err)
				require.Equal(t, c.failures, d.Failures)
			}
		})
	}
}

func TestClosedBrokerEndsConnections(t *testing.T) {
	s := newTestServer(t, jobs)
	idle, consuming := s.connect(), s.connect()
	consuming.consume(method{Queue: "jobs"})
	require.NoError(t, s.broker.Close())
	consuming.dropped(connectionForced, "shutdown")
	idle.dropped(connectionForced, "shutdown")
}

// FuzzConnection sends anything after a valid login. The server must not panic or hang, and must give back what it has reserved.
func FuzzConnection(f *testing.F) {
	p := peer{channel: 1, frameMax: frameMax}
	var session []byte
	for _, m := range []method{
		{ID: frame.ExchangeDeclare, Exchange: "x", Type: "headers", AutoDelete: true},
		{ID: frame.QueueDeclare, Queue: "q", Exclusive: true, Table: table("x-max-length", 5, "x-dead-letter-exchange", "amq.fanout")},
		{ID: frame.QueueBind, Exchange: "x", Table: table("k", 1)}, {ID: frame.BasicQos, PrefetchCount: 1, Global: true},
		{ID: frame.BasicConsume, ConsumerTag: "c"}, {ID: frame.BasicConsume, Queue: replyQueue, NoAck: true},
	} {
		session = m.Append(session, 1)
	}
	message := p.encode(method{Exchange: "x", Mandatory: true}, frame.Properties{frame.Headers: table("k", 1, "x-delay", "0")}, "body")
	for _, mode := range []frame.ID{frame.ConfirmSelect, frame.TxSelect} {
		b := append((&method{ID: mode}).Append(session[:len(session):len(session)], 1), message...)
		for _, id := range []frame.ID{
			frame.BasicGet, frame.BasicNack, frame.BasicCancel, frame.TxCommit, frame.QueueDelete, frame.ChannelClose,
		} {
			b = (&method{ID: id, ConsumerTag: "c", Multiple: true}).Append(b, 1)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
		require.NoError(t, err)
		t.Cleanup(func() { b.Close() })
		l := newPipes()
		s := serveOn(t, b, Options{AllowPlaintext: true}, l)
		p := newPeer(t, l.dial()).open(hello{})
		output := make(chan []byte)
		go func() { all, _ := io.ReadAll(p.in); output <- all }() // ends with the socket; awaited below
		p.socket.Write(input)
		p.socket.Write([]byte(heartbeatFrame)) // returns when the server has executed the input
		p.socket.Close()
		require.NotContains(t, string(<-output), codeNames[internalError]+" - the broker")
		testenv.Until(t, func() bool { return len(s.server.Connections()) == 0 })
	})
}
