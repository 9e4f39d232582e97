package replicate

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// guest lets a node use a group of which it has no replica, through a host that has one. Each log has a client, which is active only
// while the log has no state of its own. Only the goroutine of the log calls step and leaveHost; anyone may call the other methods.
type guest struct {
	env     *proxyEnv
	conns   *passages
	groupID uint64
	log     proxiedLog

	on       atomic.Bool   // the client is active; changes under the replica's lock and telling
	settling atomic.Bool   // the node's own replica has caught up, and is to take over
	seen     atomic.Uint64 // the most commands that a host, or the node's former replica, is known to have applied
	visit    atomic.Pointer[visit]

	// telling is held while the machine is told what a host says. It stands in for the replica's lock, which the node's own replica holds
	// for as long as it restores a snapshot. It is taken after the replica's lock, and before the log's.
	telling sync.Mutex

	// owned by the goroutine of the log
	shunned map[uint64]time.Time // until when a host is tried only if no other is left
	failed  int                  // sessions in a row that have brought no news
	visitAt time.Time            // no further session before
}

// proxiedLog is what a client needs from the log of its group.
type proxiedLog interface {
	// poke makes the log take a step.
	poke()

	// sharer returns the machine of the log.
	sharer() engine.Sharer

	// streamPosition returns the number of the log's stream, and the last of its batches that has an outcome.
	streamPosition() (stream, answered uint64)

	// answer ends the batches in flight up to seq, which has the encoded answers.
	answer(seq uint64, encoded []byte)

	// heardHost is told what a host knows: the current stream of this node, one more than the attempt of a batch that came behind a
	// gap or else 0, and whether the leader is news.
	heardHost(stream, gap uint64, newLeader bool)

	// termContext returns a context that ends when requests should be sent again, and endTerm ends it.
	termContext() context.Context
	endTerm()

	// done returns a channel that is closed when the log has ended.
	done() <-chan struct{}

	CatchUp(ctx context.Context) error
}

// newGuest returns the client for the log of a group. It is not active yet.
func (ps *passages) newGuest(groupID uint64, log proxiedLog) *guest {
	return &guest{env: &ps.env, conns: ps, groupID: groupID, log: log}
}

// active reports whether the log has no state of its own, and so depends on a host.
func (g *guest) active() bool { return g.on.Load() }

// activate empties the machine, and makes the log depend on a host. applied is how many commands the node's own replica has applied.
// The caller holds the replica's lock.
func (g *guest) activate(applied uint64) {
	g.telling.Lock()
	defer g.telling.Unlock()
	if !g.on.Load() {
		g.saw(applied)
	}
	g.log.sharer().Visit()
	g.settling.Store(false)
	g.on.Store(true)
}

// settle notes that the node's own replica has caught up, and is to take over.
func (g *guest) settle() { g.settling.Store(true) }

// isSettling reports whether settle was called, and the replica has not taken over yet.
func (g *guest) isSettling() bool { return g.settling.Load() }

// hasSeenCommands reports whether the group is known to have applied any command.
func (g *guest) hasSeenCommands() bool { return g.seen.Load() > 0 }

// deactivate lets the node's own replica take over, and then calls takeOver while no host can be heard. It returns false, and does
// nothing, if the replica has applied fewer commands than the client has seen. The caller holds the replica's lock.
func (g *guest) deactivate(applied uint64, takeOver func()) bool {
	g.telling.Lock()
	defer g.telling.Unlock()
	if applied < g.seen.Load() {
		return false
	}
	g.on.Store(false)
	g.settling.Store(false)
	g.log.sharer().Host()
	takeOver()
	return true
}

// leader returns the leader of the group and its term, as the host has last reported them. The leader is 0 if none is known.
func (g *guest) leader() (node, term uint64) {
	s := g.visit.Load().state()
	return s.leader, s.term
}

// lastStream returns the stream of this node that the host knows, or 0.
func (g *guest) lastStream() uint64 { return g.visit.Load().state().stream }

