package client

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
)

// A consumer that stops, and a client that closes, wait for their server so that no ack is lost and no delivery counts a failure. If they
// are idle there is nothing to lose, so they wait only for a server that answers. Their calls stay queued, in case the connection returns.
//
// A consumer is busy from a delivery until the server reports that it has no unacked ones, which also means that all acks have arrived.
// A pool gets that report after each change, and any other consumer with the next pong.
const (
	// pingAfter is how long an idle caller waits before it pings the server, to tell a slow answer from a silent server.
	pingAfter = 100 * time.Millisecond
	// pongTimeout is how long it then waits for any sign of life.
	pongTimeout = 400 * time.Millisecond
)

// idleness is what a session knows about whether waiting for its server is worthwhile.
type idleness struct {
	gaveUpAt atomic.Int64 // on the leaseClock, when a ping was last found unanswered; 0: never
}

func (d *consumer) setBusyLocked(busy bool) {
	if busy == d.busy {
		return
	}
	d.busy = busy
	if busy {
		d.c.busy.Add(1)
	} else {
		d.c.busy.Add(-1)
	}
}

func (d *consumer) setBusy(busy bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.setBusyLocked(busy)
}

// callUnlessIdle runs call on a goroutine of its own and waits for it, except that an idle consumer waits only while the server answers.
func (d *consumer) callUnlessIdle(call func() error) error {
	var err error
	returned, cancel := context.WithCancel(context.Background())
	go func() { // ends with the lease at the latest
		defer cancel()
		err = call()
	}()
	if s := d.c.current(); s == nil || s.awaitOutage(returned.Done()) || d.c.current() != s {
		d.mu.Lock()
		busy := d.busy
		d.mu.Unlock()
		if !busy {
			return nil
		}
	}
	<-returned.Done()
	return err
}

// isIdle reports whether the client would lose nothing with its session: no delivery, no ack, and no request that changes something.
func (s *session) isIdle() bool {
	c := s.c
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.requests {
		if !r.query {
			return false
		}
	}
	return c.busy.Load() == 0
}

// awaitOutage returns true as soon as the server is found not to answer. It returns false if until is closed first, or the session ends.
func (s *session) awaitOutage(until <-chan struct{}) bool {
	c := s.c
	timer := time.NewTimer(pingAfter)
	defer timer.Stop()
	for pinged := false; ; {
		c.mu.Lock()
		current, connErr, changed := c.session, c.connErr, c.changed
		c.mu.Unlock()
		if _, over := chans.Await(chans.Ended, until); over || current != s {
			return false
		}
		gaveUpAt := time.Duration(s.idleness.gaveUpAt.Load())
		if connErr != nil || gaveUpAt != 0 && s.link.Silence() > c.leaseClock.now()-gaveUpAt {
			return true
		}
		select {
		case <-until:
		case <-changed:
		case <-timer.C:
			if pinged && s.link.Silence() > pongTimeout {
				s.idleness.gaveUpAt.Store(int64(c.leaseClock.now()))
				return true
			}
			pinged = true
			s.appendPing(c.leaseClock.now())
			s.flush()
			timer.Reset(pongTimeout)
		}
	}
}
