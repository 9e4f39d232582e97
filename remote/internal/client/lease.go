package client

import (
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// The timeouts are fractions of the lease. The client uses only three quarters of it, so that its handlers are cancelled before the server
// requeues their jobs.
func (s *session) trustPeriod() time.Duration { return s.lease * 3 / 4 }
func (s *session) maxSilence() time.Duration  { return s.lease * 2 / 5 }
func (s *session) renew(sent time.Duration) {
	s.validFor.Store(max(s.validFor.Load(), int64(sent+s.trustPeriod())))
}

// pingInterval leaves 0.65 of the lease when a server goes just before a ping. That is enough for a deploy of half a lease, and a claim.
func (s *session) pingInterval() time.Duration { return s.lease / 10 }

// wakeChecks is how often per lease a client with consumers looks at its clock. No timer fires when a suspended machine wakes up.
const wakeChecks = 40

// expired reports whether the lease may have expired. A process that was suspended finds out here, before its timer fires.
func (s *session) expired() bool { return int64(s.c.leaseClock.now()) >= s.validFor.Load() }

// expiry has a bye, because the connection of a process that was suspended is still open. On a Unix socket the server would take its end
// for the death of the process.
func (s *session) expiry() ending {
	return ending{cause: leaseExpiry(s.lease), bye: true, releases: true}
}

func leaseExpiry(lease time.Duration) error {
	return errtext.Errorf("the lease of %v was not renewed in time", lease)
}

// silence returns the error for a connection that the client closes because the server does not answer. The reader's own error would only
// say that the connection is closed.
func (s *session) silence() error { return errtext.Errorf("%s: the server does not answer", s.target) }

// tick pings the server, closes a connection that has gone silent, and ends the session when its lease expires.
func (s *session) tick() {
	c := s.c
	now := c.leaseClock.checked()
	if s.expired() {
		c.drop(s, s.expiry())
		return
	}
	pinged := false
	defer func() {
		if pinged {
			s.syncAll()
		}
	}()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.session != s {
		return
	}
	if now >= s.nextPing {
		s.nextPing = now + s.pingInterval()
		s.appendPing(now)
		pinged = c.connErr == nil
		s.rest.Store(true)
		s.flush()
	}
	switch {
	case c.SameHost:
		s.renew(now)
	case !s.resumable || c.connErr != nil:
	case s.link.Silence() > s.maxSilence() && time.Since(s.conn.sent) > s.maxSilence():
		c.setConnErrLocked(s.silence())
		closeConn(s.conn.Conn)
	}
	wait := min(s.nextPing, time.Duration(s.validFor.Load())) - now
	if c.Suspended != nil && s.hasConsumers() {
		wait = min(wait, s.lease/wakeChecks)
	}
	s.timer.Reset(wait)
}

// appendPing queues a ping, which the caller must flush. now is from the leaseClock.
func (s *session) appendPing(now time.Duration) {
	s.link.End(wire.AppendVarint(s.link.BeginAs(link.Urgent, protocol.FramePing), int64(now)))
}

func (s *session) pong(p *protocol.Pong) {
	c := s.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.session != s || s.expired() { // a lease that has once been seen as expired stays expired
		return
	}
	s.renew(min(p.Sent, c.leaseClock.now()))
	if c.Clock.IsSystem() { // a clock for tests may jump while a pong is on its way
		c.Clock.Follow(p.Now, true)
	}
	if !p.Health.Ready && !s.health.Ready {
		chans.Notify(s.unready)
	}
	s.health = p.Health
	if p.Run.ID != 0 {
		c.broker.identity.Run = p.Run
	}
}
