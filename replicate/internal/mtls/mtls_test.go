package mtls

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/credential"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: two nodes connect exactly if they share a credential, and otherwise the error says what to do. Method: real handshakes on loopback
// connections, with a clock that the test sets.

const (
	secretA = "qL0Zk1o0m3o8b1Yw6mS2cVJr0y7fXh5tN4dE9uGaPiA="
	secretB = "7Hn2xWc5Rj8KpT1vBz4LqYs6Dg0MfUe3Ao9IiNwZrCk="
	secretC = "Vb3Ty8Qm1Zx6Lk0Pj5Hg2Fd7Sa4Wr9Eu1Io6Yn3Mc8U="
	day     = 24 * time.Hour
)

var today = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// says fails unless err contains want. An empty want stands for no error.
func says(t *testing.T, what string, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%s: the error is %v, want %q", what, err, want)
	}
}

type signed struct {
	cert *x509.Certificate
	key  ed25519.PrivateKey
	text []byte // with the intermediate certificates
}

// issue returns a certificate for the host "node". A nil ca signs it with its own key.
func (ca *signed) issue(change func(*x509.Certificate)) *signed {
	s := &signed{key: ed25519.NewKeyFromSeed([]byte(rand.Text() + "......"))}
	c := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: rand.Text()}, DNSNames: []string{"node"},
		NotBefore: today.Add(-day), NotAfter: today.Add(99 * day), BasicConstraintsValid: true,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if change != nil {
		change(c)
	}
	by := cmp.Or(ca, &signed{cert: c, key: s.key})
	s.cert = must(x509.ParseCertificate(must(x509.CreateCertificate(rand.Reader, c, by.cert, s.key.Public(), by.key))))
	s.text = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.cert.Raw})
	if ca != nil && ca.cert.Issuer.CommonName != ca.cert.Subject.CommonName {
		s.text = append(s.text, ca.text...)
	}
	return s
}

func asCA(c *x509.Certificate) {
	c.NotAfter = today.Add(999 * day)
	c.IsCA = true
	c.ExtKeyUsage = nil
}

func newCA() *signed { return (*signed)(nil).issue(asCA) }

type node struct {
	*Credentials
	now time.Time
}

func (n *node) install(own *signed, roots ...*signed) {
	var text []byte
	for _, root := range roots {
		text = append(text, root.text...)
	}
	key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(own.key))})
	must(0, errors.Join(os.WriteFile(n.opts.CAFile, text, 0o600), os.WriteFile(n.opts.CertFile, own.text, 0o600),
		os.WriteFile(n.opts.KeyFile, key, 0o600)))
}

// newNode returns a node with secrets, and with PEM files unless own is nil.
func newNode(t *testing.T, own, root *signed, secrets ...string) *node {
	n := &node{now: today}
	opts := Options{Secrets: secrets, Host: "node", Now: func() time.Time { return n.now }}
	if own != nil {
		dir := t.TempDir()
		opts.CAFile = filepath.Join(dir, "ca")
		opts.CertFile = filepath.Join(dir, "cert")
		opts.KeyFile = filepath.Join(dir, "key")
		n.Credentials = &Credentials{opts: opts}
		n.install(own, root)
	}
	n.Credentials = must(New(opts))
	return n
}

func pipe(t *testing.T) (dialed, accepted net.Conn) {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	dialed, accepted = must(net.Dial("tcp", l.Addr().String())), must(l.Accept())
	t.Cleanup(func() { _, _ = dialed.Close(), accepted.Close() })
	return dialed, accepted
}

type result struct {
	client, server       *Conn
	clientErr, serverErr error
}

func connect(t *testing.T, from, to *node) (r result) {
	dialed, accepted := pipe(t)
	done := make(chan struct{})
	go func() { // ends with the handshake; waited for below
		defer close(done)
		r.server, r.serverErr = to.Server(t.Context(), accepted, []string{"other", to.opts.Host})
	}()
	r.client, r.clientErr = from.Client(t.Context(), dialed, to.opts.Host)
	<-done
	return r
}

