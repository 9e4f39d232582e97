package mtls

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"
)

// fullRecords keeps TLS from sending the first bytes of a connection in small records. The padded hello has to fill the largest packets, or
// a path that drops only jumbo frames would pass every probe.
const fullRecords = true

// Protocol names in ALPN, and the replies of a server. The package comment describes both.
const (
	pemProtocol  = "bourse"
	secretPrefix = "bourse-secret-"

	replyAccepted    = 0
	replyOtherSecret = 1 // accepted, but each side has a secret that the other lacks
	replyRefused     = 2
)

// Refusal says that the credentials of two nodes do not fit. Other errors of a handshake are those of the network.
type Refusal struct {
	Ours bool   // the peer refuses the certificate of this node
	Text string // the cause and the remedy
}

func (r *Refusal) Error() string {
	if r.Ours {
		return "it refuses the certificate of this node: " + r.Text
	}
	return r.Text
}

// ErrNoTLS says that the other side never began a handshake, as with a port scan or a TCP probe.
var ErrNoTLS = errors.New("no TLS handshake")

// ErrNoALPN says that the other side has named no protocol in its handshake.
var ErrNoALPN = errors.New("it names no protocol in TLS: it is no node, or its release is too old, and all nodes must stop to upgrade")

// Conn is a connection whose peer is authenticated.
type Conn struct {
	*tls.Conn
	// Warning is a fault in the credentials that does not prevent this connection. It is set only on the client's side.
	Warning error

	chain []*x509.Certificate // of the peer; nil if it has proved a secret
	usage x509.ExtKeyUsage

	// owned by the handshake, and then by Reverify
	roots   *x509.CertPool // with which chain was last verified
	expires time.Time
	ended   bool
}

// alert returns the text of the TLS alert that the peer has sent, if err is one. Package tls does not export its type.
func alert(err error) string {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		return op.Err.Error()
	}
	return ""
}

// CheckHost returns nil if the peer may act as the member with that host. A peer that has a secret may act as any.
func (c *Conn) CheckHost(host string) error {
	if c.chain == nil {
		return nil
	}
	return checkHost(c.chain[0], host)
}

func (c *Conn) verifyChain(roots *x509.CertPool, now time.Time) error {
	first, err := verifyChain(c.chain, roots, c.usage, now)
	if err == nil {
		c.roots = roots
		c.expires = first.NotAfter
	}
	return err
}

// shared returns the first secret of this node that is among protocols, or nil.
func (c *Credentials) shared(protocols ...string) *secret {
	for i := range c.secrets {
		if slices.Contains(protocols, c.secrets[i].protocol) {
			return &c.secrets[i]
		}
	}
	return nil
}

// diverges reports whether each side has a secret that the other lacks. No step of a rotation leads there, but a typing error does.
func (c *Credentials) diverges(offered []string) bool {
	return slices.ContainsFunc(c.secrets, func(s secret) bool { return !slices.Contains(offered, s.protocol) }) &&
		slices.ContainsFunc(offered, func(p string) bool { return strings.HasPrefix(p, secretPrefix) && c.shared(p) == nil })
}

const sameSecret = "give all nodes the same Config.Secret"

// Client runs the client's side of the handshake with the member that has host. ctx bounds the handshake. After an error, which is a
// *Refusal if the credentials are the cause, the caller closes raw.
func (c *Credentials) Client(ctx context.Context, raw net.Conn, host string) (*Conn, error) {
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	conn, f := &Conn{usage: x509.ExtKeyUsageServerAuth}, c.current()
	var own *tls.Certificate // chosen when the server has shown its own
	config := &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: host,
		DynamicRecordSizingDisabled: fullRecords,

		InsecureSkipVerify:   true, // VerifyConnection does it, since it depends on the protocol
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own, nil },
		VerifyConnection: func(state tls.ConnectionState) (err error) {
			own, err = c.verifyServer(conn, f, state, host)
			if err != nil {
				return &Refusal{Text: err.Error()}
			}
			return nil
		},
	}
	for _, s := range c.secrets {
		config.NextProtos = append(config.NextProtos, s.protocol)
	}
	config.NextProtos = append(config.NextProtos, pemProtocol)
	conn.Conn = tls.Client(raw, config)
	err := conn.HandshakeContext(ctx)
	switch unshared := strings.Contains(alert(err), "no application protocol"); {
	case unshared && len(c.secrets) == 0:
		return nil, &Refusal{Text: "it has only Config.Secret, and this node has only PEM files; " + sameSecret}
	case unshared:
		return nil, &Refusal{Text: "it has another secret than this node; " + sameSecret}
	case err == nil && conn.ConnectionState().NegotiatedProtocol == "":
		return nil, ErrNoALPN
	case err == nil:
		err = conn.readReply()
	}
	if err != nil {
		return nil, err
	}
	if conn.chain != nil {
		c.track(conn)
	}
	return conn, nil
}

