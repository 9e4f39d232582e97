package replicate

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// Goal: a node hears only members, each for itself, and nobody else can use up its connections or its memory. Method: a transport without
// Raft on a loopback port.

// heard reports whether the transport has passed on a batch.
func heard(t *testing.T, to *transport, got <-chan pb.MessageBatch, secure *tls.Config, b pb.MessageBatch) bool {
	conn, err := tls.Dial("tcp", to.cfg.RaftAddress, secure)
	if err != nil {
		t.Log(err)
		return false
	}
	defer conn.Close()
	before := len(got)
	_ = conn.SetDeadline(time.Now().Add(patience))
	_, _ = conn.Write(append(new(frames).encode(frameMessages, &b, b.SizeUpperLimit()), farewell...))
	_, _ = io.Copy(io.Discard, conn)
	return len(got) > before
}

// clientConfig is how an earlier release dials: with its PEM files, and without ALPN.
func clientConfig(cfg Config) (*tls.Config, error) {
	cert, err := tls.LoadX509KeyPair(cfg.CertFile, cfg.KeyFile)
	text, err2 := os.ReadFile(cfg.CAFile)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(text)
	return &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{cert}, RootCAs: roots}, errors.Join(err, err2)
}

func TestCertificates(t *testing.T) {
	c, l := newCluster(t), newCallers(t)
	c.secure(t)
	to, got := listening(t, c.cfgs[0])
	member, err := clientConfig(c.cfgs[1])
	l.ok(err)
	older, other, moved := member.Clone(), numbered(1, 1), numbered(1, 1)
	older.MinVersion = tls.VersionTLS12
	older.MaxVersion = tls.VersionTLS12
	other.Requests[0].From = 2
	other.SourceAddress = to.cfg.Members[2]
	moved.SourceAddress = to.cfg.Members[2]
	l.equal("true false", heard(t, to, got, member, numbered(1, 1)), heard(t, to, got, older, numbered(1, 1)))
	l.equal("false false", heard(t, to, got, member, other), heard(t, to, got, member, moved))

	c.secure(t) // with another CA
	renewed, err := clientConfig(c.cfgs[1])
	l.ok(err)
	l.ok(os.Rename(c.cfgs[0].CertFile, to.cfg.CertFile))
	l.equal("true", heard(t, to, got, member, numbered(1, 1))) // the key does not fit yet
	l.ok(os.Rename(c.cfgs[0].KeyFile, to.cfg.KeyFile))
	l.ok(os.Rename(c.cfgs[0].CAFile, to.cfg.CAFile))
	l.equal("false true", heard(t, to, got, member, numbered(1, 1)), heard(t, to, got, renewed, numbered(1, 1)))

	for range 2 * mostStrangers {
		silent, err := net.Dial("tcp", to.cfg.RaftAddress)
		l.ok(err)
		t.Cleanup(func() { _ = silent.Close() })
	}
	l.equal("true", heard(t, to, got, renewed, numbered(1, 1)))
	to.strangers.mu.Lock()
	defer to.strangers.mu.Unlock()
	l.equal("true", len(to.strangers.all) <= mostStrangers)
}

// starved is a listener of a process that has no descriptor at first.
type starved struct {
	net.Listener
	calls int
}

func (s *starved) Accept() (net.Conn, error) {
	s.calls++
	if s.calls < 5 {
		return nil, syscall.EMFILE
	}
	return s.Listener.Accept()
}

func TestNoFreeDescriptor(t *testing.T) {
	c, l := newCluster(t), newCallers(t)
	to, got := listening(t, c.cfgs[0])
	port, err := net.Listen("tcp", c.cfgs[1].RaftAddress)
	l.ok(err)
	to.listeners = append(to.listeners, port)
	to.serving.Go(func() { to.accept(&starved{Listener: port}) })
	conn, err := net.Dial("tcp", c.cfgs[1].RaftAddress)
	l.ok(err)
	defer conn.Close()
	b := numbered(1, 1)
	l.ok(write(conn, (&frames{summed: true}).encode(frameMessages, &b, b.SizeUpperLimit())))
	until(t, "the message comes", func() bool { return len(got) == 1 })
}

func TestFrameTooLarge(t *testing.T) {
	h := new(frames).encodeBytes(frameMessages, nil, nil)
	binary.BigEndian.PutUint64(h[4:], frameMost+1)
	clear(h[12:16])
	binary.BigEndian.PutUint32(h[12:], crc32.ChecksumIEEE(h[2:]))
	_, _, err := new(frames).read(bytes.NewReader(h))
	newCallers(t).is(err, errBadFrame)
}
