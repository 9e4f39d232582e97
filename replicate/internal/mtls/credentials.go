package mtls

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"
	"weak"

	"github.com/boursemq/bourse/internal/credential"
	"github.com/boursemq/bourse/replicate/internal/shortage"
)

// Options are the credentials of a node.
type Options struct {
	Secrets                   []string         // in the order of preference; each has passed CheckSecret
	CAFile, CertFile, KeyFile string           // all or none
	Host                      string           // the host that CertFile must be valid for
	FormerHost                string           // optional; accepted in place of Host, since the others may still know the node by it
	Now                       func() time.Time // default time.Now
}

// FileError says which of the PEM files cannot work.
type FileError struct {
	Field string // of Options
	Err   error
}

func (e *FileError) Error() string { return e.Field + ": " + e.Err.Error() }

// Credentials makes and tracks the TLS connections of a node. Its methods may be called concurrently.
type Credentials struct {
	opts    Options // fixed, as is secrets
	secrets []secret

	reading sync.Mutex // guards below, and is held while the files are read; leaf
	caText  []byte     // what files.roots was parsed from
	pemText [2][]byte  // the certificate and the key that newest was parsed from
	newest  *keyPair
	files   files

	mu   sync.Mutex           // guards below; leaf
	open []weak.Pointer[Conn] // those with PEM certificates; weak, since owners close only the underlying net.Conn
}

// files is the state of the PEM files at one moment.
type files struct {
	roots   *x509.CertPool
	own     *keyPair
	ignored error // why a file is not in use
}

type keyPair struct {
	tls.Certificate
	chain []*x509.Certificate
}

// New derives the secrets and reads the files. An error about a file is a *FileError.
func New(opts Options) (*Credentials, error) {
	if opts.Now == nil {
		opts.Now = time.Now
	}
	c := &Credentials{opts: opts}
	for _, text := range opts.Secrets {
		s, err := newSecret(text)
		if err != nil {
			return nil, err
		}
		c.secrets = append(c.secrets, s)
	}
	if err := c.current().ignored; err != nil {
		return nil, err
	}
	return c, nil
}

// current reads the files again, so that they can be renewed at any time. If a file is unusable, as in the middle of a renewal, its last
// good content stays in use. A certificate that cannot work does not replace one that does.
func (c *Credentials) current() files {
	if c.opts.CertFile == "" {
		return files{}
	}
	c.reading.Lock()
	defer c.reading.Unlock()
	pairErr := c.readPairLocked()
	rootsErr := c.readRootsLocked() // new roots count even if the pair is unusable
	err := cmp.Or(pairErr, rootsErr)
	if shortage.OfDescriptors(err) && c.files.own != nil { // that says nothing about the files
		return c.files
	}
	c.files.ignored = err
	if c.files.own != nil && c.newest != c.files.own {
		if err := c.check(c.newest, 0); err != nil && c.check(c.files.own, 0) == nil {
			c.files.ignored = err
			return c.files
		}
	}
	c.files.own = c.newest
	return c.files
}

func (c *Credentials) readPairLocked() error {
	cert, err := os.ReadFile(c.opts.CertFile)
	if err != nil {
		return &FileError{"CertFile", err}
	}
	key, err := os.ReadFile(c.opts.KeyFile)
	if err != nil {
		return &FileError{"KeyFile", err}
	}
	if c.newest != nil && bytes.Equal(cert, c.pemText[0]) && bytes.Equal(key, c.pemText[1]) {
		return nil
	}
	if err := credential.CheckWholePEM(cert); err != nil && c.newest != nil { // it would lose its intermediate certificates
		return &FileError{"CertFile", err}
	}
	pair := new(keyPair)
	pair.Certificate, err = tls.X509KeyPair(credential.PEM(cert), credential.PEM(key))
	if err != nil {
		return &FileError{"CertFile", fmt.Errorf("with KeyFile: %w; CertFile must begin with the certificate of the node, "+
			"and KeyFile must have its unencrypted key, both in PEM", err)}
	}
	for _, der := range pair.Certificate.Certificate {
		parsed, err := x509.ParseCertificate(der)
		if err != nil {
			return &FileError{"CertFile", err}
		}
		pair.chain = append(pair.chain, parsed)
	}
	c.newest = pair
	c.pemText = [2][]byte{cert, key}
	return nil
}