// verifyServer returns the certificate that the client shows in turn.
func (c *Credentials) verifyServer(conn *Conn, f files, state tls.ConnectionState, host string) (*tls.Certificate, error) {
	if s := c.shared(state.NegotiatedProtocol); s != nil {
		return &s.cert, s.verify(state.PeerCertificates[0])
	}
	if f.own == nil {
		return nil, errors.New("it has PEM files and not the secret of this node; " + sameSecret +
			", and keep the PEM files on all nodes until then")
	}
	conn.chain = state.PeerCertificates
	if err := conn.verifyChain(f.roots, c.opts.Now()); err != nil {
		return nil, err
	}
	conn.Warning = checkUsages(conn.chain[0]) // this node would refuse the certificate from a client
	return &f.own.Certificate, conn.CheckHost(host)
}

func (c *Conn) readReply() error {
	var head [2]byte
	if _, err := io.ReadFull(c.Conn, head[:]); err != nil {
		return err
	}
	text := make([]byte, head[1])
	if _, err := io.ReadFull(c.Conn, text); err != nil {
		return err
	}
	switch head[0] {
	case replyRefused:
		return &Refusal{Ours: true, Text: strings.ToValidUTF8(string(text), "")}
	case replyOtherSecret:
		c.Warning = errors.New("it has another secret than this node; only PreviousSecret or PEM files connect them; " + sameSecret)
	}
	return nil
}

// Server runs the server's side of the handshake. It accepts a peer that may act as the member with one of hosts. ctx bounds the
// handshake. After an error the caller closes raw.
func (c *Credentials) Server(ctx context.Context, raw net.Conn, hosts []string) (*Conn, error) {
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	conn := &Conn{usage: x509.ExtKeyUsageClientAuth}
	var (
		begun, diverges bool
		refused         error
	)
	configure := func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		diverges = c.diverges(hello.SupportedProtos)
		begun = true
		if len(hello.SupportedProtos) == 0 {
			return nil, ErrNoALPN
		}
		config := &tls.Config{MinVersion: tls.VersionTLS13, ClientAuth: tls.RequireAnyClientCert, SessionTicketsDisabled: true}
		config.DynamicRecordSizingDisabled = fullRecords
		s, f := c.shared(hello.SupportedProtos...), files{}
		if s == nil {
			f = c.current()
		}
		switch {
		case s != nil:
			config.Certificates = []tls.Certificate{s.cert}
			config.NextProtos = []string{s.protocol}
		case f.own != nil:
			config.Certificates = []tls.Certificate{f.own.Certificate}
			config.NextProtos = []string{pemProtocol}
		default: // the handshake fails, and the client gets no certificate to guess the secret from
			config.NextProtos = []string{secretPrefix}
			refused = errors.New("it does not have the secret of this node")
		}
		config.VerifyConnection = func(state tls.ConnectionState) error {
			refused = c.verifyClient(conn, s, f, state, hosts)
			return nil // the reply says why
		}
		return config, nil
	}
	conn.Conn = tls.Server(raw, &tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: configure})
	err := conn.HandshakeContext(ctx)
	if err == nil {
		_, err = conn.Write(reply(refused, diverges))
	}
	switch {
	case refused != nil:
		return nil, &Refusal{Text: refused.Error()}
	case err != nil && !begun:
		return nil, fmt.Errorf("%w: %w", ErrNoTLS, err)
	case err != nil:
		return nil, err
	case conn.chain != nil:
		c.track(conn)
	}
	return conn, nil
}

func (c *Credentials) verifyClient(conn *Conn, s *secret, f files, state tls.ConnectionState, hosts []string) error {
	if s != nil {
		return s.verify(state.PeerCertificates[0])
	}
	if f.roots == nil { // package x509 would take the CAs of the system
		return errors.New("this node has no CAFile")
	}
	conn.chain = state.PeerCertificates
	if err := conn.verifyChain(f.roots, c.opts.Now()); err != nil {
		return err
	}
	if !slices.ContainsFunc(hosts, func(host string) bool { return validFor(conn.chain[0], host) }) {
		return fmt.Errorf("the certificate names no host in Config.Members; add the host to it, or correct Members: it is valid for %s",
			names(conn.chain[0]))
	}
	return nil
}

func reply(refused error, diverges bool) []byte {
	switch {
	case refused != nil:
		text := refused.Error()
		text = text[:min(len(text), 255)]
		return append([]byte{replyRefused, byte(len(text))}, text...)
	case diverges:
		return []byte{replyOtherSecret, 0}
	}
	return []byte{replyAccepted, 0}
}
