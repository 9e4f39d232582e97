package transport

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: a node hears only members, each for itself, and nobody else can use up its connections or its memory. Method: a transport without
// Raft on a loopback port.

// heard reports whether the transport has passed on a batch that came after the hello of a member.
func heard(t *testing.T, to *Transport, got <-chan pb.MessageBatch, secure *tls.Config, member uint64, b pb.MessageBatch) bool {
	conn, err := tls.Dial("tcp", to.env.Address, secure)
	if err != nil {
		t.Log(err)
		return false
	}
	defer conn.Close()
	before := len(got)
	_ = conn.SetDeadline(time.Now().Add(testkit.Timeout))
	_, _ = conn.Write(append(afterHello(to, member, new(frames), b), closeFrame...))
	_, _ = io.Copy(io.Discard, conn)
	return len(got) > before
}

// clientConfig is how a node with PEM files dials.
func clientConfig(cfg nodeConfig) (*tls.Config, error) {
	cert, err := tls.LoadX509KeyPair(cfg.CertFile, cfg.KeyFile)
	text, err2 := os.ReadFile(cfg.CAFile)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(text)
	secure := &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{cert}, RootCAs: roots, NextProtos: []string{"bourse"}}
	return secure, errors.Join(err, err2)
}

func TestCertificates(t *testing.T) {
	c, l := newTrioConfig(t), testkit.Check(t)
	c.secure(t)
	to, got := listening(t, c.cfgs[0])
	member, err := clientConfig(c.cfgs[1])
	l.OK(err)
	older, other := member.Clone(), numbered(1, 1)
	older.MinVersion = tls.VersionTLS12
	older.MaxVersion = tls.VersionTLS12
	other.Requests[0].From = 2
	l.Equal("true false", heard(t, to, got, member, 1, numbered(1, 1)), heard(t, to, got, older, 1, numbered(1, 1)))
	l.Equal("false false", heard(t, to, got, member, 1, other), heard(t, to, got, member, 2, other))

	c.secure(t) // with another CA
	renewed, err := clientConfig(c.cfgs[1])
	l.OK(err)
	l.OK(os.Rename(c.cfgs[0].CertFile, to.env.TLS.CertFile))
	l.Equal("true", heard(t, to, got, member, 1, numbered(1, 1))) // the key does not fit yet
	l.OK(os.Rename(c.cfgs[0].KeyFile, to.env.TLS.KeyFile))
	l.OK(os.Rename(c.cfgs[0].CAFile, to.env.TLS.CAFile))
	l.Equal("false true", heard(t, to, got, member, 1, numbered(1, 1)), heard(t, to, got, renewed, 1, numbered(1, 1)))

	for range 2 * maxHandshaking {
		silent, err := net.Dial("tcp", to.env.Address)
		l.OK(err)
		t.Cleanup(func() { _ = silent.Close() })
	}
	l.Equal("true", heard(t, to, got, renewed, 1, numbered(1, 1)))
	to.handshaking.mu.Lock()
	defer to.handshaking.mu.Unlock()
	l.Equal("true", len(to.handshaking.all) <= maxHandshaking)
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
	c, l := newTrioConfig(t), testkit.Check(t)
	to, got := listening(t, c.cfgs[0])
	port, err := net.Listen("tcp", c.cfgs[1].RaftAddress)
	l.OK(err)
	to.sockets.listeners = append(to.sockets.listeners, port)
	to.serving.Go(func() { to.accept(&starved{Listener: port}) })
	conn, err := net.Dial("tcp", c.cfgs[1].RaftAddress)
	l.OK(err)
	defer conn.Close()
	l.OK(write(conn, afterHello(to, 1, &frames{checksummed: true}, numbered(1, 1))))
	testkit.Until(t, "the message comes", func() bool { return len(got) == 1 })
}

func TestFrameTooLarge(t *testing.T) {
	h := new(frames).encodeBytes(frameMessages, nil, nil)
	binary.BigEndian.PutUint64(h[4:], maxFrameBytes+1)
	clear(h[12:16])
	binary.BigEndian.PutUint32(h[12:], crc32.ChecksumIEEE(h[2:]))
	_, _, err := new(frames).read(bytes.NewReader(h))
	testkit.Check(t).Is(err, ErrBadFrame)
}

func TestCertificateExpires(t *testing.T) {
	c := newTrioConfig(t)
	c.secure(t)
	var days atomic.Int64
	c.cfgs[0].Now = func() time.Time { return time.Now().AddDate(0, 0, int(days.Load())) }
	n, _ := rawTransport(t, c.cfgs[0])
	for _, step := range []struct {
		days int64
		want string
	}{{300, ""}, {350, "expires at"}, {370, "expired at"}, {0, ""}} {
		days.Store(step.days)
		n.reviewCredentials()
		found := n.env.Problems.All()
		if step.want == "" && len(found) > 0 ||
			step.want != "" && !(complainsOf(n, problems.Certificate, step.want) && found[0].Node == 1) {
			t.Errorf("after %d days the problems are %v, want %q", step.days, found, step.want)
		}
	}
}

// A member's certificate may move it anywhere, and no other certificate of the CA may.
func TestSpeaksFor(t *testing.T) {
	c, l := newTrioConfig(t), testkit.Check(t)
	accepted := func() *acceptedConn {
		receiver := c.cfgs[1]
		receiver.Members = map[uint64]string{1: "127.0.0.1:1", 2: "127.0.0.1:2", 3: "node3.test:1"}
		from, _ := rawTransport(t, c.cfgs[0])
		to, _ := rawTransport(t, receiver)
		port, err := net.Listen("tcp", "127.0.0.1:0")
		l.OK(err)
		defer port.Close()
		raw, err := net.Dial("tcp", port.Addr().String())
		l.OK(err)
		defer raw.Close()
		dialed := make(chan error, 1)
		go func() { // ends with the handshake; waited for below
			var err error
			if from.env.TLS.secure() {
				_, err = from.secureDialed(t.Context(), raw, 2, "moved.test:1")
			}
			dialed <- err
		}()
		conn, err := port.Accept()
		l.OK(err)
		defer conn.Close()
		p, err := to.authenticate(conn)
		l.OK(errors.Join(err, <-dialed))
		return p
	}
	allowed := func(p *acceptedConn) []bool {
		return []bool{p.speaksFor(1, "127.0.0.9:9") == nil, p.speaksFor(1, "[2001:db8::1]:9") == nil, p.speaksFor(3, "127.0.0.1:3") == nil}
	}
	l.Equal("[true false true]", allowed(accepted()))
	c.secure(t)
	l.Equal("[true true false]", allowed(accepted()))
	c.shareSecret()
	l.Equal("[true true true]", allowed(accepted()))
}

func TestUnusableFileIsLoggedOnce(t *testing.T) {
	c, l := newTrioConfig(t), testkit.Check(t)
	c.secure(t)
	var log strings.Builder
	c.cfgs[0].Logger = slog.New(slog.NewTextHandler(&log, nil))
	to, _ := rawTransport(t, c.cfgs[0])
	to.reviewCredentials()
	l.OK(os.WriteFile(to.env.TLS.KeyFile, nil, 0o600))
	to.reviewCredentials()
	to.reviewCredentials()
	l.Equal("1", strings.Count(log.String(), "a PEM file was not reloaded"))
}