func TestPairs(t *testing.T) {
	ca, strange := newCA(), newCA()
	secret := func(s ...string) *node { return newNode(t, nil, nil, s...) }
	files := func(s ...string) *node { return newNode(t, ca.issue(nil), ca, s...) }
	changed := func(change func(*x509.Certificate)) *node { return newNode(t, ca.issue(change), ca) }
	at := func(n *node, year int) *node { n.now = time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC); return n }
	serverOnly := func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[:1] }
	expired := func(c *x509.Certificate) { c.NotAfter = today.Add(-time.Second) }
	foreign := func(c *x509.Certificate) { c.DNSNames = []string{"intranet"} }
	forged := secret(secretB)
	forged.secrets[0].protocol = secret(secretA).secrets[0].protocol
	forgedClient := secret(secretA)
	forgedClient.secrets[0].cert = forged.secrets[0].cert
	for name, c := range map[string]struct {
		from, to         *node
		refusal, warning string
		ours             bool
	}{
		"same secret":            {from: secret(secretA), to: secret(secretA)},
		"line ends":              {from: secret(secretA + "\n"), to: secret(byteOrderMark + secretA[:20] + "\r\n" + secretA[20:] + " ")},
		"wrong clocks":           {from: at(secret(secretA), 1960), to: at(secret(secretA), 12000)},
		"rotation begins":        {from: secret(secretB, secretA), to: secret(secretA)},
		"rotation, other way":    {from: secret(secretA), to: secret(secretB, secretA)},
		"rotation ends":          {from: secret(secretB), to: secret(secretB, secretA)},
		"rotation with a typo":   {from: secret(secretC, secretA), to: secret(secretB, secretA), warning: "another secret"},
		"other secret":           {from: secret(secretA), to: secret(secretB), refusal: "another secret"},
		"server only names it":   {from: secret(secretA), to: forged, refusal: "not derived"},
		"client only names it":   {from: forgedClient, to: secret(secretA), refusal: "not derived", ours: true},
		"files":                  {from: files(), to: files()},
		"both to files":          {from: files(secretA), to: files()},
		"files to both":          {from: files(), to: files(secretA)},
		"both to secret":         {from: files(secretA), to: secret(secretA)},
		"secret to both":         {from: secret(secretA), to: files(secretA)},
		"both, with a typo":      {from: files(secretA), to: files(secretB), warning: "another secret"},
		"secret to files":        {from: secret(secretA), to: files(), refusal: "keep the PEM files"},
		"files to secret":        {from: files(), to: secret(secretA), refusal: "has only Config.Secret"},
		"intermediate CA":        {from: newNode(t, ca.issue(asCA).issue(nil), ca), to: newNode(t, ca.issue(asCA).issue(nil), ca)},
		"server of another CA":   {from: files(), to: newNode(t, strange.issue(nil), ca), refusal: "add that CA"},
		"client of another CA":   {from: newNode(t, strange.issue(nil), ca), to: files(), refusal: "add that CA", ours: true},
		"server expired":         {from: files(), to: changed(expired), refusal: "expired at"},
		"client expired":         {from: changed(expired), to: files(), refusal: "expired at", ours: true},
		"server of another host": {from: files(), to: changed(foreign), refusal: "subjectAltName=DNS:node"},
		"client of another host": {from: changed(foreign), to: files(), refusal: "no host in Config.Members", ours: true},
		"client for servers":     {from: changed(serverOnly), to: files(), refusal: "clientAuth", ours: true},
		"server for servers":     {from: files(), to: changed(serverOnly), warning: "clientAuth"},
	} {
		r := connect(t, c.from, c.to)
		says(t, name, r.clientErr, c.refusal)
		if (r.clientErr == nil) != (r.serverErr == nil) {
			t.Errorf("%s: the client has %v, the server %v", name, r.clientErr, r.serverErr)
		}
		if r.clientErr == nil {
			says(t, name+", warning", r.client.Warning, c.warning)
		} else if refusal, ok := errors.AsType[*Refusal](r.clientErr); !ok || refusal.Ours != c.ours {
			t.Errorf("%s: %#v", name, r.clientErr)
		}
	}
}

// Nodes of all releases must derive the same from a secret. The values are those of `openssl kdf` and `openssl pkey`.
func TestDerivationIsFrozen(t *testing.T) {
	s := must(newSecret(secretA))
	const want = "bourse-secret-49a935aa6e38d9ca 3e8ec9245d0a1bd12614fe8e2721338d177935d7c08fd2db953f610cd0efc2a6"
	if got := fmt.Sprint(s.protocol, " ", hex.EncodeToString(s.authority)); got != want {
		t.Error(got)
	}
}

func TestCheckSecret(t *testing.T) {
	says(t, "32 bytes", credential.CheckClusterSecret(secretA[:32]), "")
	says(t, "31 bytes and a line end", credential.CheckClusterSecret(secretA[:31]+"\r\n"), "has 31 bytes")
	says(t, "raw bytes that end like a line", credential.CheckClusterSecret("\xff"+secretA[:30]+"\n"), "")
}

func TestHosts(t *testing.T) {
	ca := newCA()
	own := ca.issue(func(c *x509.Certificate) {
		c.DNSNames = []string{"app_node_1", "*.app.internal"}
		c.IPAddresses = []net.IP{net.ParseIP("fe80::1"), net.IPv4(10, 0, 0, 1)}
	})
	for host, want := range map[string]string{
		"app_node_1": "", "App_Node_1.": "", "a_1.app.internal.": "", "fe80:0::1": "", "fe80::1%eth0": "", "::ffff:10.0.0.1": "",
		"fe80::2%eth0": "subjectAltName=IP:fe80::2", "app.internal.": "subjectAltName=DNS:app.internal",
	} {
		n := newNode(t, own, ca)
		n.opts.Host = host
		says(t, host, n.Check(), want)
		says(t, host+", dialed", connect(t, n, n).clientErr, want)
	}
}

