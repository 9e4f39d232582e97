package proxy

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/randid"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// Client lets a node use a group of which it has no replica, through a host that has one. Each log has a client, which is active only
// while the log has no state of its own. Only the goroutine of the log calls step and EndSession; anyone may call the other methods.
type Client struct {
	env     *Env
	conns   *Pool
	groupID uint64
	log     ClientLog

	on       atomic.Bool   // the client is active; changes under the replica's lock and telling
	takeover atomic.Bool   // the node's own replica has caught up, and is to take over
	seen     atomic.Uint64 // the most commands that a host, or the node's former replica, is known to have applied
	session  atomic.Pointer[clientSession]

	// deliverMu is held while the machine is told what a host says. It stands in for the replica's lock, which the node's own replica holds
	// for as long as it restores a snapshot. It is taken after the replica's lock, and before the log's.
	deliverMu sync.Mutex

	// owned by the goroutine of the log
	avoided       map[uint64]time.Time // until when a host is tried only if no other is left
	failed        int                  // sessions in a row that have brought no news
	nextSessionAt time.Time            // no further session before
}

// ClientLog is what a client needs from the log of its group.
type ClientLog interface {
	// Poke makes the log take a step.
	Poke()

	// Sharer returns the machine of the log.
	Sharer() engine.Sharer

	// StreamPosition returns the number of the log's stream, and the last of its batches that has an outcome.
	StreamPosition() (stream, answered uint64)

	// Answer ends the batches in flight up to seq, which has the encoded answers.
	Answer(seq uint64, encoded []byte)

	// HeardHost is told what a host knows: the current stream of this node, one more than the attempt of a batch that came behind a
	// gap or else 0, and whether the leader is news.
	HeardHost(stream, gap uint64, newLeader bool)

	// TermContext returns a context that ends when requests should be sent again, and EndTerm ends it.
	TermContext() context.Context
	EndTerm()

	// Done returns a channel that is closed when the log has ended.
	Done() <-chan struct{}

	CatchUp(ctx context.Context) error
}

// NewClient returns the client for the log of a group. It is not active yet.
func (ps *Pool) NewClient(groupID uint64, log ClientLog) *Client {
	return &Client{env: &ps.env, conns: ps, groupID: groupID, log: log}
}

// Active reports whether the log has no state of its own, and so depends on a host.
func (g *Client) Active() bool { return g.on.Load() }

// Activate empties the machine, and makes the log depend on a host. applied is how many commands the node's own replica has applied.
// The caller holds the replica's lock.
func (g *Client) Activate(applied uint64) {
	g.deliverMu.Lock()
	defer g.deliverMu.Unlock()
	if !g.on.Load() {
		g.saw(applied)
	}
	g.log.Sharer().Visit()
	g.takeover.Store(false)
	g.on.Store(true)
}

// RequestTakeover notes that the node's own replica has caught up, and is to take over.
func (g *Client) RequestTakeover() { g.takeover.Store(true) }

// TakeoverRequested reports whether settle was called, and the replica has not taken over yet.
func (g *Client) TakeoverRequested() bool { return g.takeover.Load() }

// HasSeenCommands reports whether the group is known to have applied any command.
func (g *Client) HasSeenCommands() bool { return g.seen.Load() > 0 }

// Deactivate lets the node's own replica take over, and then calls takeOver while no host can be heard. It returns false, and does
// nothing, if the replica has applied fewer commands than the client has seen. The caller holds the replica's lock.
func (g *Client) Deactivate(applied uint64, takeOver func()) bool {
	g.deliverMu.Lock()
	defer g.deliverMu.Unlock()
	if applied < g.seen.Load() {
		return false
	}
	g.on.Store(false)
	g.takeover.Store(false)
	g.log.Sharer().Host()
	takeOver()
	return true
}

