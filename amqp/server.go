package amqp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/view"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
	"github.com/boursemq/bourse/internal/server/accept"
)

// Server serves brokers to AMQP clients. It is safe for concurrent use.
type Server struct {
	viewHandle
	listenerHandle

	// These fields do not change after NewServer.
	opts       Options
	timers     timers
	handshakes *accept.Handshakes
	logins     chan struct{} // a semaphore for calls of Options.Login
	refusals   *accept.Refusals
	guesses    *accept.Guesses
	budget     *budget
	running    context.Context // ends when Shutdown begins
	stop       context.CancelFunc

	authorizer      atomic.Pointer[authorizer] // nil before the first Reauthorize
	acceptsSubjects atomic.Bool                // see amqpdefs.Listener

	goroutines sync.WaitGroup // all connections, and the monitor; added to only under mu, before Shutdown

	mu          sync.Mutex // guards the fields below; only the lock of backend.ConsumerOwners is taken under it
	vhosts      map[string]*vhost
	listeners   map[*net.Listener]bool
	connections map[*connection]bool // true once the handshake is done
	opened      int                  // number of connections whose handshake is done
	accepted    uint64
	warned      map[string]bool
}

// NewServer returns a server for b, which becomes the virtual host "/". The error is a *bourse.InvalidError. The server does not close its
// brokers: call Shutdown first, and then close them.
func NewServer(b *bourse.Broker, opts Options) (*Server, error) {
	opts, err := opts.withDefaults()
	if err == nil && b == nil {
		err = invalid("Broker", "is nil")
	}
	if err != nil {
		return nil, err
	}
	s := &Server{
		opts: opts, timers: newTimers(), vhosts: map[string]*vhost{}, budget: newBudget(opts.MaxBodyBytes),
		handshakes: opts.newHandshakes(), logins: make(chan struct{}, maxLogins), refusals: accept.NewRefusals(opts.Logger),
		listeners: map[*net.Listener]bool{}, connections: map[*connection]bool{}, warned: map[string]bool{}, guesses: accept.NewGuesses(),
	}
	s.viewHandle = view.NewHandle(serverView{s})
	s.listenerHandle = amqpdefs.NewHandle(definer{s})
	s.running, s.stop = context.WithCancel(context.Background())
	s.vhosts["/"] = newVHost(s, "/", b)
	for name, other := range opts.VHosts {
		s.vhosts[name] = newVHost(s, name, other)
	}
	return s, nil
}

// Serve accepts connections on l, and closes l when it returns. It returns nil after Shutdown, and otherwise the error of Accept. It can be
// called for several listeners. For TLS, pass the result of tls.NewListener.
//
// To verify client certificates, set ClientCAs in the tls.Config. Without it Go accepts a certificate from any public CA, so the server
// refuses every client that presents one, and logs why.
func (s *Server) Serve(l net.Listener) error {
	defer func() { _ = l.Close() }() // Shutdown may have closed it
	if !s.addListener(&l) {
		return nil
	}
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.listeners, &l)
	}()
	for {
		socket, err := l.Accept()
		var passing interface{ Temporary() bool } // such as running out of file descriptors
		switch {
		case err == nil:
			s.admit(socket)
		case s.running.Err() != nil:
			return nil
		case errors.As(err, &passing) && passing.Temporary():
			s.opts.Logger.Warn("cannot accept an AMQP connection", "err", err)
			s.timers.pause(s.running, time.Second)
		default:
			return fmt.Errorf("bourse: serve AMQP: %w", err)
		}
	}
}

// vhostNamed returns nil if there is no such virtual host.
func (s *Server) vhostNamed(name string) *vhost {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.vhosts[name]
}

func (s *Server) allVHosts() []*vhost {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.vhosts))
}

func (s *Server) addListener(l *net.Listener) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running.Err() != nil {
		return false
	}
	s.listeners[l] = true
	return true
}

// admit starts a connection. It waits while too many others are in their handshake.
func (s *Server) admit(socket net.Conn) {
	c := newConnection(s, socket)
	c.slot = s.handshakes.Begin(s.running.Done(), c.abort) // nil only if the server is no longer running
	s.mu.Lock()
	running := s.running.Err() == nil
	if running {
		s.accepted++
		if s.accepted == 1 {
			s.goroutines.Go(s.monitor) // ends with running; Shutdown waits
		}
		c.name = fmt.Sprintf("%s (%d)", c.name, s.accepted)
		s.connections[c] = false
		s.goroutines.Go(c.serve) // ends with the socket; Shutdown waits
	}
	s.mu.Unlock()
	if !running {
		c.abort()
	}
}

