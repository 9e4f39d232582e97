package server

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/server/accept"
	"github.com/boursemq/bourse/remote/internal/auth"
)

// Config is remote.ServerOptions, checked and with its defaults.
type Config struct {
	TLS        *tls.Config    // nil: only Unix sockets can be served
	Secrets    []*auth.Secret // none: a client's name is that of its certificate
	Authorize  func(Access) bool
	Lease      time.Duration
	MaxClients int
	AMQPRules  bool
	Backup     func(context.Context, io.Writer) error // nil: that of the backend
}

// Server is remote.Server.
type Server struct {
	// The fields before mu do not change after New.
	Config
	backend   backend.Backend
	jobHealth *jobhealth.Monitor
	clock     *clock.Keeper
	log       *slog.Logger
	guard     guard.Guard
	ctx       context.Context // ends when Shutdown begins
	cancel    context.CancelFunc
	undo      []func()
	done      chan struct{} // closed when all goroutines have ended

	goroutines   sync.WaitGroup // added to under mu before Shutdown, or by a goroutine that it counts
	handshakes   *accept.Handshakes
	refusals     *accept.Refusals
	maxBodyBytes atomic.Int64  // 0 until the backend can relay
	node         atomic.Uint64 // this node's ID in the cluster; 0 until placement needs it
	topology     topologyCache
	waivers      waivers
	exclusive    chans.NameLocks // held while an exclusive queue is declared or deleted

	mu       sync.Mutex
	sessions map[string]*session // by secret
}

// New returns a server for a broker. The broker shuts it down before it closes.
func New(of backend.Parts, cfg Config) (*Server, error) {
	s := &Server{
		Config: cfg, backend: of.Backend, clock: of.Clock, log: of.Log, guard: guard.Guard{Log: of.Log}, jobHealth: of.JobHealth,
		done: make(chan struct{}), exclusive: chans.NewNameLocks(), sessions: map[string]*session{},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.handshakes = accept.NewHandshakes(maxHandshakes, accept.SlowHandshake)
	s.refusals = accept.NewRefusals(of.Log)
	of.Backend.Identity() // the first call may wait for the disk, which no handshake should
	s.mu.Lock()
	defer s.mu.Unlock()
	remove, ok := of.BeforeClose(func() {
		ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
		defer cancel()
		_ = s.Shutdown(ctx) // sessions that remain end with the backend
	})
	if !ok {
		s.cancel()
		return nil, engine.ErrClosed
	}
	s.undo = []func(){remove, of.Backend.Servers().Add(s), of.JobHealth.AddSource(jobhealth.Source{List: s.reportedProblems})}
	return s, nil
}

// closeTimeout bounds how long a broker's Close waits for sessions whose calls hang, as in a cluster without a quorum.
const closeTimeout = 3 * time.Second

// enter adds one to s.goroutines. It returns false instead if the server is shutting down.
func (s *Server) enter() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return false
	}
	s.goroutines.Add(1)
	return true
}

// Serve is remote.Server.Serve.
func (s *Server) Serve(l net.Listener) error {
	closeListener := sync.OnceFunc(func() { _ = l.Close() })
	local := l.Addr().Network() == "unix"
	if err := s.checkProtected(l.Addr(), local); err != nil {
		closeListener()
		s.log.Error("a listener is not served", "err", err) // Serve usually runs on a goroutine whose result nobody reads
		return err
	}
	if !s.enter() {
		closeListener()
		return nil
	}
	defer s.goroutines.Done()
	defer closeListener()
	defer context.AfterFunc(s.ctx, closeListener)()
	for backoff := time.Duration(0); ; {
		conn, err := l.Accept()
		switch {
		case err == nil:
			backoff = 0
			s.accept(conn, local)
		case s.ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return errtext.Errorf("serve: %w", err)
		default: // such as a shortage of file descriptors
			if backoff == 0 {
				s.log.Warn("connections cannot be accepted for now", "err", err)
			}
			backoff = min(2*backoff+5*time.Millisecond, time.Second)
			await(s.ctx.Done(), backoff)
		}
	}
}

// checkProtected refuses a listener that would admit everybody.
func (s *Server) checkProtected(address net.Addr, local bool) error {
	switch {
	case !local && s.TLS == nil:
		return engine.Invalid("ServerOptions.Secret", "is needed to serve %s, unless TLS is set; make one with `bourse secret`", address)
	case local && strings.HasPrefix(address.String(), "@"):
		return engine.Invalid("listener", "is the abstract socket %s, which every local user can open; listen on a file", address)
	}
	return nil
}

// await waits until c has a value or is closed, and returns false if that takes longer than d.
func await(c <-chan struct{}, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-c:
		return true
	case <-timer.C:
		return false
	}
}

// Shutdown is remote.Server.Shutdown.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	if s.ctx.Err() == nil {
		s.cancel()
		go func() { // ends with the sessions
			s.goroutines.Wait()
			for _, undo := range s.undo {
				undo()
			}
			close(s.done)
		}()
	}
	s.mu.Unlock()
	for _, c := range s.list() {
		c.end(ending{reason: "the server is shutting down", orderly: true, keeps: true})
	}
	select {
	case <-s.done:
		return nil
	case <-ctx.Done():
	}
	for _, c := range s.list() {
		c.closeConn()
	}
	return errtext.Errorf("shut down the server: %w", ctx.Err())
}

func (s *Server) list() []*session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.sessions))
}

// Clients implements backend.Server.
func (s *Server) Clients() (all []backend.ClientStats) {
	for _, c := range s.list() {
		if stats, live := c.stats(); live {
			all = append(all, stats)
		}
	}
	return all
}

// Disconnect implements backend.Server.
func (s *Server) Disconnect(id string) bool {
	return slices.ContainsFunc(s.list(), func(c *session) bool {
		return c.who.ID == id && c.end(ending{reason: "an operator has disconnected this client", orderly: true})
	})
}
