package replicate

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/credential"
	"github.com/boursemq/bourse/replicate/internal/mtls"
)

// checkTLS makes sure that no Raft port is open to others, and that the credentials can work. Without mutual TLS any program that reaches
// the port can stop the process, and read and write the log.
func (c Config) checkTLS() error {
	type setting struct{ field, value string }
	secrets := []setting{{"Secret", c.Secret}, {"PreviousSecret", c.PreviousSecret}}
	files := []setting{{"CAFile", c.CAFile}, {"CertFile", c.CertFile}, {"KeyFile", c.KeyFile}}
	if c.InsecureLoopback {
		for _, s := range slices.Concat(secrets, files) {
			if s.value != "" {
				return invalid(s.field, "must be empty if InsecureLoopback is set")
			}
		}
		for id, addr := range c.Members {
			if !loopback(hostOf(addr)) {
				return invalid("InsecureLoopback", "member %d has %q, which is not a loopback address", id, addr)
			}
		}
		return nil
	}
	for _, s := range secrets {
		if err := mtls.CheckSecret(s.value); err != nil && s.value != "" {
			return invalid(s.field, "%v", err)
		}
	}
	if err := c.checkMistakes(); err != nil {
		return err
	}
	switch noFiles := c.CAFile+c.CertFile+c.KeyFile == ""; {
	case c.Secret == "" && c.PreviousSecret != "":
		return invalid("Secret", "is empty, but PreviousSecret is set")
	case noFiles && c.Secret == "":
		return invalid("CAFile", "is empty, and so is Secret; nodes use mutual TLS, so set Secret, or CAFile, CertFile and KeyFile")
	case noFiles:
		return nil
	}
	for _, f := range files {
		if f.value == "" {
			return invalid(f.field, "is empty; set all of CAFile, CertFile and KeyFile, or none of them and Secret")
		}
		if _, err := os.Stat(f.value); err != nil {
			return invalid(f.field, "%v", err)
		}
	}
	credentials, err := c.credentials(time.Now)
	if err == nil && (len(c.Members) > 1 || c.joins()) { // a single node shows its certificate to nobody
		err = fileError(credentials.Check())
	}
	return err
}

// checkMistakes refuses a secret that is probably not the intended one, unless the node has run before. A previous secret is never
// refused, since a rotation is the way out.
func (c Config) checkMistakes() error {
	mistake := credential.ClusterMistake(c.Secret)
	if mistake != nil && !isNodeDir(c.Dir) && !exists(c.Dir, rejoinFolder) {
		return invalid("Secret", "%s", credential.Refusal(mistake))
	}
	credential.Warn(c.Logger, "Config.Secret", mistake)
	credential.Warn(c.Logger, "Config.PreviousSecret", credential.ClusterMistake(c.PreviousSecret))
	return nil
}

// certHost returns the name that the certificate of the member with an address must have.
func (c Config) certHost(address string) string { return cmp.Or(c.CertName, hostOf(address)) }

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}

func (c Config) credentials(now func() time.Time) (*mtls.Credentials, error) {
	first, _ := readLibraryFile(c.Dir) // has the address of the first start; Start reports an error later
	if c.CertName != "" {
		first.Address = ""
	}
	credentials, err := mtls.New(mtls.Options{
		Secrets: slices.DeleteFunc([]string{c.Secret, c.PreviousSecret}, func(s string) bool { return s == "" }),
		CAFile:  c.CAFile, CertFile: c.CertFile, KeyFile: c.KeyFile, Now: now,
		Host: c.certHost(c.Members[c.NodeID]), FormerHost: hostOf(first.Address),
	})
	return credentials, fileError(err)
}

func fileError(err error) error {
	if bad, ok := errors.AsType[*mtls.FileError](err); ok {
		return invalid(bad.Field, "%v", bad.Err)
	}
	return err
}

// trust is the TLS state of a transport.
type trust struct {
	clock func() time.Time // nil: time.Now; tests set it before the start

	once        sync.Once // sets the next two
	credentials *mtls.Credentials
	err         error

	reviewing sync.Mutex // held by reviewCredentials, which tests call beside the watcher; taken before mu

	mu       sync.Mutex // guards below; taken before the locks of peers and problems
	own      mtls.Report
	faults   map[uint64]tlsFault // by member
	raised   []uint64            // the members that reportTLSLocked has raised a problem for
	accepted bool                // a member has accepted this node since own.Untrusted last changed
}

