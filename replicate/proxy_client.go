package replicate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// # Guests
//
// A node without a replica of a group has a stream there like any other. It sends its batches to a host, which proposes them, and that host
// returns their answers and the news for its consumers. Every replica applies the same batches with the same answers, so the guest can
// change hosts, or become one, at any time: it sends again what is in flight, and each batch still takes effect once.
//
// A guest never goes back in time. It remembers how many commands the hosts that it has heard had applied, and the next host, or its own
// replica, first has to apply as many.

var _ engine.Asker = (*shardLog)(nil)

// guest is the state of a log that has, or has had, no state of its own.
type guest struct {
	on       atomic.Bool   // changes under replica.run and telling
	settling atomic.Bool   // its own replica has caught up, and is to take over
	seen     atomic.Uint64 // commands
	visit    atomic.Pointer[visit]

	// telling takes the place of replica.run for what a host says, since the guest's own replica holds that for as long as it restores a
	// snapshot. It is taken after replica.run, and before shardLog.mu.
	telling sync.Mutex

	// owned by run
	shunned map[uint64]time.Time // until when a host is only tried if no other is left
	failed  int                  // visits in a row that have brought no news
	visitAt time.Time            // no further visit before
	oldest  *batch               // in flight,
	waits   time.Time            // and since when
}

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

// outdated reports whether the guest has no host, or one that does not know of a leader.
func (g *guest) outdated(led ledGroup) bool {
	v := g.visit.Load()
	return v == nil || v.state().term < led.Term
}

// settle makes a guest a host as soon as its replica has applied what it has seen.
func (l *shardLog) settle() {
	l.guest.settling.Store(true)
	l.poke()
}

// stay is the part of step for a guest. It reports whether the log still is one, and after what time it must be called again; 0: never.
func (l *shardLog) stay(leads bool, now time.Time) (still bool, again time.Duration) {
	g, n := &l.guest, l.node
	if leads {
		g.settling.Store(true)
	}
	if g.settling.Load() {
		l.leaveHost()
		l.hasLeader = false
		return !l.becomeHost(), n.cfg.RTT / 10
	}
	l.mu.Lock()
	stream, oldest := l.stream, l.oldestLocked()
	l.mu.Unlock()
	if oldest != g.oldest {
		g.oldest = oldest
		g.waits = now
	}
	v, session := g.visit.Load(), l.sharer().Session()
	state := v.state()
	if v != nil {
		if fault := l.faultOf(v, state, now); fault != 0 {
			l.shun(v.via.node, now.Add(fault))
			if state.heard.IsZero() {
				g.visitAt = now.Add(n.cfg.RTT / 8 << min(g.failed, 6))
				g.failed = g.failed + 1
			}
			l.leaveHost()
			v = nil
			state = hostState{}
		} else if !state.heard.IsZero() {
			g.failed = 0
		}
	}
	if host := l.chooseHost(v, state, now); host != 0 && !now.Before(g.visitAt) &&
		(v == nil || host != v.via.node || session != v.session || stream != v.stream) {
		v = l.visitHost(host, session, now)
		state = hostState{}
	}
	l.hasLeader = state.leader != 0
	l.term = state.term
	switch {
	case v == nil && now.Before(g.visitAt):
		return true, g.visitAt.Sub(now)
	case v != nil && !l.hasLeader:
		return true, n.cfg.election() / 2
	}
	return true, 0
}

func (l *shardLog) sharer() engine.Sharer {
	machine, _ := l.replica.machine.(engine.Sharer) // dropReplica and beginVisit have checked it
	return machine
}

// faultOf returns for how long the host of a visit should be avoided; 0: it is fine.
func (l *shardLog) faultOf(v *visit, s hostState, now time.Time) time.Duration {
	n, g := l.node, &l.guest
	switch {
	case v.over.Err() != nil:
		return 2 * n.cfg.RTT
	case s.heard.IsZero() && now.Sub(v.began) > n.cfg.election()<<min(g.failed, 4), // it lags, or is silent
		!s.leaderless.IsZero() && now.Sub(s.leaderless) > n.timeout(), // it may be cut off from the other hosts
		!s.heard.IsZero() && g.oldest != nil && min(now.Sub(g.waits), now.Sub(s.heard)) > n.timeout():
		return n.timeout()
	}
	return 0
}