// visit is the relation of a guest to one host.
type visit struct {
	via     *passage // fixed, as are all above mu
	number  uint64
	session uint32
	stream  uint64
	began   time.Time
	over    context.Context
	end     context.CancelFunc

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

func (v *visit) state() hostState {
	if v == nil {
		return hostState{}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.last
}

func (g *guest) saw(commands uint64) {
	for seen := g.seen.Load(); commands > seen && !g.seen.CompareAndSwap(seen, commands); {
		seen = g.seen.Load()
	}
}

// outdated reports whether the client has no host, or one that does not know the leader that the other members report.
func (g *guest) outdated() bool {
	v := g.visit.Load()
	return v == nil || v.state().term < g.env.Cluster.ledGroup(g.groupID).Term
}

// step chooses a host, or changes to a better one. stream is the number of the log's stream. waiting is since when the oldest batch of
// the log has waited for its outcome, and zero if there is none. step returns the leader and the term that the host knows, and after what
// time it must be called again; 0 means only when the log is poked.
func (g *guest) step(stream uint64, waiting, now time.Time) (leader, term uint64, again time.Duration) {
	v, session := g.visit.Load(), g.log.sharer().Session()
	state := v.state()
	if v != nil {
		if fault := g.faultOf(v, state, waiting, now); fault != 0 {
			g.shun(v.via.node, now.Add(fault))
			if state.heard.IsZero() {
				g.visitAt = now.Add(g.env.Timing.RTT / 8 << min(g.failed, 6))
				g.failed++
			}
			g.leaveHost()
			v = nil
			state = hostState{}
		} else if !state.heard.IsZero() {
			g.failed = 0
		}
	}
	if host := g.chooseHost(v, state, now); host != 0 && !now.Before(g.visitAt) &&
		(v == nil || host != v.via.node || session != v.session || stream != v.stream) {
		v = g.visitHost(host, session, now)
		state = hostState{}
	}
	switch {
	case v == nil && now.Before(g.visitAt):
		again = g.visitAt.Sub(now)
	case v != nil && state.leader == 0:
		again = g.env.Timing.election() / 2
	}
	return state.leader, state.term, again
}

// faultOf returns for how long the host of a visit should be avoided; 0: it is fine.
func (g *guest) faultOf(v *visit, s hostState, waiting, now time.Time) time.Duration {
	switch {
	case v.over.Err() != nil:
		return 2 * g.env.Timing.RTT
	case s.heard.IsZero() && now.Sub(v.began) > g.env.Timing.election()<<min(g.failed, 4), // it lags, or is silent
		!s.leaderless.IsZero() && now.Sub(s.leaderless) > g.env.Timing.timeout(), // it may be cut off from the other hosts
		!s.heard.IsZero() && !waiting.IsZero() && min(now.Sub(waiting), now.Sub(s.heard)) > g.env.Timing.timeout():
		return g.env.Timing.timeout()
	}
	return 0
}

func (g *guest) shun(node uint64, until time.Time) {
	if g.shunned == nil {
		g.shunned = map[uint64]time.Time{}
	}
	g.shunned[node] = until
}

// chooseHost returns the node to visit, or 0 if none is up. The leader saves a hop, and otherwise the guest stays where it is.
func (g *guest) chooseHost(v *visit, s hostState, now time.Time) uint64 {
	shunned, leader := g.shunned, s.leader
	if led := g.env.Cluster.ledGroup(g.groupID); led.Term > s.term {
		leader = led.node
	}
	if v != nil && (v.via.node == leader || s.heard.IsZero()) {
		return v.via.node
	}
	var hosts []uint64
	if placed := g.env.Cluster.groupLayout(g.groupID); placed != nil {
		for _, seat := range placed.Occupied() {
			if seat.Node != g.env.NodeID && g.env.Peers.view(seat.Node).exchanges() {
				hosts = append(hosts, seat.Node)
			}
		}
	}
	switch {
	case slices.Contains(hosts, leader) && now.After(shunned[leader]):
		return leader
	case v != nil:
		return v.via.node
	case len(hosts) == 0:
		return 0
	}
	return slices.MinFunc(hosts, func(a, b uint64) int { return shunned[a].Compare(shunned[b]) })
}

// visitHost begins a visit, and returns it; nil: the node is closing.
func (g *guest) visitHost(host uint64, session uint32, now time.Time) *visit {
	g.leaveHost()
	p := g.conns.passageTo(host)
	if p == nil {
		return nil
	}
	v := &visit{via: p, number: newStreamID(), session: session, began: now}
	v.over, v.end = context.WithCancel(p.over)
	stream, answered := g.log.streamPosition()
	v.stream = stream
	g.visit.Store(v)
	g.log.endTerm() // after the store, so that a request which has missed the session is sent again
	p.send(verbVisit, g.groupID, v.number, appendVarints(nil, uint64(session), v.stream, answered, g.seen.Load()), nil)
	return v
}

// leaveHost ends the visit. On return nothing of it is being passed on.
func (g *guest) leaveHost() {
	if g.visit.Load() == nil {
		return
	}
	g.telling.Lock()
	v := g.visit.Swap(nil)
	g.telling.Unlock()
	v.end()
	v.via.send(verbLeave, g.groupID, v.number, nil, nil)
}

// hearHost takes a verbNews or verbEnded.
func (g *guest) hearHost(m visitMessage) error {
	g.telling.Lock()
	defer g.telling.Unlock()
	v := g.visit.Load()
	if v == nil || v.number != m.number {
		return nil
	}
	defer g.log.poke()
	if m.verb == verbEnded {
		v.end()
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
		return errBadFrame
	}
	g.saw(commands)
	if news := in.Rest(); len(news) > 0 {
		if err := g.log.sharer().Receive(news); err != nil {
			return err
		}
	}
	for i, encoded := range answers {
		g.log.answer(first+uint64(i), encoded)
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
	g.log.heardHost(s.stream, gap, before.heard.IsZero() || s.leader != before.leader || s.term != before.term)
	return nil
}

// relay sends a Raft entry to the host, and reports whether there is one.
func (g *guest) relay(entry []byte) bool {
	v := g.visit.Load()
	if v != nil {
		v.via.send(verbBatch, g.groupID, v.number, entry, nil)
	}
	return v != nil
}