func (r *trust) now() time.Time {
	if r.clock != nil {
		return r.clock()
	}
	return time.Now()
}

func (t *transport) credentials() (*mtls.Credentials, error) {
	t.trust.once.Do(func() { t.trust.credentials, t.trust.err = t.cfg.credentials(t.trust.now) })
	return t.trust.credentials, t.trust.err
}

// checkCredentials loads the node's own credentials before it listens, and reports their problems.
func (t *transport) checkCredentials() error {
	if _, err := t.credentials(); err != nil {
		return err
	}
	t.reviewCredentials()
	return nil
}

// secureDialed runs the client's side of the handshake with the member node at address. A certificate must name the host that the member
// has in Config.Members, wherever the member is now: see speaksFor.
func (t *transport) secureDialed(ctx context.Context, raw net.Conn, node uint64, address string) (net.Conn, error) {
	credentials, err := t.credentials()
	if err != nil {
		return nil, err
	}
	for id, configured := range t.members() {
		if node == 0 && configured == address {
			node = id
		}
	}
	ctx, cancel := context.WithTimeout(ctx, netPatience)
	defer cancel()
	conn, err := credentials.Client(ctx, raw, t.cfg.certHost(cmp.Or(t.members()[node], address)))
	if refusal, ok := errors.AsType[*mtls.Refusal](err); ok {
		t.noteHandshake(node, refusal, nil)
	}
	if err != nil {
		return nil, err
	}
	if conn.Confirmed {
		t.noteHandshake(node, nil, conn.Warning)
	} else {
		conn.Answered = func(refusal *mtls.Refusal) { t.noteHandshake(node, refusal, conn.Warning) }
	}
	return conn, nil
}

// peer is the other side of a connection that was accepted.
type peer struct {
	conn  net.Conn
	in    frames
	nodes []uint64 // the members that it may speak for
	any   bool     // or for all, also for those that join later
	plain bool     // it has no TLS
}

func (p *peer) is(node uint64) bool { return p.any && node != 0 || slices.Contains(p.nodes, node) }

// identify finds the members that a connection may speak for: those whose hosts its certificate names. With a secret or without TLS it
// may be any. The error matches io.EOF if no handshake began, so that probes and port scans are not logged.
func (t *transport) identify(raw net.Conn) (*peer, error) {
	p := &peer{conn: raw, in: frames{summed: !t.cfg.secure()}, plain: !t.cfg.secure()}
	var conn *mtls.Conn
	if t.cfg.secure() {
		credentials, err := t.credentials()
		if err != nil {
			return nil, err
		}
		var hosts []string
		for _, address := range t.members() {
			hosts = append(hosts, t.cfg.certHost(address))
		}
		ctx, cancel := context.WithTimeout(t.over, netPatience)
		defer cancel()
		conn, err = credentials.Server(ctx, raw, hosts)
		if err != nil {
			return nil, acceptError(err)
		}
		p.conn = conn
	}
	p.any = t.cfg.joins()
	for id, address := range t.members() {
		if conn == nil || conn.CheckHost(hostOf(address)) == nil {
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
func (p *peer) speaksFor(node uint64, address string) error {
	switch {
	case !p.is(node):
		return fmt.Errorf("its certificate does not name the host that node %d has in Config.Members; "+
			"add that host to the certificate, or put the node's address %q into Members on all nodes", node, address)
	case p.plain && address != "" && !loopback(hostOf(address)):
		return fmt.Errorf("node %d is at %q, and Config.InsecureLoopback allows only loopback addresses", node, address)
	}
	return nil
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
	c.all = append(c.all, conn)
	if len(c.all) > most {
		_ = c.all[0].Close()
		c.all = slices.Delete(c.all, 0, 1)
	}
}

func (c *crowd) leave(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = slices.DeleteFunc(c.all, func(x net.Conn) bool { return x == conn })
}
