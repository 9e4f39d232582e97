package replicate

import (
	"context"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// In a placed cluster a log may have no replica on this node. It is then proxied: its batches go to a host, see package proxy.

// proxied reports whether the log has no state of its own. It may have a replica that is still catching up.
func (l *shardLog) proxied() bool { return l.guest.active() }

// sharer returns the machine of the log. It is nil if the machine cannot be used through a proxy, which dropReplica and server check.
func (l *shardLog) sharer() engine.Sharer {
	machine, _ := l.replica.stateMachine().(engine.Sharer)
	return machine
}

// settle makes the node's own replica take over as soon as it has applied all that the log has seen.
func (l *shardLog) settle() {
	l.guest.settle()
	l.poke()
}

// isSettling reports whether settle was called, and the replica has not taken over yet.
func (l *shardLog) isSettling() bool { return l.guest.isSettling() }

// refreshHost makes a proxied log look for a better host if its host does not know the current leader.
func (l *shardLog) refreshHost() {
	if l.proxied() && l.guest.outdated() {
		l.poke()
	}
}

// stay is the part of step for a proxied log. It reports whether the log still is proxied, and after what time it must be called again;
// 0 means only when it is poked.
func (l *shardLog) stay(leads bool, now time.Time) (still bool, again time.Duration) {
	if leads {
		l.guest.settle()
	}
	if l.guest.isSettling() {
		l.guest.leaveHost()
		l.hasLeader = false
		return !l.becomeHost(), l.env.Timing.RTT / 10
	}
	l.mu.Lock()
	stream, oldest := l.stream, l.oldestLocked()
	l.mu.Unlock()
	if oldest == nil {
		l.proxyWait = stall{}
	} else if oldest != l.proxyWait.oldest {
		l.proxyWait = stall{oldest: oldest, since: now}
	}
	leader, term, again := l.guest.step(stream, l.proxyWait.since, now)
	l.hasLeader = leader != 0
	l.term = term
	return true, again
}

// becomeHost lets the node's own replica take over, if it is far enough. It may be further, and then has the answers that the host still
// owes.
func (l *shardLog) becomeHost() bool {
	r := l.replica
	r.lock()
	defer r.unlock()
	return !r.retiredLocked() && l.guest.deactivate(r.commandsLocked(), func() {
		at, _ := r.streamLocked(l.env.NodeID)
		l.mu.Lock()
		answered := l.seq - uint64(len(l.flight))
		own := l.stream != 0 && at.id == l.stream
		l.begun = l.begun || own
		l.reign.end()
		l.mu.Unlock()
		for seq := answered + 1; own && seq <= at.seq; seq++ {
			l.answer(seq, l.hosting.answersOf(at.id, seq))
		}
		l.changes.Add(1)
	})
}

// streamPosition implements proxiedLog.
func (l *shardLog) streamPosition() (stream, answered uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stream, l.seq - uint64(len(l.flight))
}

// heardHost implements proxiedLog.
func (l *shardLog) heardHost(stream, gap uint64, newLeader bool) {
	if newLeader {
		l.changes.Add(1)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.begun = l.begun || l.stream != 0 && stream == l.stream
	l.missing = l.missing || gap == uint64(l.attempt)+1
}

// done implements proxiedLog.
func (l *shardLog) done() <-chan struct{} { return l.ended }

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
				p.Done(bourse.Answer{}, fmt.Errorf("replicate: shard %d: %w", l.groupID, bourse.ErrUnknownOutcome))
			}
		}
	}
}

// proposeForGuest implements hostedLog.
func (l *shardLog) proposeForGuest(entry []byte) {
	l.env.Space.arrive(len(entry))
	_, _ = l.env.Host.propose(l.session, entry, l.env.Timing.timeout())
}

// Ask implements engine.Asker.
func (l *shardLog) Ask(ctx context.Context, question []byte) ([]byte, error) {
	return l.guest.Ask(ctx, question)
}

// Reachable implements engine.Asker.
func (l *shardLog) Reachable() bool { return l.guest.Reachable() }

// Host implements engine.Asker.
func (l *shardLog) Host(ctx context.Context) (engine.Host, error) { return l.guest.Host(ctx) }

// Leader implements engine.Asker.
func (l *shardLog) Leader() engine.Host { return l.guest.hostAt(l.groups.leaderNode(l.groupID)) }

// client returns the proxy client of an open group, or nil.
func (r *registry) client(groupID uint64) *guest {
	if l := r.anyLog(groupID); l != nil {
		return l.guest
	}
	return nil
}

// server returns the proxy server of a group if this node can serve proxies there now, and otherwise nil.
func (r *registry) server(groupID uint64) *hosting {
	l := r.logOf(groupID)
	if l == nil || l.proxied() || l.sharer() == nil || !r.env.Cluster.placed() || !l.started() {
		return nil
	}
	return l.hosting
}
