package remote_test

// Goal: only clients with the right credentials get in, only to the right server, and they can do only what Authorize allows.

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
)

const otherSecret = "another secret, which is long enough too"

func (s *testServer) tryDial(opts remote.Options) error {
	opts.Dialer = s.Dial
	b, err := remote.Dial(ctx, "site:1", opts)
	if err != nil {
		return err
	}
	if h := b.Health(); !h.Ready {
		err = errors.New(h.WhyNotReady)
	}
	return errors.Join(err, b.Close())
}

func TestTokens(t *testing.T) {
	token := remotetest.Token(t, "worker")
	const golden = "bourse1_y1c4zoq6VqOKYaPC9GrGT7__FyOd73pWxu5P31cJF_r6pNQmVE2N3_VdjQguXFfM11GYT6qF2ywxl58zMV1j9HdvcmtlcuTdStA"
	require.Equal(t, golden, token, "tokens that are in use must stay valid")
	for _, saved := range []string{"\xef\xbb\xbf%s\r\n", `"%s"`, "'%s'\n"} {
		same, err := remote.NewToken(fmt.Sprintf(saved, remotetest.Secret), "worker")
		require.NoError(t, err)
		require.Equal(t, token, same)
	}
	for says, args := range map[string][2]string{
		"bourse secret":    {"short", "worker"},
		"a client's token": {token, "worker"},
		"name":             {remotetest.Secret, ""},
		"control":          {remotetest.Secret, "a\nb"},
	} {
		_, err := remote.NewToken(args[0], args[1])
		require.ErrorIs(t, err, bourse.ErrInvalid)
		require.ErrorContains(t, err, says)
		require.NotContains(t, err.Error(), args[0])
	}

	inBubble(t, func(s *testServer) {
		s.start()
		require.NoError(s, s.tryDial(remote.Options{Token: " " + token + "\r\n"}))
		for says, wrong := range map[string]string{"is empty": "", "does not begin": remotetest.Secret, "mistyped": token[:len(token)-3]} {
			err := s.tryDial(remote.Options{Token: wrong})
			require.ErrorIs(s, err, bourse.ErrInvalid)
			require.ErrorContains(s, err, says)
		}
		foreign, _ := remote.NewToken(otherSecret, "worker")
		err := s.tryDial(remote.Options{Token: foreign})
		require.ErrorIs(s, err, remote.ErrDenied)
		require.ErrorContains(s, err, "another secret")
		trusting := &tls.Config{InsecureSkipVerify: true}
		require.ErrorIs(s, s.tryDial(remote.Options{Token: foreign, TLS: trusting}), remote.ErrDenied)
		require.ErrorIs(s, s.tryDial(remote.Options{TLS: trusting}), remote.ErrDenied)

		require.NoError(s, s.srv.Shutdown(ctx))
		s.opts.PreviousSecret = remotetest.Secret
		s.opts.Secret = otherSecret
		s.serve()
		require.NoError(s, s.tryDial(remote.Options{Token: token}))
		require.NoError(s, s.tryDial(remote.Options{Token: foreign}))
	})
}

func TestAddresses(t *testing.T) {
	for _, address := range []string{"", "host", "host:", "host:0", "host:http", "http://host:1", "a:1,b", "unix:", "::1:7001"} {
		_, err := remote.Dial(ctx, address, remote.Options{Token: remotetest.Token(t, "c")})
		require.ErrorIs(t, err, bourse.ErrInvalid, address)
		require.ErrorContains(t, err, "host:port")
	}
	_, port, _ := net.SplitHostPort(remotetest.Serve(t, brokertest.Open(t, bourse.Options{}), remote.ServerOptions{}))
	for _, address := range []string{"localhost:" + port, " 127.0.0.1:" + port + ",\n"} {
		require.True(t, remotetest.Dial(t, address).Health().Ready, address)
	}
}

// abstractSocket is a listener that says that it has no file.
type abstractSocket struct{ net.Listener }

func (abstractSocket) Addr() net.Addr { return &net.UnixAddr{Net: "unix", Name: "@bourse"} }

