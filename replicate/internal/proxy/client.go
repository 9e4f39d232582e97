package proxy

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/randid"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// Client lets a node use a group of which it has no replica, through a host that has one. Each log has a client, which is active only
// while the log has no state of its own. Only the goroutine of the log calls Step and EndSession; anyone may call the other methods.
type Client struct {
	env     *Env
	pool    *Pool
	groupID uint64
	log     ClientLog

	active   atomic.Bool   // changes only with both the replica's lock and deliverMu held
	takeover atomic.Bool   // the node's own replica has caught up, and is to take over
	seen     atomic.Uint64 // the most commands that a host, or the node's former replica, is known to have applied
	session  atomic.Pointer[clientSession]

	// deliverMu is held while a host's updates are passed to the machine. It stands in for the replica's lock, which the node's own replica
	// holds for as long as it restores a snapshot. It is taken after the replica's lock, and before the log's.
	deliverMu sync.Mutex

	// owned by the goroutine of the log
	incarnation   uint64               // see SetIncarnation
	avoided       map[uint64]time.Time // until when a host is tried only if no other is left
	failed        int                  // sessions in a row in which the host has sent nothing
	nextSessionAt time.Time            // the end of the backoff after such a session
}

// ClientLog is what a client needs from the log of its group.
type ClientLog interface {
	// Poke makes the log take a step.
	Poke()

	// Sharer returns the machine of the log.
	Sharer() logapi.Sharer

	// StreamPosition returns the number of the log's stream, and the last of its batches that has an outcome.
	StreamPosition() (stream, answered uint64)

	// Answer completes the batches in flight up to seq. encoded has the answers to batch seq.
	Answer(seq uint64, encoded []byte)

	// HeardHost is called after each update from the host. stream is this node's current stream as the host knows it. gap is 0, or 1 + the
	// attempt of a batch that was refused because an earlier one is missing. newLeader is true in the first update of a session, and when
	// the leader or the term has changed.
	HeardHost(stream, gap uint64, newLeader bool)

	// TermContext returns a context that ends when requests should be sent again, and EndTerm ends it.
	TermContext() context.Context
	EndTerm()

	// Done returns a channel that is closed when the log has ended.
	Done() <-chan struct{}

	CatchUp(ctx context.Context) error
}

// NewClient returns the client for the log of a group. It is not active yet.
func (p *Pool) NewClient(groupID uint64, log ClientLog) *Client {
	return &Client{env: &p.env, pool: p, groupID: groupID, log: log}
}

// Active reports whether the log has no state of its own, and so depends on a host.
func (c *Client) Active() bool { return c.active.Load() }

// Activate empties the machine, and makes the log depend on a host. applied is how many commands the node's own replica has applied.
// The caller holds the replica's lock.
func (c *Client) Activate(applied uint64) {
	c.deliverMu.Lock()
	defer c.deliverMu.Unlock()
	if !c.active.Load() {
		c.noteApplied(applied)
	}
	c.log.Sharer().Visit()
	c.takeover.Store(false)
	c.active.Store(true)
}

// RequestTakeover notes that the node's own replica has caught up, and is to take over.
func (c *Client) RequestTakeover() { c.takeover.Store(true) }

// TakeoverRequested reports whether RequestTakeover was called, and the replica has not taken over yet.
func (c *Client) TakeoverRequested() bool { return c.takeover.Load() }

// HasSeenCommands reports whether the group is known to have applied any command.
func (c *Client) HasSeenCommands() bool { return c.seen.Load() > 0 }

// SeenCommands returns the most commands that a host, or the node's former replica, is known to have applied.
func (c *Client) SeenCommands() uint64 { return c.seen.Load() }

// Incarnation returns the argument of the last SetIncarnation. Only the goroutine of the log calls it.
func (c *Client) Incarnation() uint64 { return c.incarnation }

// SetIncarnation ends the session, because the group is being revived. From now on the client uses only the hosts that know of the same
// layout.Group.Incarnation. Only the goroutine of the log calls it.
func (c *Client) SetIncarnation(incarnation uint64) {
	c.EndSession()
	c.incarnation = incarnation
}

