package client

import (
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// session is the client's side of a session with one server.
type session struct {
	// The fields up to validFor do not change.
	c         *Client
	secret    string
	target    string
	origin    uint64 // of its broker, see knownBroker
	features  []string
	maxFrame  int
	lease     time.Duration
	resumable bool
	relays    bool // see protocol.Welcome.Relays
	link      *link.Link
	wake      chan struct{}    // capacity 1: the writer has work
	unready   chan struct{}    // capacity 1: the server has not been ready for a while
	moveTo    chan *connection // unbuffered; follow sends use a connection to move to
	done      chan struct{}    // closed when the session has been dropped

	validFor atomic.Int64 // the time of leaseClock until which the server will not give the session's deliveries to others
	rest     atomic.Bool  // the writer has to call link.Link.Rest
	saidBye  atomic.Bool
	idleness idleness

	// These five fields are guarded by Client.mu.
	conn     *connection
	health   backend.Health
	timer    *time.Timer
	nextPing time.Duration
	holds    bool // new requests are not sent, see hold

	mu        sync.Mutex // guards the fields below; leaf lock
	consumers map[uint64]*consumer
	gets      map[uint64]*consumer // the consumers of Get that have a lease
	ended     error                // the error with which all consumers have ended
}

func (s *session) flush() { chans.Notify(s.wake) }

// use runs a session on conn until the connection ends. If it has found a better server, it returns the connection to that server.
func (c *Client) use(conn *connection) (next *connection) {
	s := c.adopt(conn)
	if s == nil {
		closeConn(conn.Conn)
		return nil
	}
	read := make(chan error, 1)
	go func() { read <- s.link.Run(conn, conn.welcome.Received, protocol.MaxAnswerBytes, s.handle) }() // ends with conn
	for giveUp := c.ctx.Done(); ; {
		select {
		case <-s.unready:
			if next == nil {
				next = c.connectToReady(s, conn)
				if next != nil {
					c.drop(s, ending{cause: errors.New("the server is not ready, and another one is"), bye: true, keeps: true})
				}
			}
		case moveTo := <-s.moveTo:
			c.drop(s, ending{cause: errMoving, bye: true, keeps: true})
			if next == nil {
				next = moveTo
			} else {
				moveTo.leave()
			}
		case <-giveUp:
			giveUp = nil
			c.mu.Lock()
			c.setConnErrLocked(s.silence())
			c.mu.Unlock()
			closeConn(conn.Conn)
		case err := <-read:
			c.interrupted(s, conn, err)
			return next
		}
	}
}

// adopt resumes the current session or begins a new one, depending on what the server has done. It returns nil if the server has resumed a
// session that the client has just dropped.
func (c *Client) adopt(conn *connection) *session {
	w := &conn.welcome
	c.meet(&w.Identity, conn.target.Name)
	if old := c.current(); old != nil && old.secret != w.Session {
		c.drop(old, ending{cause: errors.New("the server has restarted, or another one has taken over"), keeps: true})
	} else if old != nil && old.expired() { // acks may have been refused meanwhile
		c.drop(old, old.expiry())
	}
	inProcess := false
	if c.Own != nil {
		_, inProcess = c.Own()
	}
	c.mu.Lock()
	s, outageLogged := c.session, c.outageLogged
	begins := s == nil
	var failed []*request
	if s == nil && w.Session == c.replaces {
		c.mu.Unlock()
		return nil
	} else if s == nil {
		s = c.beginLocked(conn, inProcess)
		failed = c.resendLocked()
	}
	s.conn = conn
	s.health = w.Health
	c.connErr = nil
	c.refusal = nil
	c.outageLogged = false
	s.renew(c.leaseClock.when(conn.sent))
	c.changeLocked()
	closing := c.isClosing()
	c.mu.Unlock()
	for _, r := range failed {
		r.fail(r.unsendable)
	}
	if begins {
		c.claimAll()
		c.announceSchedules(s)
	}
	if outageLogged {
		c.Log.Info("the client is connected to a server", "server", conn.target.Name)
	}
	if closing {
		s.endConsumers(engine.ErrClosed)
		s.bye()
	}
	return s
}

func (c *Client) beginLocked(conn *connection, inProcess bool) *session {
	w := &conn.welcome
	s := &session{
		c: c, secret: w.Session, target: conn.target.Name, features: w.Features, maxFrame: protocol.MaxFrameBytes(w.MaxBodyBytes),
		lease: w.Lease, resumable: w.Resumable, consumers: map[uint64]*consumer{}, gets: map[uint64]*consumer{},
		relays: w.Relays, origin: c.broker.origin,
		wake: make(chan struct{}, 1), unready: make(chan struct{}, 1), done: make(chan struct{}), moveTo: make(chan *connection),
	}
	s.link = link.New(s.flush, s.lease, time.Since(conn.sent))
	s.nextPing = c.leaseClock.when(conn.sent) + s.pingInterval()
	s.renew(c.leaseClock.when(conn.sent))
	if inProcess { // client and server are only ever suspended together
		s.validFor.Store(math.MaxInt64)
	}
	s.timer = time.AfterFunc(s.pingInterval(), s.tick)
	c.session = s
	c.sessions.Add(1)
	c.replaces = ""
	c.accepted.Store(true)
	c.maxBodyBytes.Store(int64(w.MaxBodyBytes))
	c.Clock.Adopt(w.Now)
	c.running.Go(s.write) // ends with the session
	c.busiestQueue = (busiestQueue{})
	if conn.others {
		c.running.Go(s.follow) // ends with the session, or when Close begins
	}
	return s
}

// write is the writer goroutine. When the session ends it flushes once more, since the server may still accept the last acks.
func (s *session) write() {
	for {
		select {
		case <-s.wake:
			s.link.Flush()
			if s.rest.Load() && s.rest.Swap(false) {
				s.link.Rest()
			}
		case <-s.done:
			s.link.Hurry()
			s.link.Flush()
			closeConn(s.conn.Conn)
			return
		}
	}
}

func (s *session) bye() {
	if !s.saidBye.Swap(true) {
		s.link.End(s.link.Begin(protocol.FrameBye))
		s.flush()
	}
}

// interrupted handles the end of a connection.
func (c *Client) interrupted(s *session, conn *connection, err error) {
	if errors.Is(err, errEnded) {
		return // the writer closes the connection
	}
	closeConn(conn.Conn)
	err = errtext.Errorf("%s: the connection was lost: %w", conn.target.Name, err)
	if !s.resumable || errors.Is(err, link.ErrProtocol) {
		c.drop(s, ending{cause: err, keeps: !errors.Is(err, link.ErrProtocol)})
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.setConnErrLocked(err)
}

func (c *Client) setConnErrLocked(err error) {
	if c.connErr == nil {
		c.connErr = err
		c.since = time.Now()
		c.changeLocked()
	}
}

// lostError is the error of the consumers of a lost session, and of the calls that depend on them. It matches backend.ErrSessionLost, which
// makes a Work and a Subscription attach again.
type lostError struct{ cause error }

func (e lostError) Error() string {
	return errtext.Named("disconnected: the session has ended, and its messages are requeued: " + errtext.Unnamed(e.cause.Error()))
}

func (e lostError) Is(target error) bool {
	return target == protocol.ErrDisconnected || target == backend.ErrSessionLost ||
		target == backend.ErrOtherBroker && errors.Is(e.cause, target)
}

// ending says how a session is dropped.
type ending struct {
	cause error
	bye   bool          // send the server a bye frame
	end   *protocol.End // the server's last frame, if it has ended the session

	keeps    bool // the consumers with a lease go on until that is over
	releases bool // they end, but a queue may still have them, so the next session closes them
}

// drop ends s, which may be nil or have ended already. Its requests wait for the next session, unless they depend on its consumers.
func (c *Client) drop(s *session, how ending) {
	c.mu.Lock()
	if s == nil || c.session != s {
		c.mu.Unlock()
		return
	}
	c.dropping.Add(1)
	c.session = nil
	c.replaces = s.secret
	c.setConnErrLocked(how.cause)
	s.timer.Stop()
	now := time.Now()
	for _, r := range c.requests {
		if r.sent && (how.end == nil || r.id <= how.end.Accepted) && r.unknownSince.IsZero() {
			r.unknownSince = now
		}
		r.sent = false
	}
	violation := how.end != nil && how.end.Violation
	failed := c.removeLocked(func(r *request) bool { return r.bound != nil || r.abandoned || violation })
	c.announceRoomLocked() // the calls of its consumers must not wait for the next session
	c.mu.Unlock()
	lost := lostError{how.cause}
	how.releases = how.releases || how.keeps
	had := c.carry(s, s.takeConsumers(lost), &how)
	c.dropping.Add(-1)
	c.carrier.remove() // only to wake those who wait
	if violation {
		c.Log.Error("the server has ended the session because of a malformed request", "err", how.cause)
	} else if had {
		c.Log.Warn("the session has ended, and running handlers are cancelled", "server", s.target, "err", how.cause)
	}
	fail(failed, lost)
	if how.bye { // if this frame is lost, the claims still take the consumers from that server
		s.saidBye.Store(true)
		s.link.End(wire.AppendBool(s.link.BeginAs(link.Prompt, protocol.FrameBye), true))
	}
	_ = s.conn.SetWriteDeadline(time.Now().Add(time.Second / 2))
	close(s.done)
}

// takeConsumers removes all consumers from s, and refuses new ones.
func (s *session) takeConsumers(why error) []*consumer {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.AppendSeq(slices.Collect(maps.Values(s.consumers)), maps.Values(s.gets))
	clear(s.consumers)
	clear(s.gets)
	if s.ended == nil {
		s.ended = why
	}
	return all
}

// endConsumers ends all consumers of s, and refuses new ones.
func (s *session) endConsumers(why error) {
	for _, d := range s.takeConsumers(why) {
		d.end(why)
	}
}

var errEnded = errors.New("the session has ended")