// open counts c against MaxConnections, and makes it visible.
func (s *Server) open(c *connection) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.running.Err() != nil:
		return refuse(connectionForced, shutdownReason)
	case s.opened >= s.opts.MaxConnections:
		return refuse(notAllowed, "connection refused: the limit of %d connections is reached", s.opts.MaxConnections)
	}
	s.connections[c] = true
	c.opened = true
	c.owners().Add(c)
	s.opened++
	return nil
}

func (s *Server) remove(c *connection) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.connections[c] {
		s.opened--
		c.owners().Remove(c)
	}
	delete(s.connections, c)
}

// openConnections returns the connections that have logged in.
func (s *Server) openConnections() (all []*connection) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c, open := range s.connections {
		if open {
			all = append(all, c)
		}
	}
	return all
}

// Shutdown stops the server gracefully. It closes the listeners and stops all deliveries. Each connection is closed with the reply code 320
// once its deliveries are settled and its publishes confirmed. If ctx ends first, the remaining connections are closed at once, their
// unacked messages are requeued without counting a failure, and the error matches ctx.Err(). The same happens, with ErrNoQuorum, when a
// cluster node has been without a majority for some seconds.
//
// A client may hold a delivery for ever, so ctx should have a deadline. Shutdown returns when all goroutines of the server have ended.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	s.stop()
	listeners, connections := slices.Collect(maps.Keys(s.listeners)), maps.Clone(s.connections)
	s.mu.Unlock()
	for _, l := range listeners {
		_ = (*l).Close() // Serve may have closed it
	}
	var draining sync.WaitGroup
	var cutOff atomic.Bool
	for c, open := range connections {
		if open {
			draining.Go(func() { // ends with the connection at the latest
				if c.drainUnlessCutOff() {
					cutOff.Store(true)
				}
			})
		} else {
			c.abort()
		}
	}
	var late atomic.Bool
	cut := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(cut)
		for _, c := range s.openConnections() {
			late.Store(true)
			c.forceClose()
		}
	})
	draining.Wait()
	s.goroutines.Wait()
	if !stop() {
		<-cut
	}
	if late.Load() {
		return fmt.Errorf("bourse: shut down the AMQP server: connections were cut: %w", ctx.Err())
	}
	if cutOff.Load() {
		return fmt.Errorf("bourse: shut down the AMQP server: connections were cut: %w", bourse.ErrNoQuorum)
	}
	return nil
}

// warnOnce logs that a request has no effect, or less than in RabbitMQ. Clients repeat their requests with each connection, so a warning is
// logged once for each detail, and for 1,024 details at most.
func (s *Server) warnOnce(message, detail string, about resource) {
	key := message + detail
	s.mu.Lock()
	first := !s.warned[key] && len(s.warned) < 1024
	if first {
		s.warned[key] = true
	}
	s.mu.Unlock()
	if first {
		s.opts.Logger.Warn(message, "detail", detail, about.kind, about.name, "vhost", about.vhost)
	}
}

// Connection describes a client that has logged in.
type Connection struct {
	Name        string // unique within the server, for Drop
	User, VHost string
	Peer        net.Addr
	TLS         bool
	Since       time.Time

	// ClientName and Product are the client properties connection_name and product, and are not verified.
	ClientName, Product string

	Channels, Consumers int
	Unacked             int  // deliveries that the client has to settle
	Pending             int  // unconfirmed publishes
	Blocked             bool // a publish waits for memory, disk space or room in a queue
}

// Connections returns a snapshot of the connections, oldest first.
func (s *Server) Connections() (all []Connection) {
	for _, c := range s.openConnections() {
		all = append(all, c.describe())
	}
	slices.SortFunc(all, func(a, b Connection) int { return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Name, b.Name)) })
	return all
}

// Drop starts to close the connection with that Connection.Name, with the reply code 320. Its unacked messages are requeued without
// counting a failure. The error matches bourse.ErrNotFound if there is no such connection.
func (s *Server) Drop(name string) error {
	for _, c := range s.openConnections() {
		if c.name == name {
			c.close(&exception{code: connectionForced, reason: "closed by an operator"}, 0)
			return nil
		}
	}
	return fmt.Errorf("bourse: drop the AMQP connection %.255q: %w", name, notFoundError{})
}

// notFoundError matches bourse.ErrNotFound, without repeating the prefix of its text.
type notFoundError struct{}

func (notFoundError) Error() string { return "not found" }
func (notFoundError) Unwrap() error { return bourse.ErrNotFound }
