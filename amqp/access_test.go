//go:debug x509usefallbackroots=1

package amqp

// Goal: a certificate logs a client in only if it has a name and comes from a CA that the program has named, and messages cannot be
// diverted or read around the permissions. Method: the test puts a certificate of its own in place of the roots of the system.

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func selfSigned(trusted *x509.CertPool, template x509.Certificate) []tls.Certificate {
	public, private, _ := ed25519.GenerateKey(nil)
	template.NotAfter = time.Now().AddDate(1, 0, 0)
	der, _ := x509.CreateCertificate(rand.Reader, &template, &template, public, private)
	parsed, _ := x509.ParseCertificate(der)
	trusted.AddCert(parsed)
	return []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}
}

var publicCertificate = sync.OnceValue(func() []tls.Certificate {
	system := x509.NewCertPool()
	defer x509.SetFallbackRoots(system)
	return selfSigned(system, x509.Certificate{Subject: pkix.Name{CommonName: "admin"}})
})

// presenting connects with the certificates in own to a server that admits every user. The names of the users arrive on the channel.
func presenting(t *testing.T, own []tls.Certificate, clientCAs *x509.CertPool) (_ *peer, users <-chan string) {
	l, names := newPipes(), make(chan string, 1)
	login := func(_ context.Context, c Credentials) (Access, error) {
		names <- c.User
		return Access{}, nil
	}
	cfg := &tls.Config{Certificates: own, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: clientCAs, SessionTicketsDisabled: true}
	serveOn(t, brokertest.Open(t, bourse.Options{}), Options{Login: login}, tls.NewListener(l, cfg))
	socket := l.dial()
	p := newPeer(t, tls.Client(socket, &tls.Config{InsecureSkipVerify: true, Certificates: own}))
	t.Cleanup(func() { socket.Close() })
	return p, names
}

func TestTheRootsOfTheSystemAdmitNobody(t *testing.T) {
	p, _ := presenting(t, publicCertificate(), nil)
	require.NoError(t, p.socket.(*tls.Conn).Handshake())
	go io.WriteString(p.socket, frame.Protocol) // ends with the socket
	_, err := p.in.ReadByte()
	require.Error(t, err, "the server has begun the login")

	deliberate, err := x509.SystemCertPool()
	require.NoError(t, err)
	p, _ = presenting(t, publicCertificate(), deliberate)
	require.Equal(t, frame.ConnectionOpenOk, p.logIn(hello{mechanism: "EXTERNAL"}).ID)
}

func TestACertificateWithoutACommonName(t *testing.T) {
	clients := x509.NewCertPool()
	p, users := presenting(t, selfSigned(clients, x509.Certificate{Subject: pkix.Name{Organization: []string{"company"}}}), clients)
	require.EqualValues(t, accessRefused, p.logIn(hello{mechanism: "EXTERNAL"}).Code)
	require.Empty(t, users)

	named := x509.Certificate{Subject: pkix.Name{Country: []string{"NZ"}}, DNSNames: []string{"admin"}}
	clients = x509.NewCertPool()
	p, users = presenting(t, selfSigned(clients, named), clients)
	require.Equal(t, frame.ConnectionOpenOk, p.logIn(hello{mechanism: "EXTERNAL"}).ID)
	require.Equal(t, "DNS:admin", <-users)
}

func TestNoWayAroundThePermissionToRead(t *testing.T) {
	all := func(string) bool { return true }
	login := func(context.Context, Credentials) (Access, error) {
		return Access{Configure: all, Write: all, Read: func(name string) bool { return name != "secret" && name != "new" }}, nil
	}
	b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "secret", Shards: 2}, bourse.Exchange{Name: "secret"})
	s := serveBroker(t, b, Options{Login: login})
	for _, m := range []method{
		{ID: frame.QueueDeclare, Queue: "new", Durable: true, Table: table("x-dead-letter-exchange", "mine")},
		{ID: frame.QueueDeclare, Queue: "new", Table: table("x-dead-letter-exchange", "", "x-dead-letter-routing-key", "q")},
		{ID: frame.ExchangeDeclare, Exchange: "new", Type: "direct", Durable: true, Table: table("alternate-exchange", "mine")},
		{ID: frame.BasicGet, Queue: bourse.ShardName("secret", 1)},
		{ID: frame.BasicConsume, Queue: bourse.ShardName("secret", 1)},
		{ID: frame.QueuePurge, Queue: bourse.ShardName("secret", 1)},
	} {
		p := s.connect()
		p.send(m)
		got := p.next()
		require.EqualValues(t, accessRefused, got.Code, "%v of %s", m.ID, m.Queue)
		require.Contains(t, got.Text, "read access")
	}
}

func TestReauthorizeReachesAConsumerThatIsStarting(t *testing.T) {
	checked := make(chan struct{})
	revoked, endRevocation := context.WithCancel(t.Context())
	defer endRevocation()
	read := func(string) bool {
		close(checked)
		<-revoked.Done()
		return true
	}
	login := func(context.Context, Credentials) (Access, error) { return Access{Read: read}, nil }
	s := serveBroker(t, brokertest.Open(t, bourse.Options{}, jobs), Options{Login: login})
	p := s.connect()
	// A connection that stays open answers the second method.
	p.send(method{ID: frame.BasicConsume, Queue: "jobs", NoWait: true}, method{ID: frame.ChannelFlow, Active: true})
	testenv.Within("the check of the permission", func() { <-checked })
	s.server.Reauthorize(func(string, string) (Access, error) { return Access{}, nil })
	endRevocation()
	p.dropped(connectionForced, "read access to queue 'jobs'")
}