// Deactivate lets the node's own replica take over. It calls takeOver while updates from hosts are blocked. It returns false, and does
// nothing, if the replica has applied fewer commands than the client has seen. The caller holds the replica's lock.
func (c *Client) Deactivate(applied uint64, takeOver func()) bool {
	c.deliverMu.Lock()
	defer c.deliverMu.Unlock()
	if applied < c.seen.Load() {
		return false
	}
	c.active.Store(false)
	c.takeover.Store(false)
	c.log.Sharer().Host()
	takeOver()
	return true
}

// Leader returns the leader of the group and its term, as the host has last reported them. The leader is 0 if none is known.
func (c *Client) Leader() (node, term uint64) {
	state := c.session.Load().state()
	return state.leader, state.term
}

// LastStream returns the stream of this node that the host knows, or 0.
func (c *Client) LastStream() uint64 { return c.session.Load().state().stream }

// clientSession is the proxy's side of a session: its use of one host for one group.
type clientSession struct {
	conn           *clientConn // fixed, as are all fields above mu
	number         uint64
	machineSession uint32
	stream         uint64
	began          time.Time
	ctx            context.Context
	cancel         context.CancelFunc

	mu   sync.Mutex // guards last; leaf
	last hostState
}

// hostState is the content of a host's last update.
type hostState struct {
	heard        time.Time // when the update arrived; zero before the first
	leader, term uint64
	leaderless   time.Time // since when the host has known no leader; zero if it knows one
	stream       uint64    // the last stream of this node that the host knows
}