func TestOwnCertificate(t *testing.T) {
	ca := newCA()
	for want, change := range map[string]func(*x509.Certificate){
		"": func(c *x509.Certificate) {
			c.NotBefore = today.Add(time.Minute)
			c.ExtKeyUsage = nil
		},
		"common name does not count": func(c *x509.Certificate) {
			c.DNSNames = nil
			c.Subject.CommonName = "node"
		},
		"renew it":             func(c *x509.Certificate) { c.NotAfter = today.Add(-time.Second) },
		"not valid before":     func(c *x509.Certificate) { c.NotBefore = today.Add(time.Hour) },
		"key usage clientAuth": func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[:1] },
		"key usage serverAuth": func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[1:] },
	} {
		says(t, "Check", newNode(t, ca.issue(change), ca).Check(), want)
	}

	moved := newNode(t, ca.issue(nil), ca)
	moved.opts.Host = "10.0.0.9"
	moved.opts.FormerHost = "node"
	says(t, "a node that has moved", moved.Check(), "")

	// Each node may have a CA of its own, and only the other's in its CAFile.
	other := newCA()
	a, b := newNode(t, ca.issue(nil), other), newNode(t, other.issue(nil), ca)
	says(t, "crossed CAs", errors.Join(a.Check(), connect(t, a, b).clientErr), "")
	says(t, "crossed CAs, report", a.Report().Untrusted, "add that CA")

	n := newNode(t, ca.issue(nil), ca)
	n.now = today.Add(88 * day)
	if r := n.Report(); r != (Report{}) {
		t.Errorf("11 of 100 days are left: %+v", r)
	}
	n.now = today.Add(90 * day)
	says(t, "9 days are left", n.Report().Expiring, "expires at 2030-04-10")
	n.install(ca.issue(func(c *x509.Certificate) { c.DNSNames = nil }), ca)
	says(t, "a bad renewal", n.Report().Ignored, "subjectAltName")
	says(t, "after a bad renewal", connect(t, n, n).clientErr, "")
	n.install(ca.issue(func(c *x509.Certificate) { c.NotAfter = today.Add(9999 * day) }), ca)
	if r := n.Report(); r != (Report{}) {
		t.Errorf("after a good renewal: %+v", r)
	}
	n.now = today.Add(980 * day)
	says(t, "the CA expires", n.Report().Expiring, ca.cert.Subject.CommonName)
}

func TestReverify(t *testing.T) {
	old, next := newCA(), newCA()
	for want, change := range map[string]func(*node){
		"":            func(n *node) { n.install(next.issue(nil), old, next) },
		"add that CA": func(n *node) { n.install(next.issue(nil), next) },
		"expired at":  func(n *node) { n.now = today.Add(100 * day) },
	} {
		for _, side := range []string{"client", "server"} {
			nodes := map[string]*node{"client": newNode(t, old.issue(nil), old), "server": newNode(t, old.issue(nil), old)}
			r := connect(t, nodes["client"], nodes["server"])
			says(t, side+", before", errors.Join(nodes[side].Reverify()...), "")
			change(nodes[side])
			says(t, side, errors.Join(nodes[side].Reverify()...), want)
			_, _ = r.client.Write([]byte{1})
			if _, err := r.server.Read(make([]byte, 1)); (err == nil) != (want == "") {
				t.Errorf("%s, %q: a read gives %v", side, want, err)
			}
			runtime.KeepAlive(r)
		}
	}
}

func TestConnectionsAreForgotten(t *testing.T) {
	ca := newCA()
	n := newNode(t, ca.issue(nil), ca)
	says(t, "connect", connect(t, n, n).clientErr, "")
	testenv.Until(t, func() bool {
		runtime.GC()
		return len(n.tracked()) == 0
	}, "connections that nobody holds are forgotten")
}

func TestPeerWithoutALPNIsRefused(t *testing.T) {
	ca := newCA()
	n := newNode(t, ca.issue(nil), ca, secretA)
	f := n.current()
	peer := &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{f.own.Certificate}, RootCAs: f.roots, ClientCAs: f.roots,
		ClientAuth: tls.RequireAndVerifyClientCert, SessionTicketsDisabled: true, ServerName: "node", Time: n.opts.Now,
	}
	shake := func(conn *tls.Conn) {
		_ = conn.Handshake()
		_ = conn.CloseWrite()
	}
	dialed, accepted := pipe(t)
	go shake(tls.Server(accepted, peer)) // ends with the connection
	_, err := n.Client(t.Context(), dialed, "node")
	says(t, "as the client", err, ErrNoALPN.Error())

	dialed, accepted = pipe(t)
	go shake(tls.Client(dialed, peer)) // ends with the connection
	_, err = n.Server(t.Context(), accepted, []string{"node"})
	says(t, "as the server", err, ErrNoALPN.Error())
}