func (l *shardLog) shun(node uint64, until time.Time) {
	if l.guest.shunned == nil {
		l.guest.shunned = map[uint64]time.Time{}
	}
	l.guest.shunned[node] = until
}

// chooseHost returns the node to visit, or 0 if none is up. The leader saves a hop, and otherwise the guest stays where it is.
func (l *shardLog) chooseHost(v *visit, s hostState, now time.Time) uint64 {
	n, shunned, leader := l.node, l.guest.shunned, s.leader
	if led := n.ledGroup(l.shard); led.Term > s.term {
		leader = led.node
	}
	if v != nil && (v.via.node == leader || s.heard.IsZero()) {
		return v.via.node
	}
	var hosts []uint64
	if g := n.groupLayout(l.shard); g != nil {
		for _, seat := range g.Occupied() {
			if seat.Node != n.cfg.NodeID && n.transport.peers.view(seat.Node).exchanges() {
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
func (l *shardLog) visitHost(host uint64, session uint32, now time.Time) *visit {
	l.leaveHost()
	p := l.node.passageTo(host)
	if p == nil {
		return nil
	}
	v := &visit{via: p, number: newStreamID(), session: session, began: now}
	v.over, v.end = context.WithCancel(p.over)
	l.mu.Lock()
	answered := l.seq - uint64(len(l.flight))
	v.stream = l.stream
	l.guest.visit.Store(v)
	l.reign.end()
	l.mu.Unlock()
	p.send(verbVisit, l.shard, v.number, appendVarints(nil, uint64(session), v.stream, answered, l.guest.seen.Load()), nil)
	return v
}

func appendVarints(dst []byte, all ...uint64) []byte {
	for _, number := range all {
		dst = wire.AppendUvarint(dst, number)
	}
	return dst
}

// leaveHost ends the visit. On return nothing of it is being passed on.
func (l *shardLog) leaveHost() {
	if l.guest.visit.Load() == nil {
		return
	}
	l.guest.telling.Lock()
	v := l.guest.visit.Swap(nil)
	l.guest.telling.Unlock()
	v.end()
	v.via.send(verbLeave, l.shard, v.number, nil, nil)
}

// becomeHost lets the own replica take over, if it is far enough. It may be further, and then has the answers that the host still owes.
func (l *shardLog) becomeHost() bool {
	r, g := l.replica, &l.guest
	r.run.Lock()
	defer r.run.Unlock()
	g.telling.Lock()
	defer g.telling.Unlock()
	if r.retired || r.position.commands < g.seen.Load() {
		return false
	}
	g.on.Store(false)
	g.settling.Store(false)
	l.sharer().Host()
	l.mu.Lock()
	answered, at := l.seq-uint64(len(l.flight)), r.position.streams.of(l.node.cfg.NodeID)
	own := l.stream != 0 && at != nil && at.id == l.stream
	l.begun = l.begun || own
	l.reign.end()
	l.mu.Unlock()
	for seq := answered + 1; own && seq <= at.seq; seq++ {
		l.answer(seq, l.hosting.answersOf(at.id, seq))
	}
	l.changes.Add(1)
	return true
}

// hearHost takes a verbNews or verbEnded.
func (l *shardLog) hearHost(m visitMessage) error {
	g := &l.guest
	g.telling.Lock()
	defer g.telling.Unlock()
	v := g.visit.Load()
	if v == nil || v.number != m.number {
		return nil
	}
	defer l.poke()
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
		if err := l.sharer().Receive(news); err != nil {
			return err
		}
	}
	for i, encoded := range answers {
		l.answer(first+uint64(i), encoded)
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
	if before.heard.IsZero() || s.leader != before.leader || s.term != before.term {
		l.changes.Add(1)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.begun = l.begun || l.stream != 0 && s.stream == l.stream
	l.missing = l.missing || gap == uint64(l.attempt)+1
	return nil
}

// answer ends the batches in flight up to seq, which has these answers. Without them the outcome is unknown.
func (l *shardLog) answer(seq uint64, encoded []byte) {
	for {
		l.mu.Lock()
		if len(l.flight) == 0 || l.flight[0].seq > seq {
			l.mu.Unlock()
			return
		}
		b := l.flight[0]
		l.flight[0] = nil
		l.flight = l.flight[1:]
		l.flying -= len(b.payload)
		l.mu.Unlock()
		in := wire.NewReader(encoded)
		if b.seq < seq || in.Uvarint() != uint64(len(b.props)) {
			l.fail([]*batch{b}, bourse.ErrUnknownOutcome)
			continue
		}
		for _, p := range b.props {
			if a := (bourse.Answer{Code: in.Uvarint(), Data: in.Bytes()}); in.Err() == nil {
				p.Done(a, nil)
			} else {
				p.Done(bourse.Answer{}, fmt.Errorf("replicate: shard %d: %w", l.shard, bourse.ErrUnknownOutcome))
			}
		}
	}
}

// relay sends a Raft entry to the host, and reports whether there is one.
func (l *shardLog) relay(entry []byte) bool {
	v := l.guest.visit.Load()
	if v != nil {
		v.via.send(verbBatch, l.shard, v.number, entry, nil)
	}
	return v != nil
}

// Ask implements engine.Asker.
func (l *shardLog) Ask(ctx context.Context, question []byte) ([]byte, error) {
	return l.askHost(ctx, verbAsk, question)
}

func (l *shardLog) askHost(ctx context.Context, verb byte, question []byte) ([]byte, error) {
	for {
		l.mu.Lock()
		reign, v := l.reign.current(), l.guest.visit.Load()
		l.mu.Unlock()
		if !l.guest.on.Load() {
			return nil, engine.ErrMoved
		}
		var again <-chan time.Time
		if v != nil {
			answer, err := v.via.ask(ctx, v.over, verb, l.shard, appendVarints(nil, l.guest.seen.Load()), question)
			if in := wire.NewReader(answer); err == nil {
				l.guest.saw(in.Uvarint())
				if in.Err() == nil && l.mayTell() {
					return in.Rest(), nil
				}
			} else if errors.Is(err, errHostGone) {
				v.end()
				l.poke()
			}
			again = time.After(l.node.cfg.RTT)
		}
		select {
		case <-reign.Done():
		case <-again:
		case <-l.ended:
			return nil, fmt.Errorf("replicate: ask shard %d: %w", l.shard, bourse.ErrClosed)
		case <-ctx.Done():
			return nil, fmt.Errorf("replicate: ask shard %d: %w: %w", l.shard, bourse.ErrNoQuorum, ctx.Err())
		}
	}
}

// mayTell reports whether the log is still a guest. If it has become a host, its replica may be behind an answer that has just come.
func (l *shardLog) mayTell() bool {
	l.guest.telling.Lock()
	defer l.guest.telling.Unlock()
	return l.guest.on.Load()
}

// Reachable implements engine.Asker.
func (l *shardLog) Reachable() bool { return l.guest.visit.Load() != nil || l.guest.settling.Load() }

// Host implements engine.Asker.
func (l *shardLog) Host(ctx context.Context) (engine.Host, error) {
	for {
		if err := l.CatchUp(ctx); err != nil { // so that the host has a majority
			return nil, err
		}
		if v := l.guest.visit.Load(); v != nil {
			return oneHost{l, v.via}, nil
		}
		if !l.guest.on.Load() {
			return nil, engine.ErrMoved
		}
	}
}

// Leader implements engine.Asker.
func (l *shardLog) Leader() engine.Host {
	n := l.node
	if leader := n.Leader(l.shard); n.transport.peers.view(leader).exchanges() {
		if p := n.passageTo(leader); p != nil {
			return oneHost{l, p}
		}
	}
	return nil
}

// oneHost stays with a host when the log goes on to another.
type oneHost struct {
	log *shardLog
	via *passage
}

func (h oneHost) Ask(ctx context.Context, question []byte) ([]byte, error) {
	return h.ask(ctx, verbAsk, question)
}

func (h oneHost) CatchUp(ctx context.Context) error {
	_, err := h.ask(ctx, verbCatchUp, nil)
	return err
}

func (h oneHost) ask(ctx context.Context, verb byte, question []byte) ([]byte, error) {
	answer, err := h.via.ask(ctx, h.via.over, verb, h.log.shard, appendVarints(nil, 0), question)
	if errors.Is(err, errHostGone) {
		return nil, engine.ErrMoved
	} else if err != nil {
		return nil, fmt.Errorf("replicate: ask shard %d: %w: %w", h.log.shard, bourse.ErrNoQuorum, err)
	}
	in := wire.NewReader(answer)
	in.Uvarint() // the commands that it has applied
	return in.Rest(), in.Err()
}