// Leader returns the leader of the group and its term, as the host has last reported them. The leader is 0 if none is known.
func (g *Client) Leader() (node, term uint64) {
	s := g.session.Load().state()
	return s.leader, s.term
}

// LastStream returns the stream of this node that the host knows, or 0.
func (g *Client) LastStream() uint64 { return g.session.Load().state().stream }

// clientSession is the relation of a proxy to one host.
type clientSession struct {
	conn    *clientConn // fixed, as are all above mu
	number  uint64
	session uint32
	stream  uint64
	began   time.Time
	ctx     context.Context
	cancel  context.CancelFunc

	mu   sync.Mutex // guards last; leaf
	last hostState
}

// hostState is what a host has said last.
type hostState struct {
	heard        time.Time // zero: nothing yet
	leader, term uint64
	leaderless   time.Time // since when it knows no leader; zero: it knows one
	stream       uint64    // the last one of this node
}

func (v *clientSession) state() hostState {
	if v == nil {
		return hostState{}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.last
}

func (g *Client) saw(commands uint64) {
	for seen := g.seen.Load(); commands > seen && !g.seen.CompareAndSwap(seen, commands); {
		seen = g.seen.Load()
	}
}

// Outdated reports whether the client has no host, or one that does not know the leader that the other members report.
func (g *Client) Outdated() bool {
	v := g.session.Load()
	return v == nil || v.state().term < g.env.Cluster.LedGroup(g.groupID).Term
}

// Step chooses a host, or changes to a better one. stream is the number of the log's stream. waiting is since when the oldest batch of
// the log has waited for its outcome, and zero if there is none. step returns the leader and the term that the host knows, and after what
// time it must be called again; 0 means only when the log is poked.
func (g *Client) Step(stream uint64, waiting, now time.Time) (leader, term uint64, again time.Duration) {
	v, session := g.session.Load(), g.log.Sharer().Session()
	state := v.state()
	if v != nil {
		if fault := g.penalty(v, state, waiting, now); fault != 0 {
			g.avoid(v.conn.node, now.Add(fault))
			if state.heard.IsZero() {
				g.nextSessionAt = now.Add(g.env.Timing.RTT / 8 << min(g.failed, 6))
				g.failed++
			}
			g.EndSession()
			v = nil
			state = hostState{}
		} else if !state.heard.IsZero() {
			g.failed = 0
		}
	}
	if host := g.chooseHost(v, state, now); host != 0 && !now.Before(g.nextSessionAt) &&
		(v == nil || host != v.conn.node || session != v.session || stream != v.stream) {
		v = g.openSession(host, session, now)
		state = hostState{}
	}
	switch {
	case v == nil && now.Before(g.nextSessionAt):
		again = g.nextSessionAt.Sub(now)
	case v != nil && state.leader == 0:
		again = g.env.Timing.Election() / 2
	}
	return state.leader, state.term, again
}

// penalty returns for how long the host of a session should be avoided; 0: it is fine.
func (g *Client) penalty(v *clientSession, s hostState, waiting, now time.Time) time.Duration {
	switch {
	case v.ctx.Err() != nil:
		return 2 * g.env.Timing.RTT
	case s.heard.IsZero() && now.Sub(v.began) > g.env.Timing.Election()<<min(g.failed, 4), // it lags, or is silent
		!s.leaderless.IsZero() && now.Sub(s.leaderless) > g.env.Timing.Request(), // it may be cut off from the other hosts
		!s.heard.IsZero() && !waiting.IsZero() && min(now.Sub(waiting), now.Sub(s.heard)) > g.env.Timing.Request():
		return g.env.Timing.Request()
	}
	return 0
}

func (g *Client) avoid(node uint64, until time.Time) {
	if g.avoided == nil {
		g.avoided = map[uint64]time.Time{}
	}
	g.avoided[node] = until
}

// chooseHost returns the node to use as the host, or 0 if none is up. The leader saves a hop, and otherwise the proxy stays where it is.
func (g *Client) chooseHost(v *clientSession, s hostState, now time.Time) uint64 {
	shunned, leader := g.avoided, s.leader
	if led := g.env.Cluster.LedGroup(g.groupID); led.Term > s.term {
		leader = led.Leader
	}
	if v != nil && (v.conn.node == leader || s.heard.IsZero()) {
		return v.conn.node
	}
	var hosts []uint64
	if placed := g.env.Cluster.GroupLayout(g.groupID); placed != nil {
		for _, slot := range placed.Occupied() {
			if slot.Node != g.env.NodeID && g.env.Peers.View(slot.Node).Exchanges() {
				hosts = append(hosts, slot.Node)
			}
		}
	}
	switch {
	case slices.Contains(hosts, leader) && now.After(shunned[leader]):
		return leader
	case v != nil:
		return v.conn.node
	case len(hosts) == 0:
		return 0
	}
	return slices.MinFunc(hosts, func(a, b uint64) int { return shunned[a].Compare(shunned[b]) })
}

// openSession begins a session, and returns it; nil: the node is closing.
func (g *Client) openSession(host uint64, session uint32, now time.Time) *clientSession {
	g.EndSession()
	p := g.conns.connTo(host)
	if p == nil {
		return nil
	}
	v := &clientSession{conn: p, number: randid.New(), session: session, began: now}
	v.ctx, v.cancel = context.WithCancel(p.ctx)
	stream, answered := g.log.StreamPosition()
	v.stream = stream
	g.session.Store(v)
	g.log.EndTerm() // after the store, so that a request which has missed the session is sent again
	p.send(verbOpen, g.groupID, v.number, appendVarints(nil, uint64(session), v.stream, answered, g.seen.Load()), nil)
	return v
}

// EndSession ends the session. On return nothing of it is being passed on.
func (g *Client) EndSession() {
	if g.session.Load() == nil {
		return
	}
	g.deliverMu.Lock()
	v := g.session.Swap(nil)
	g.deliverMu.Unlock()
	v.cancel()
	v.conn.send(verbClose, g.groupID, v.number, nil, nil)
}

// receive takes a verbUpdate or verbEnded.
func (g *Client) receive(m message) error {
	g.deliverMu.Lock()
	defer g.deliverMu.Unlock()
	v := g.session.Load()
	if v == nil || v.number != m.number {
		return nil
	}
	defer g.log.Poke()
	if m.verb == verbEnded {
		v.cancel()
		return nil
	}
	in := wire.NewReader(m.payload)
	commands, gap, first := in.Uvarint(), in.Uvarint(), in.Uvarint()
	s := hostState{heard: time.Now(), leader: in.Uvarint(), term: in.Uvarint(), stream: in.Uvarint()}
	answers := make([][]byte, in.Count(1))
	for i := range answers {
		answers[i] = in.Bytes()
	}
	if in.Err() != nil {
		return transport.ErrBadFrame
	}
	g.saw(commands)
	if news := in.Rest(); len(news) > 0 {
		if err := g.log.Sharer().Receive(news); err != nil {
			return err
		}
	}
	for i, encoded := range answers {
		g.log.Answer(first+uint64(i), encoded)
	}
	v.mu.Lock()
	before := v.last
	s.leaderless = before.leaderless
	if s.leader != 0 {
		s.leaderless = time.Time{}
	} else if s.leaderless.IsZero() {
		s.leaderless = s.heard
	}
	v.last = s
	v.mu.Unlock()
	g.log.HeardHost(s.stream, gap, before.heard.IsZero() || s.leader != before.leader || s.term != before.term)
	return nil
}

// Relay sends a Raft entry to the host, and reports whether there is one.
func (g *Client) Relay(entry []byte) bool {
	v := g.session.Load()
	if v != nil {
		v.conn.send(verbBatch, g.groupID, v.number, entry, nil)
	}
	return v != nil
}