func TestAnAbstractSocketIsRefused(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start()
		server, err := remote.NewServer(s.b, remote.ServerOptions{Secret: remotetest.Secret})
		require.NoError(s, err)
		require.ErrorContains(s, server.Serve(abstractSocket{remotetest.NewPipes()}), "listen on a file")
	})
}

func TestTCPIsNeverPlain(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start()
		open, err := remote.NewServer(s.b, remote.ServerOptions{})
		require.NoError(s, err)
		require.ErrorContains(s, open.Serve(remotetest.NewPipes()), "ServerOptions.Secret")
		_, err = remote.NewServer(s.b, remote.ServerOptions{TLS: &tls.Config{}})
		require.ErrorContains(s, err, "would admit anybody")

		conn, err := s.Dial(ctx, "", "")
		require.NoError(s, err)
		old := tls.Client(conn, &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12})
		require.ErrorContains(s, old.Handshake(), "protocol version")
	})
}

func certificate(t *testing.T, name string) (tls.Certificate, *x509.CertPool) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}, NotAfter: time.Now().Add(time.Hour),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(t, err)
	parsed, err := x509.ParseCertificate(der)
	require.NoError(t, err)
	pool := x509.NewCertPool()
	pool.AddCert(parsed)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}, pool
}

func TestOwnCertificates(t *testing.T) {
	server, servers := certificate(t, "localhost")
	client, clients := certificate(t, "billing")
	stranger, strangers := certificate(t, "billing")
	b := brokertest.Open(t, bourse.Options{})
	srv, err := remote.NewServer(b, remote.ServerOptions{
		TLS:       &tls.Config{Certificates: []tls.Certificate{server}, ClientCAs: clients, ClientAuth: tls.RequireAndVerifyClientCert},
		Authorize: func(a remote.Access) bool { return a.Client == "billing" },
	})
	require.NoError(t, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	go func() { _ = srv.Serve(l) }() // ends when b closes
	dial := func(own tls.Certificate, roots *x509.CertPool) (*bourse.Broker, error) {
		cfg := &tls.Config{Certificates: []tls.Certificate{own}, RootCAs: roots, ServerName: "localhost"}
		return remote.Dial(ctx, l.Addr().String(), remote.Options{TLS: cfg})
	}
	c, err := dial(client, servers)
	require.NoError(t, err)
	require.Equal(t, "billing", inspect.Stats(t, c).Clients[0].Name)
	require.NoError(t, c.Close())
	_, err = dial(client, strangers)
	require.ErrorIs(t, err, remote.ErrDenied)
	_, err = dial(stranger, servers)
	require.ErrorIs(t, err, remote.ErrDenied)
}

// Each call needs exactly the listed permissions: it is denied if one is missing, and not if all are there.
func TestPermissions(t *testing.T) {
	type needs = []remote.Access
	queue := func(a remote.Action, name string) remote.Access { return remote.Access{Action: a, Queue: name} }
	exchange := func(a remote.Action, name string) remote.Access { return remote.Access{Action: a, Exchange: name} }
	publish, consume, administer := queue(remote.Publish, "q"), queue(remote.Consume, "q"), remote.Access{Action: remote.Administer}
	publishR := queue(remote.Publish, "r")
	declare := func(d bourse.Declaration) func(*bourse.Broker, bourse.Locator) error {
		return func(c *bourse.Broker, _ bourse.Locator) error { return c.Declare(ctx, d) }
	}
	second := func(_ any, err error) error { return err }
	for name, call := range map[string]struct {
		needs needs
		do    func(*bourse.Broker, bourse.Locator) error
	}{
		"publish": {needs{publish}, func(c *bourse.Broker, _ bourse.Locator) error { return c.Publish(ctx, message("q", 0)) }},
		"publish to an exchange": {needs{exchange(remote.Publish, "x")}, func(c *bourse.Broker, _ bourse.Locator) error {
			return c.Publish(ctx, bourse.Message{Exchange: "x", RoutingKey: "q"})
		}},
		"a transaction": {needs{publish, queue(remote.Publish, "r")}, func(c *bourse.Broker, _ bourse.Locator) error {
			return c.PublishAtomic(ctx, []bourse.Message{message("q", 0), message("r", 0)})
		}},
		"ack and publish": {needs{consume, queue(remote.Publish, "r")}, func(c *bourse.Broker, _ bourse.Locator) error {
			d, err := c.Get(ctx, "q")
			if err != nil {
				return err
			}
			return errors.Join(d.AckAndPublish(ctx, message("r", 0)), d.Release(0))
		}},
		"a shard": {needs{queue(remote.Consume, "shards")}, func(c *bourse.Broker, _ bourse.Locator) error {
			return second(c.Subscribe(ctx, bourse.ShardName("shards", 1), bourse.SubscribeOptions{}))
		}},
		"peek":     {needs{consume}, func(c *bourse.Broker, l bourse.Locator) error { return second(c.Peek(ctx, l)) }},
		"arrivals": {needs{consume}, func(c *bourse.Broker, _ bourse.Locator) error { return second(c.Arrivals(ctx, "q", "", 1)) }},
		"purge":    {needs{consume}, func(c *bourse.Broker, _ bourse.Locator) error { return second(c.Purge(ctx, "q")) }},
		"cancel":   {needs{consume}, func(c *bourse.Broker, l bourse.Locator) error { return c.Cancel(ctx, l) }},
		"edit": {needs{consume, publish}, func(c *bourse.Broker, l bourse.Locator) error {
			return c.Edit(ctx, l, func(*bourse.Message) error { return nil })
		}},
		"replay": {needs{queue(remote.Consume, bourse.ParkingQueue), publish, consume}, func(c *bourse.Broker, _ bourse.Locator) error {
			r, err := c.Replay(ctx, bourse.ParkingQueue, bourse.ReplayOptions{})
			if len(r.Failures) > 0 {
				return r.Failures[0].Err
			}
			if err == nil && r.Moved == 0 { // a parked message that the client may not read is left out
				return remote.ErrDenied
			}
			return err
		}},
		"pause": {needs{queue(remote.Configure, "q")}, func(c *bourse.Broker, _ bourse.Locator) error { return c.Pause(ctx, "q") }},
		"delete": {needs{queue(remote.Configure, "q")}, func(c *bourse.Broker, _ bourse.Locator) error {
			return c.Delete(ctx, bourse.Queue{Name: "q"})
		}},
		"update": {needs{queue(remote.Configure, "q"), consume, publishR}, func(c *bourse.Broker, _ bourse.Locator) error {
			return c.Update(ctx, bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{RoutingKey: "r"}})
		}},
		"dead letters": {needs{queue(remote.Configure, "new"), exchange(remote.Publish, "x")},
			declare(bourse.Queue{Name: "new", DeadLetter: bourse.DeadLetter{Exchange: "x"}})},
		"an alternate": {needs{exchange(remote.Configure, "new"), exchange(remote.Publish, "x")},
			declare(bourse.Exchange{Name: "new", Alternate: "x"})},
		"a binding": {needs{exchange(remote.Consume, "x"), publish}, declare(bourse.Binding{Exchange: "x", Queue: "q"})},
		"a schedule": {needs{{Action: remote.Configure, Schedule: "s"}, publish},
			declare(bourse.Schedule{Name: "s", Every: time.Hour, Message: message("q", 0)})},
		"prune": {needs{administer}, func(c *bourse.Broker, _ bourse.Locator) error {
			return second(c.Reconcile(ctx, bourse.ReconcileOptions{Prune: true}))
		}},
		"backup": {
			needs{
				administer, consume, queue(remote.Consume, "r"), queue(remote.Consume, "shards"),
				queue(remote.Consume, bourse.ParkingQueue),
			},
			func(c *bourse.Broker, _ bourse.Locator) error { return c.Backup(ctx, io.Discard) },
		},
		"compact":    {needs{administer}, func(c *bourse.Broker, _ bourse.Locator) error { return c.Compact(ctx) }},
		"disconnect": {needs{administer}, func(c *bourse.Broker, _ bourse.Locator) error { return c.Disconnect(ctx, "x") }},
		"keep":       {needs{administer}, func(c *bourse.Broker, _ bourse.Locator) error { return c.CancelRemoval(ctx, 1) }},
		"remove":     {needs{administer}, func(c *bourse.Broker, _ bourse.Locator) error { return c.RemoveNode(ctx, 1) }},
		"rebalance":  {needs{administer}, func(c *bourse.Broker, _ bourse.Locator) error { return c.Rebalance(ctx, 3) }},
		"moves":      {needs{administer}, func(c *bourse.Broker, _ bourse.Locator) error { return c.PauseMoves(ctx, true) }},
		"voters":     {needs{administer}, func(c *bourse.Broker, _ bourse.Locator) error { return c.SetVoters(ctx, 3) }},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				var granted sync.Map
				s.opts.Authorize = func(a remote.Access) bool {
					client := a.Client
					a.Client = ""
					_, ok := granted.Load(a)
					return client == "c" && (ok || a.Action == remote.Connect)
				}
				s.start(bourse.Queue{Name: "q"}, bourse.Queue{Name: "r"}, bourse.Queue{Name: "shards", Shards: 2},
					bourse.Exchange{Name: "x"})
				brokertest.Send(s, s.b, "q", "dies")
				dying, err := s.b.Get(ctx, "q")
				require.NoError(s, errors.Join(err, dying.Reject(""), s.b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "id"})))
				brokertest.Barrier(s, s.b, nil)
				m, err := inspect.Find(ctx, s.b, "q", "id")
				require.NoError(s, err)
				c := s.client("c")
				for _, a := range call.needs {
					granted.Store(a, true)
				}
				for _, a := range call.needs {
					granted.Delete(a)
					require.ErrorIs(s, call.do(c, m.Locator), remote.ErrDenied, "without %+v", a)
					granted.Store(a, true)
				}
				require.NotErrorIs(s, call.do(c, m.Locator), remote.ErrDenied)
				require.Equal(s, call.needs[0] == administer, len(inspect.Stats(t, c).Clients) > 0)
			})
		})
	}
}

