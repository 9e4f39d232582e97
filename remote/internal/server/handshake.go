package server

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/credential"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/server/accept"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/auth"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

const (
	// maxHandshakes limits the connections that have not authenticated yet, and so the memory that they can use.
	maxHandshakes    = 256
	handshakeTimeout = 10 * time.Second
	// relayTimeout is how long a new client waits for a cluster to enable the feature that clients need. The client then tries again.
	relayTimeout = 2 * time.Second
	// replaceTimeout limits the wait for the end of a client's previous session. Only a cluster without a quorum takes that long.
	replaceTimeout = 1500 * time.Millisecond
)

// connection is an authenticated connection of a session.
type connection struct {
	io.ReadWriter
	raw  net.Conn      // below TLS, so closing it does not block on writing an alert
	done chan struct{} // closed when its reader has ended

	roundTrip time.Duration // an estimate: the time until the Hello had arrived
}

func (s *Server) accept(raw net.Conn, local bool) {
	slot := s.handshakes.Begin(s.ctx.Done(), func() { _ = raw.Close() })
	if slot == nil {
		_ = raw.Close()
		return
	}
	// This goroutine ends with the handshake. The reader gets a new one, because the TLS handshake has grown this one's stack.
	s.goroutines.Go(func() {
		stop := context.AfterFunc(s.ctx, func() { _ = raw.SetDeadline(time.Now()) })
		end := sync.OnceFunc(func() {
			stop()
			slot.End()
		})
		defer end()
		conn := &connection{ReadWriter: raw, raw: raw, done: make(chan struct{})}
		if err := s.handshake(conn, local, end); err != nil {
			_ = raw.Close()
			s.warnOfRefusal(raw, err)
		}
	})
}

// warnOfRefusal logs why a handshake has failed. It ignores port probes, and clients that hang up because another server was faster.
func (s *Server) warnOfRefusal(conn net.Conn, err error) {
	if !accept.HungUp(err) && s.ctx.Err() == nil {
		s.refusals.Warn("a connection was refused", "address", addressOf(conn), "err", err)
	}
}

func addressOf(conn net.Conn) string {
	if a := conn.RemoteAddr(); a != nil && a.Network() != "unix" {
		return a.String()
	}
	return ""
}

// handshake does the handshake, and hands the connection to its session. It calls end first, or a Shutdown could still cut the connection
// as one in its handshake, and the client would take the orderly stop for a crash.
func (s *Server) handshake(conn *connection, local bool, end func()) error {
	began := time.Now()
	_ = conn.raw.SetDeadline(began.Add(handshakeTimeout))
	var secured *link.Secured
	if !local {
		secured = link.Secure(tls.Server, conn.raw, s.TLS)
		var err error
		if panicked := s.guard.Call("a callback of ServerOptions.TLS", "", "", func() { err = secured.Handshake() }); panicked != nil {
			return panicked
		}
		conn.ReadWriter = secured
		if err != nil {
			return err
		}
	}
	hello, err := readHello(conn)
	conn.roundTrip = time.Since(began)
	var id identity
	if err == nil {
		id, err = s.authenticate(&hello, secured)
		hello.Name = id.name
	}
	var c *session
	if err == nil {
		c, err = s.sessionFor(&hello, conn, local)
	}
	welcome := protocol.Welcome{Refusal: err, Elsewhere: errors.Is(err, errElsewhere), Version: protocol.Version}
	welcome.Features = protocol.RefusalFeatures()
	if err == nil {
		if hello.Resume == c.secret {
			c.token.extend(id)
		} else {
			c.setToken(id)
		}
		welcome = protocol.Welcome{
			Version: protocol.Version, Features: c.features(), Session: c.secret, Received: c.link.Received(), Lease: s.Lease,
			Resumable: !local, MaxBodyBytes: int(s.maxBodyBytes.Load()), Now: s.clock.Now(), Health: s.backend.Health(),
			Token: id.state(), Identity: s.backend.Identity(), Relays: c.mayRelay(),
		}
	}
	sendWelcome(conn, welcome)
	if welcome.Elsewhere { // not worth a warning
		return conn.raw.Close()
	} else if err != nil {
		return err
	}
	end()
	_ = conn.raw.SetDeadline(time.Time{})
	if hello.Resume != c.secret {
		hello.Received = 0
	}
	s.goroutines.Go(func() { c.read(conn, hello.Received) }) // ends with the connection, which the session closes at its end
	return nil
}

// sendWelcome writes a Welcome. It ignores a write error, since the next read fails too.
func sendWelcome(to io.Writer, w protocol.Welcome) {
	_, _ = to.Write(link.Finish(codec.Append(link.AppendHeader(nil, protocol.FrameWelcome), w), 0))
}

var features = protocol.ServerFeatures()

func (c *session) features() []string {
	if c.confirmsEarly() {
		return append(slices.Clip(features), protocol.FeatureEarlyConfirms)
	}
	return features
}