func (c *Credentials) readRootsLocked() error {
	text, err := os.ReadFile(c.opts.CAFile)
	if err != nil {
		return &FileError{"CAFile", err}
	}
	if c.files.roots != nil && bytes.Equal(text, c.caText) {
		return nil
	}
	if err := credential.CheckWholePEM(text); err != nil && c.files.roots != nil { // the connections of a missing CA would be closed
		return &FileError{"CAFile", err}
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(credential.PEM(text)) {
		return &FileError{"CAFile", errors.New("has no certificate in PEM")}
	}
	c.files.roots = roots
	c.caText = text
	return nil
}

func (c *Credentials) check(pair *keyPair, skew time.Duration) error {
	leaf, host := pair.chain[0], c.opts.Host
	if c.opts.FormerHost != "" && validFor(leaf, c.opts.FormerHost) {
		host = c.opts.FormerHost
	}
	if err := cmp.Or(checkHost(leaf, host), checkDates(leaf, c.opts.Now(), skew), checkUsages(leaf)); err != nil {
		return &FileError{"CertFile", err}
	}
	return nil
}

// clockSkew is how far the clock of a node may be behind that of the CA which has just issued its certificate.
const clockSkew = 5 * time.Minute

// Check returns a *FileError if no other node can accept this node's certificate because of its host, its dates or its key usages.
func (c *Credentials) Check() error {
	if own := c.current().own; own != nil {
		return c.check(own, clockSkew)
	}
	return nil
}

// Report is the state of a node's own PEM files. Each error names its remedy.
type Report struct {
	Unusable  error // no other node accepts the certificate
	Ignored   error // a file has changed and cannot be used, so its earlier content is in use
	Untrusted error // the certificate has no chain to the node's own CAFile; the CAFile of the others may still have its CA
	Expiring  error // the certificate or one of its CAs expires soon
}

// Report reads the files and checks them.
func (c *Credentials) Report() Report {
	f, now := c.current(), c.opts.Now()
	if f.own == nil {
		return Report{}
	}
	r := Report{Unusable: c.check(f.own, 0), Ignored: f.ignored}
	first, err := verifyChain(f.own.chain, f.roots, x509.ExtKeyUsageServerAuth, now)
	if err == nil {
		_, err = verifyChain(f.own.chain, f.roots, x509.ExtKeyUsageClientAuth, now)
	}
	r.Untrusted = err
	if err != nil {
		first = f.own.chain[0]
	}
	if expiresSoon(first, now) {
		r.Expiring = fmt.Errorf("the certificate %.100q expires at %s; renew it", first.Subject, stamp(first.NotAfter))
	}
	return r
}

// Reverify closes the open connections whose peer would be refused now, because CAFile has changed or a certificate has expired. It
// returns why it closed each. One goroutine at a time may call it.
func (c *Credentials) Reverify() (closed []error) {
	roots, now := c.current().roots, c.opts.Now()
	for _, conn := range c.tracked() {
		if conn.ended || conn.roots == roots && !now.After(conn.expires) {
			continue
		}
		if err := conn.verifyChain(roots, now); err != nil {
			conn.ended = true
			if conn.NetConn().Close() == nil {
				closed = append(closed, fmt.Errorf("%v: %w", conn.RemoteAddr(), err))
			}
		}
	}
	return closed
}

func (c *Credentials) track(conn *Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open = append(c.open, weak.Make(conn))
}

// tracked returns the connections that may be open, and forgets the others.
func (c *Credentials) tracked() (all []*Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	kept := c.open[:0]
	for _, p := range c.open {
		if conn := p.Value(); conn != nil {
			all = append(all, conn)
			kept = append(kept, p)
		}
	}
	c.open = kept
	return all
}
