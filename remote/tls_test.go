//go:debug x509usefallbackroots=1

package remote_test

// Goal: only a CA that the program has named admits clients, and no certificate gets the identity of a Unix socket. Method: the test puts
// a certificate of its own in place of the roots of the system.

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
)

// selfSigned returns a certificate that is also valid at the time of a synctest bubble, and adds it to trusted.
func selfSigned(trusted *x509.CertPool, template x509.Certificate) []tls.Certificate {
	public, private, _ := ed25519.GenerateKey(nil)
	template.NotAfter = time.Now().AddDate(100, 0, 0)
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

func presenting(own []tls.Certificate) remote.Options {
	return remote.Options{TLS: &tls.Config{
		InsecureSkipVerify:   true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own[0], nil },
	}}
}

func TestTheRootsOfTheSystemAdmitNobody(t *testing.T) {
	inBubble(t, func(s *testServer) {
		clients := x509.NewCertPool()
		client := selfSigned(clients, x509.Certificate{Subject: pkix.Name{CommonName: "worker"}})
		careless := &tls.Config{Certificates: client, ClientAuth: tls.RequireAndVerifyClientCert}
		s.start()
		for _, secret := range []string{"", remotetest.Secret} {
			_, err := remote.NewServer(s.b, remote.ServerOptions{Secret: secret, TLS: careless})
			require.ErrorIs(s, err, bourse.ErrInvalid)
			require.ErrorContains(s, err, "ClientCAs")
		}

		// A program that renews its CA has it only in the result of GetConfigForClient.
		serve := func(chosen *tls.Config) {
			base := careless.Clone()
			base.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return chosen, nil }
			s.opts = remote.ServerOptions{TLS: base}
			s.serve()
		}
		for _, chosen := range []*tls.Config{nil, careless, {Certificates: client, ClientAuth: tls.VerifyClientCertIfGiven}} {
			serve(chosen)
			require.Error(s, s.tryDial(presenting(publicCertificate())))
		}
		serve(&tls.Config{Certificates: client, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: clients})
		require.NoError(s, s.tryDial(presenting(client)))

		conn, err := s.Dial(ctx, "", "")
		require.NoError(s, err)
		old := tls.Client(conn, &tls.Config{InsecureSkipVerify: true, Certificates: client, MaxVersion: tls.VersionTLS12})
		require.ErrorContains(s, old.Handshake(), "protocol version")
	})
}

func TestACertificateWithoutACommonName(t *testing.T) {
	inBubble(t, func(s *testServer) {
		clients := x509.NewCertPool()
		nameless := selfSigned(clients, x509.Certificate{Subject: pkix.Name{Organization: []string{"company"}}})
		alternative := selfSigned(clients, x509.Certificate{Subject: pkix.Name{Country: []string{"NZ"}}, DNSNames: []string{"admin"}})
		names := make(chan string, 10)
		s.opts = remote.ServerOptions{
			TLS:       &tls.Config{Certificates: alternative, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: clients},
			Authorize: func(a remote.Access) bool { names <- a.Client; return true },
		}
		s.start()
		err := s.tryDial(presenting(nameless))
		require.ErrorIs(s, err, remote.ErrDenied)
		require.ErrorContains(s, err, "common name")
		require.NoError(s, s.tryDial(presenting(alternative)))
		require.Equal(s, "DNS:admin", <-names)
	})
}