func readHello(from io.Reader) (hello protocol.Hello, err error) {
	kind, body, err := link.ReadOne(from, protocol.MaxHelloBytes)
	if err != nil {
		return hello, err
	}
	r := wire.NewReader(body)
	hello, err = codec.Read[protocol.Hello](&r)
	if err != nil || kind != protocol.FrameHello || hello.Version < 1 {
		return hello, link.Violation("the connection does not begin with a hello")
	}
	return hello, hello.CheckRelease()
}

// authenticate returns the identity of a client. secured is nil on a Unix socket, which relies on file permissions.
func (s *Server) authenticate(hello *protocol.Hello, secured *link.Secured) (id identity, err error) {
	switch {
	case secured == nil:
	case len(s.Secrets) > 0:
		id, err = s.verifyToken(hello.Name, func(key []byte) bool { return auth.SameKey(key, hello.Key) })
		if err != nil {
			return id, err
		}
	case len(secured.ConnectionState().VerifiedChains) == 0:
		return id, errtext.Errorf("%w: the client has no certificate that the server accepts", protocol.ErrDenied)
	default:
		id.name, err = credential.ClientName(secured.ConnectionState().VerifiedChains[0][0])
		if err != nil {
			return id, errtext.Errorf("%w: %w", protocol.ErrDenied, err)
		}
	}
	return id, s.permit(Access{Client: id.name, Action: Connect})
}

var errElsewhere = errors.New("another node is nearer to the queue")

// sessionFor returns the session that conn now belongs to: the one that the client resumes, or else a new one.
func (s *Server) sessionFor(hello *protocol.Hello, conn *connection, local bool) (*session, error) {
	s.mu.Lock()
	resumed, replaced := s.sessions[hello.Resume], s.sessions[hello.Replaces]
	s.mu.Unlock()
	if resumed != nil && resumed.who.Name == hello.Name && resumed.resume(conn, hello.Attempt) {
		return resumed, nil
	}
	if replaced != nil && replaced.who.Name == hello.Name {
		replaced.end(ending{reason: "the client has given up its session", keeps: true, replaced: true})
		await(replaced.gone, replaceTimeout) // so that the client can declare its exclusive queues again
	}
	if s.sendsAway(local) {
		return nil, errtext.Errorf("the server is not ready: %s", s.backend.Health().WhyNotReady)
	}
	limited := s.servesOnlyOperator(hello)
	if !limited {
		if err := s.canServe(hello.NeedsReady); err != nil {
			return nil, err
		}
	}
	if err := s.checkNear(hello); err != nil {
		return nil, err
	}
	c := newSession(s, conn, local, backend.ClientStats{
		ID: strings.ToLower(rand.Text()[:12]), Name: hello.Name, Address: addressOf(conn.raw),
		Program: printable(hello.Program), Host: printable(hello.Host), PID: hello.PID, Since: s.clock.Shown(),
	})
	c.limited = limited
	c.readsStaleAt = slices.Contains(hello.Features, protocol.FeatureStaleAt)
	c.known = protocol.KnownSettings(hello.Features)
	c.newcomer = s.waivers.take(c.clientName(), &c.suspects.Probation)
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.ctx.Err() != nil:
		return nil, errors.New("the server is shutting down")
	case len(s.sessions) >= s.MaxClients:
		return nil, errtext.Errorf("%w clients, limit %d: raise ServerOptions.MaxClients", engine.ErrTooMany, s.MaxClients)
	}
	s.sessions[c.secret] = c
	s.goroutines.Go(c.run) // ends with the session
	if s.Authorize != nil {
		s.goroutines.Go(c.keepAuthorized) // ends with the session
	}
	return c, nil
}

// sendsAway reports whether a client must connect again, because its address is about to lead to the broker that has taken the bucket.
func (s *Server) sendsAway(local bool) bool { return !local && s.backend.Traits().Standby }

func (s *Server) canServe(needsReady bool) error {
	if h := s.backend.Health(); !h.Live || needsReady && !h.Ready {
		return errtext.Errorf("the server is not ready: %s", h.WhyNotReady)
	}
	if s.maxBodyBytes.Load() != 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(s.ctx, relayTimeout)
	defer cancel()
	limit, err := s.backend.CanRelay(ctx)
	if err == nil {
		s.maxBodyBytes.Store(int64(limit))
	} else if h := s.backend.Health(); !h.Ready && errors.Is(err, engine.ErrNoQuorum) {
		return errtext.Errorf("%w: %s; bourse cluster shows what to do", engine.ErrNoQuorum, h.WhyNotReady)
	}
	return err
}

// printable makes what a client says about itself short and safe to print on a terminal.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if !strconv.IsPrint(r) {
			return '?'
		}
		return r
	}, s[:min(len(s), 128)])
}
