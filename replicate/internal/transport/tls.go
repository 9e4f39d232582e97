package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/hostport"
	"github.com/boursemq/bourse/replicate/internal/mtls"
)

func fileError(err error) error {
	if bad, ok := errors.AsType[*mtls.FileError](err); ok {
		return engine.Invalid("Config."+bad.Field, "%v", bad.Err)
	}
	return err
}

// TLS has the fields of the node's Config that say how nodes authenticate each other.
type TLS struct {
	InsecureLoopback          bool
	Secret, PreviousSecret    string
	CAFile, CertFile, KeyFile string
	CertName                  string

	// Now is the clock against which certificates are checked. nil means time.Now.
	Now func() time.Time
}

// secure reports whether the nodes use TLS.
func (s TLS) secure() bool { return !s.InsecureLoopback }

// certHost returns the name that the certificate of the member with an address must have.
func (s TLS) certHost(address string) string { return cmp.Or(s.CertName, hostport.Host(address)) }

// credentials loads the credentials of the node that has a directory and an address.
func (s TLS) credentials(dir, address string) (*mtls.Credentials, error) {
	first, _ := datadir.ReadDragonboatFile(dir) // it has the address of the first start; Start reports an error later
	if s.CertName != "" {
		first.Address = ""
	}
	if s.Now == nil {
		s.Now = time.Now
	}
	credentials, err := mtls.New(mtls.Options{
		Secrets: slices.DeleteFunc([]string{s.Secret, s.PreviousSecret}, func(s string) bool { return s == "" }),
		CAFile:  s.CAFile, CertFile: s.CertFile, KeyFile: s.KeyFile, Now: s.Now,
		Host: s.certHost(address), FormerHost: hostport.Host(first.Address),
	})
	return credentials, fileError(err)
}

// Check returns a *bourse.InvalidError if the PEM files cannot be loaded. If the node has peers, its certificate must be usable too.
func (s TLS) Check(dir, address string, hasPeers bool) error {
	credentials, err := s.credentials(dir, address)
	if err == nil && hasPeers {
		err = fileError(credentials.Check())
	}
	return err
}

// tlsState is the TLS state of a transport.
type tlsState struct {
	once        sync.Once // sets credentials and err
	credentials *mtls.Credentials
	err         error

	reviewing sync.Mutex // held by reviewCredentials, which tests also call; taken before mu

	mu       sync.Mutex // guards below; taken before the locks of the peer table and the problem list
	own      mtls.Report
	faults   map[uint64]tlsFault // by member
	raised   []uint64            // the members that reportTLSLocked has raised a problem for
	accepted bool                // a member has accepted this node since own.Untrusted last changed
}

func (t *Transport) credentials() (*mtls.Credentials, error) {
	t.tls.once.Do(func() { t.tls.credentials, t.tls.err = t.env.TLS.credentials(t.env.Dir, t.env.Address) })
	return t.tls.credentials, t.tls.err
}

// checkCredentials loads the node's own credentials before it listens, and reports their problems.
func (t *Transport) checkCredentials() error {
	if _, err := t.credentials(); err != nil {
		return err
	}
	t.reviewCredentials()
	return nil
}

// secureDialed runs the client's side of the handshake with the member node at address. A certificate must name the host that the member
// has in Config.Members, wherever the member is now: see speaksFor.
func (t *Transport) secureDialed(ctx context.Context, raw net.Conn, node uint64, address string) (net.Conn, error) {
	credentials, err := t.credentials()
	if err != nil {
		return nil, err
	}
	for id, configured := range t.env.Cluster.Members() {
		if node == 0 && configured == address {
			node = id
		}
	}
	ctx, cancel := context.WithTimeout(ctx, netTimeout)
	defer cancel()
	conn, err := credentials.Client(ctx, raw, t.env.TLS.certHost(cmp.Or(t.env.Cluster.Members()[node], address)))
	if refusal, ok := errors.AsType[*mtls.Refusal](err); ok {
		t.noteHandshake(node, refusal, nil)
	}
	if err != nil {
		return nil, err
	}
	t.noteHandshake(node, nil, conn.Warning)
	return conn, nil
}

// acceptedConn is an incoming connection whose peer is authenticated.
type acceptedConn struct {
	conn  net.Conn
	in    frames
	nodes []uint64 // the members as which the peer may act
	any   bool     // the peer may act as any member, including those that join later
	plain bool     // it has no TLS
}

func (p *acceptedConn) is(node uint64) bool {
	return p.any && node != 0 || slices.Contains(p.nodes, node)
}

// limitTo lets the peer act as at most one member.
func (p *acceptedConn) limitTo(node uint64) {
	allowed := p.is(node)
	p.any = false
	p.nodes = nil
	if allowed {
		p.nodes = []uint64{node}
	}
}

// authenticate runs the server's side of the TLS handshake, and finds the members as which the peer may act: those whose hosts its
// certificate names. With a secret or without TLS, that is any member. The error matches io.EOF if no handshake began, so that probes and
// port scans are not logged.
func (t *Transport) authenticate(raw net.Conn) (*acceptedConn, error) {
	p := &acceptedConn{conn: raw, in: frames{checksummed: !t.env.TLS.secure()}, plain: !t.env.TLS.secure()}
	var conn *mtls.Conn
	if t.env.TLS.secure() {
		credentials, err := t.credentials()
		if err != nil {
			return nil, err
		}
		var hosts []string
		for _, address := range t.env.Cluster.Members() {
			hosts = append(hosts, t.env.TLS.certHost(address))
		}
		ctx, cancel := context.WithTimeout(t.ctx, netTimeout)
		defer cancel()
		conn, err = credentials.Server(ctx, raw, hosts)
		if err != nil {
			return nil, acceptError(err)
		}
		p.conn = conn
	}
	p.any = t.env.Joins
	for id, address := range t.env.Cluster.Members() {
		if conn == nil || conn.CheckHost(hostport.Host(address)) == nil {
			p.nodes = append(p.nodes, id)
		}
	}
	return p, nil
}

func acceptError(err error) error {
	if first, ok := errors.AsType[tls.RecordHeaderError](err); ok && binary.BigEndian.Uint16(first.RecordHeader[:]) == frameMark {
		return errors.New("it is a node without TLS; set Config.InsecureLoopback on all nodes or on none")
	}
	if errors.Is(err, mtls.ErrNoTLS) {
		return io.EOF
	}
	return err
}

// speaksFor returns nil if the credentials of an accepted connection allow it to act as the member node at address.
//
// A certificate must name the host that the member has in this node's Config.Members. It need not name address, and naming only that is
// not enough: any server with a certificate of the same CA could then claim to be a member that has moved.
func (p *acceptedConn) speaksFor(node uint64, address string) error {
	switch {
	case !p.is(node):
		return fmt.Errorf("its certificate does not name the host that the node has in Config.Members; "+
			"add that host to the certificate, or put the node's address %q into Members on all nodes", address)
	case p.plain && address != "" && !hostport.IsLoopback(hostport.Host(address)):
		return fmt.Errorf("it is at %q, and Config.InsecureLoopback allows only loopback addresses", address)
	}
	return nil
}