func (s *clientSession) state() hostState {
	if s == nil {
		return hostState{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last
}

// noteApplied raises seen to a number of commands that some replica has applied.
func (c *Client) noteApplied(commands uint64) {
	for seen := c.seen.Load(); commands > seen && !c.seen.CompareAndSwap(seen, commands); {
		seen = c.seen.Load()
	}
}

// Outdated reports whether the client has no host, or one that does not know the leader that the other members report.
func (c *Client) Outdated() bool {
	s := c.session.Load()
	return s == nil || s.state().term < c.env.Cluster.LedGroup(c.groupID).Term
}

// Step chooses a host, or changes to a better one. stream is the number of the log's stream. waiting is since when the oldest batch of
// the log has waited for its outcome, and zero if there is none. Step returns the leader and the term that the host knows, and after what
// time it must be called again; 0 means only when the log is poked.
func (c *Client) Step(stream uint64, waiting, now time.Time) (leader, term uint64, again time.Duration) {
	s, session := c.session.Load(), c.log.Sharer().Session()
	state := s.state()
	if s != nil {
		if fault := c.penalty(s, state, waiting, now); fault != 0 {
			c.avoid(s.conn.node, now.Add(fault))
			if state.heard.IsZero() {
				c.nextSessionAt = now.Add(c.env.Timing.RTT / 8 << min(c.failed, 6))
				c.failed++
			}
			c.EndSession()
			s = nil
			state = hostState{}
		} else if !state.heard.IsZero() {
			c.failed = 0
		}
	}
	if host := c.chooseHost(s, state, now); host != 0 && !now.Before(c.nextSessionAt) &&
		(s == nil || host != s.conn.node || session != s.machineSession || stream != s.stream) {
		s = c.openSession(host, session, now)
		state = hostState{}
	}
	switch {
	case s == nil && now.Before(c.nextSessionAt):
		again = c.nextSessionAt.Sub(now)
	case s != nil && state.leader == 0:
		again = c.env.Timing.Election() / 2
	}
	return state.leader, state.term, again
}

// penalty returns for how long the host of a session should be avoided. It returns 0 for a host that works.
func (c *Client) penalty(s *clientSession, state hostState, waiting, now time.Time) time.Duration {
	switch {
	case s.ctx.Err() != nil, !c.env.Peers.View(s.conn.node).Serves():
		return 2 * c.env.Timing.RTT
	case state.heard.IsZero() && now.Sub(s.began) > c.env.Timing.Election()<<min(c.failed, 4), // the host lags, or is silent
		!state.leaderless.IsZero() && now.Sub(state.leaderless) > c.env.Timing.Request(), // the host may be cut off from the other hosts
		!state.heard.IsZero() && !waiting.IsZero() && min(now.Sub(waiting), now.Sub(state.heard)) > c.env.Timing.Request():
		return c.env.Timing.Request()
	}
	return 0
}

func (c *Client) avoid(node uint64, until time.Time) {
	if c.avoided == nil {
		c.avoided = map[uint64]time.Time{}
	}
	c.avoided[node] = until
}

// chooseHost returns the node to use as the host, or 0 if none is up. It prefers the leader, which saves a hop, then the current host, and
// then the host whose penalty ends first.
func (c *Client) chooseHost(s *clientSession, state hostState, now time.Time) uint64 {
	leader := state.leader
	if led := c.env.Cluster.LedGroup(c.groupID); led.Term > state.term {
		leader = led.Leader
	}
	if s != nil && (s.conn.node == leader || state.heard.IsZero()) {
		return s.conn.node
	}
	var hosts []uint64
	if placed := c.env.Cluster.GroupLayout(c.groupID); placed != nil {
		for _, slot := range placed.Occupied() {
			if slot.Node != c.env.NodeID && c.env.Peers.View(slot.Node).Serves() {
				hosts = append(hosts, slot.Node)
			}
		}
	}
	switch {
	case slices.Contains(hosts, leader) && now.After(c.avoided[leader]):
		return leader
	case s != nil:
		return s.conn.node
	case len(hosts) == 0:
		return 0
	}
	return slices.MinFunc(hosts, func(a, b uint64) int { return c.avoided[a].Compare(c.avoided[b]) })
}

// openSession begins a session with a host. It returns nil if that node is no longer a member, or if this node is closing.
func (c *Client) openSession(host uint64, session uint32, now time.Time) *clientSession {
	c.EndSession()
	conn := c.pool.connTo(host)
	if conn == nil {
		return nil
	}
	s := &clientSession{conn: conn, number: randid.New(), machineSession: session, began: now}
	s.ctx, s.cancel = context.WithCancel(conn.ctx)
	stream, answered := c.log.StreamPosition()
	s.stream = stream
	c.session.Store(s)
	c.log.EndTerm() // after the store, so that a request which has missed the session is sent again
	conn.send(verbOpen, c.groupID, s.number,
		wire.AppendUvarints(nil, uint64(session), s.stream, answered, c.seen.Load(), c.incarnation), nil)
	return s
}

// EndSession ends the current session, if there is one. Once it returns, no update of that session reaches the machine or the log.
func (c *Client) EndSession() {
	if c.session.Load() == nil {
		return
	}
	c.deliverMu.Lock()
	s := c.session.Swap(nil)
	c.deliverMu.Unlock()
	s.cancel()
	s.conn.send(verbClose, c.groupID, s.number, nil, nil)
}

// receive handles a verbUpdate or a verbEnded. serverSession.appendUpdate describes the format of an update.
func (c *Client) receive(m message) error {
	c.deliverMu.Lock()
	defer c.deliverMu.Unlock()
	s := c.session.Load()
	if s == nil || s.number != m.number {
		return nil
	}
	defer c.log.Poke()
	if m.verb == verbEnded {
		s.cancel()
		return nil
	}
	in := wire.NewReader(m.payload)
	commands, gap, first := in.Uvarint(), in.Uvarint(), in.Uvarint()
	state := hostState{heard: time.Now(), leader: in.Uvarint(), term: in.Uvarint(), stream: in.Uvarint()}
	answers := make([][]byte, in.Count(1))
	for i := range answers {
		answers[i] = in.Bytes()
	}
	if in.Err() != nil {
		return transport.ErrBadFrame
	}
	c.noteApplied(commands)
	if events := in.Rest(); len(events) > 0 {
		if err := c.log.Sharer().Receive(events); err != nil {
			return err
		}
	}
	for i, encoded := range answers {
		c.log.Answer(first+uint64(i), encoded)
	}
	s.mu.Lock()
	before := s.last
	state.leaderless = before.leaderless
	if state.leader != 0 {
		state.leaderless = time.Time{}
	} else if state.leaderless.IsZero() {
		state.leaderless = state.heard
	}
	s.last = state
	s.mu.Unlock()
	c.log.HeardHost(state.stream, gap, before.heard.IsZero() || state.leader != before.leader || state.term != before.term)
	return nil
}

// Relay sends a Raft entry to the host, which proposes it. It returns false if the client has no host.
func (c *Client) Relay(entry []byte) bool {
	s := c.session.Load()
	if s != nil {
		s.conn.send(verbBatch, c.groupID, s.number, entry, nil)
	}
	return s != nil
}