func TestARefusedClientIsToldAndCanComeBack(t *testing.T) {
	inBubble(t, func(s *testServer) {
		var banned atomic.Bool
		s.opts.Authorize = func(a remote.Access) bool {
			if a.Queue == "panic" {
				panic("in the hook")
			}
			return !banned.Load()
		}
		s.start(bourse.Queue{Name: "q"})
		c := s.client("c")
		require.ErrorIs(s, c.Publish(ctx, message("panic", 0)), remote.ErrDenied)
		banned.Store(true)
		require.NoError(s, s.b.Disconnect(ctx, inspect.Stats(t, s.b).Clients[0].ID))
		<-time.After(time.Second)
		require.ErrorContains(s, c.Declare(ctx), `client "c" may not connect`)
		require.ErrorIs(s, s.tryDial(remote.Options{Token: remotetest.Token(s, "c")}), remote.ErrDenied)
		banned.Store(false)
		<-time.After(2 * time.Second)
		require.NoError(s, c.Publish(ctx, message("q", 0)))
	})
}

// Connections that send nothing, or garbage, are limited in number and keep no client out.
func TestUnauthenticatedConnectionsKeepNobodyOut(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start()
		var open atomic.Int64
		for i := range 400 {
			conn, err := s.Dial(ctx, "", "")
			require.NoError(s, err)
			open.Add(1)
			go func() { // ends when the server closes the connection
				defer open.Add(-1)
				if i%10 == 0 {
					_, _ = io.Copy(conn, strings.NewReader("GET / HTTP/1.1\r\n\r\n"))
				}
				_, _ = io.Copy(io.Discard, conn)
			}()
		}
		synctest.Wait()
		require.LessOrEqual(s, open.Load(), int64(257))
		require.NoError(s, s.tryDial(remote.Options{Token: remotetest.Token(s, "c")}))
		<-time.After(11 * time.Second)
		require.Zero(s, open.Load())
	})
}
