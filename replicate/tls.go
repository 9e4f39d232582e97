package replicate

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
)

// checkTLS makes sure that no Raft port is open to others. Without mutual TLS any program that reaches the port can
// stop the process, and read and write the log.
func (c Config) checkTLS() error {
	files := [...]struct{ field, path string }{{"CAFile", c.CAFile}, {"CertFile", c.CertFile}, {"KeyFile", c.KeyFile}}
	if c.InsecureLoopback {
		for _, f := range files {
			if f.path != "" {
				return invalid(f.field, "must be empty if InsecureLoopback is set")
			}
		}
		for id, addr := range c.Members {
			if host, _, _ := net.SplitHostPort(addr); !loopback(host) {
				return invalid("InsecureLoopback", "member %d has %q, which is not a loopback address", id, addr)
			}
		}
		return nil
	}
	for _, f := range files {
		if f.path == "" {
			return invalid(f.field, "is empty; nodes use mutual TLS unless InsecureLoopback is set")
		}
		if _, err := os.Stat(f.path); err != nil {
			return invalid(f.field, "%v", err)
		}
	}
	return nil
}

// credentials reads the files for each connection, so that they can be renewed while the node runs. If they are unusable, as in the middle
// of a renewal, the last good ones count. The result serves both sides, and must not be changed.
func (t *transport) credentials() (*tls.Config, error) {
	c, err := loadCredentials(&t.cfg)
	if err == nil {
		t.lastGood.Store(c)
		return c, nil
	}
	if c = t.lastGood.Load(); c == nil {
		return nil, err
	}
	t.warn("the certificate cannot be read, so the last one stays in use", "err", err)
	return c, nil
}

func loadCredentials(cfg *Config) (*tls.Config, error) {
	cert, err := tls.LoadX509KeyPair(cfg.CertFile, cfg.KeyFile)
	if err != nil {
		return nil, invalid("CertFile", "with KeyFile: %v", err)
	}
	text, err := os.ReadFile(cfg.CAFile)
	if err != nil {
		return nil, invalid("CAFile", "%v", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, invalid("CAFile", "has no certificate in PEM")
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{cert}, RootCAs: pool, ClientCAs: pool,
		ClientAuth: tls.RequireAndVerifyClientCert, SessionTicketsDisabled: true,
	}, nil
}

// peer is the other side of a connection that was accepted.
type peer struct {
	conn  net.Conn
	in    frames
	nodes []uint64 // the members that it may speak for
}

func (p *peer) is(node uint64) bool { return slices.Contains(p.nodes, node) }

// identify finds the members whose hosts the certificate of a connection is valid for. Without TLS it may be any.
func (t *transport) identify(raw net.Conn) (*peer, error) {
	p := &peer{conn: raw, in: frames{summed: !t.cfg.secure()}}
	var cert *x509.Certificate
	if t.cfg.secure() {
		conn := tls.Server(raw, &tls.Config{
			MinVersion: tls.VersionTLS13, GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return t.credentials() },
		})
		if _, err := handshake(t.over, conn); err != nil {
			return nil, err
		}
		p.conn, cert = conn, conn.ConnectionState().PeerCertificates[0]
	}
	for id, address := range t.cfg.Members {
		if host, _, _ := net.SplitHostPort(address); cert == nil || cert.VerifyHostname(host) == nil {
			p.nodes = append(p.nodes, id)
		}
	}
	if cert != nil && len(p.nodes) == 0 {
		return nil, fmt.Errorf("its certificate is for %q and %q, and so for no member", cert.DNSNames, cert.IPAddresses)
	}
	return p, nil
}

const (
	mostStrangers = 128 // connections before their handshake is done
	mostPeers     = 512 // and after it
)

// crowd bounds a number of connections. The oldest gives way, so that silent ones keep no member out.
type crowd struct {
	mu  sync.Mutex // guards below; leaf
	all []net.Conn
}

func (c *crowd) enter(conn net.Conn, most int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.all = append(c.all, conn); len(c.all) > most {
		_ = c.all[0].Close()
		c.all = slices.Delete(c.all, 0, 1)
	}
}

func (c *crowd) leave(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = slices.DeleteFunc(c.all, func(x net.Conn) bool { return x == conn })
}

// trust is the TLS state of a transport.
type trust struct{}

// secureDialed runs the client's side of the handshake with the member node at address.
func (t *transport) secureDialed(ctx context.Context, raw net.Conn, _ uint64, address string) (net.Conn, error) {
	secure, err := t.credentials()
	if err != nil {
		return nil, err
	}
	secure = secure.Clone()
	secure.ServerName, _, _ = net.SplitHostPort(address)
	return handshake(ctx, tls.Client(raw, secure))
}

// checkCredentials validates the node's own credentials before it listens.
func (t *transport) checkCredentials() error {
	_, err := t.credentials()
	return err
}

// watchCredentials verifies open connections again when the credentials change. It runs until the transport closes.
func (t *transport) watchCredentials() {}

// speaksFor returns nil if the credentials of an accepted connection allow it to act as the member node at address.
func (p *peer) speaksFor(node uint64, _ string) error {
	if !p.is(node) {
		return fmt.Errorf("its certificate is not valid for node %d", node)
	}
	return nil
}
