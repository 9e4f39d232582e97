package client

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// A client that publishes mostly to one queue moves its session to the leader of that queue, which saves each message a hop. The program
// must not notice a move, so it happens only while the session has nothing that would end with it, and nothing that would have to be
// resent:
//
//  1. The client opens a session at the leader. It knows no node's address, so it asks each of its servers (Hello.NeedsLeader).
//  2. It sends Locate as its last request in the old session, and holds back all later ones.
//  3. When the answer is not Pinned and all earlier requests are answered, it drops the old session. The new one sends what was held back.
//
// If step 3 does not happen within holdTimeout, the old session sends what was held back, and stays in use.
const (
	followInterval    = 10 * time.Second // the shortest period over which publishes are counted
	maxFollowInterval = 10 * time.Minute // the limit of the backoff after failed moves
	followPublishes   = 100              // fewer publishes in an interval are not worth a move
	holdTimeout       = 250 * time.Millisecond
)

// busiestQueue finds the queue that gets the most publishes, with the Boyer-Moore majority vote. Client.mu guards it.
type busiestQueue struct {
	queue       string // "" stands for all exchanges
	lead, total int    // queue has received at least lead of the total publishes
}

func (t *busiestQueue) add(m *model.Message) {
	queue := protocol.DestinationOf(m).Queue
	t.total++
	if t.lead == 0 {
		t.queue = queue
	}
	if queue == t.queue {
		t.lead++
	} else {
		t.lead--
	}
}

// takeBusiest returns the queue that has received nearly all publishes, or "", and starts a new count. A share of 7/8 is always enough, and
// less than 3/4 never is.
func (c *Client) takeBusiest() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.busiestQueue
	c.busiestQueue = (busiestQueue{})
	if t.total < followPublishes || t.lead < t.total-t.total/4 || c.Near != "" && c.Near != t.queue {
		return ""
	}
	return strings.Clone(t.queue) // the name in a relayed publish points into its frame
}

// follow moves the session when the same other node has led the busiest queue at the end of two intervals in a row.
func (s *session) follow() {
	c := s.c
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	go func() { // ends with ctx
		defer cancel()
		select {
		case <-s.done:
		case <-c.closing:
		case <-ctx.Done():
		}
	}()
	for interval, leader := followInterval, uint64(0); ; {
		select {
		case <-time.After(interval + jittered(interval/2)):
		case <-ctx.Done():
			return
		}
		var at protocol.Located
		queue := c.takeBusiest()
		if queue != "" {
			at, _ = sessionCall(ctx, s, protocol.Locate, protocol.Queue{Queue: queue})
		}
		switch {
		case at.Leader == 0 || at.Leader == at.Node || at.Pinned:
			interval = followInterval
			leader = 0
		case at.Leader != leader:
			leader = at.Leader
		case s.moveToLeader(ctx, queue):
			return
		default:
			interval = min(2*interval, maxFollowInterval)
		}
	}
}

func (s *session) moveToLeader(ctx context.Context, queue string) bool {
	hello := s.c.hello(true, false)
	hello.Near = queue
	hello.NeedsLeader = true
	conn := s.c.connectElsewhere(ctx, s, hello)
	if conn == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, min(holdTimeout, conn.welcome.Lease/4)) // nothing renews the new lease yet
	defer cancel()
	if s.hold(ctx) {
		select {
		case s.moveTo <- conn:
			<-s.done
			s.c.Log.Debug("the client has moved to the leader of its queue", "queue", queue, "server", conn.target.Name)
			return true
		case <-ctx.Done():
		}
	}
	s.release()
	conn.leave()
	return false
}

// hold stops sending new requests, and waits for the answers to earlier ones. It reports whether the session can then end without side
// effects.
func (s *session) hold(ctx context.Context) bool {
	c := s.c
	r := newCall(protocol.Locate, protocol.Queue{})
	r.bound = s
	r.query = true
	r.last = true
	if at, err := exchange[protocol.Located](ctx, c, r, nil); err != nil || at.Pinned {
		return false
	}
	for {
		c.mu.Lock()
		busy, room := c.awaitsAnswerLocked(), c.roomLocked()
		c.mu.Unlock()
		if !busy {
			return true
		}
		select {
		case <-room:
		case <-ctx.Done():
			return false
		}
	}
}

// awaitsAnswerLocked reports whether a sent request is unanswered. It ignores watches, which last as long as their jobs, and which the next
// session simply continues.
func (c *Client) awaitsAnswerLocked() bool {
	for _, r := range c.requests {
		if r.sent && r.class != watching {
			return true
		}
	}
	return false
}

// release undoes hold, unless the session is over.
func (s *session) release() {
	c := s.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.session != s || !s.holds {
		return
	}
	s.holds = false
	for _, id := range slices.Sorted(maps.Keys(c.requests)) {
		if r := c.requests[id]; !r.sent {
			s.sendLocked(r)
		}
	}
}

var errMoving = errors.New("the client is moving to the leader of its queue")

// leave ends a session that was never used, so that its server does not keep it until the lease expires.
func (conn *connection) leave() {
	_ = conn.SetWriteDeadline(time.Now().Add(holdTimeout))
	_, _ = conn.Write(link.Finish(link.AppendHeader(nil, protocol.FrameBye), 0)) // if this fails, the lease ends the session
	closeConn(conn.Conn)
}
