package group

import (
	"context"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/proxy"
)

// In a placed cluster a log may have no replica on this node. It is then proxied: its batches go to a host, see package proxy.

// Proxied reports whether the log has no state of its own. It may have a replica that is still catching up.
func (l *Log) Proxied() bool { return l.client.Active() }

// Sharer returns the machine of the log.
func (l *Log) Sharer() logapi.Sharer { return l.replica.Machine() }

// RequestTakeover makes the node's own replica take over as soon as it has applied all that the log has seen.
func (l *Log) RequestTakeover() {
	l.client.RequestTakeover()
	l.Poke()
}

// TakeoverRequested reports whether RequestTakeover was called, and the replica has not taken over yet.
func (l *Log) TakeoverRequested() bool { return l.client.TakeoverRequested() }

// RefreshHost makes a proxied log look for a better host if its host does not know the current leader.
func (l *Log) RefreshHost() {
	if l.Proxied() && l.client.Outdated() {
		l.Poke()
	}
}

// stepProxied is the part of step for a proxied log. It reports whether the log still is proxied, and after what time it must be called
// again; 0 means only when it is poked.
func (l *Log) stepProxied(leads bool, now time.Time) (still bool, again time.Duration) {
	if leads {
		l.client.RequestTakeover()
	}
	if l.client.TakeoverRequested() {
		l.client.EndSession()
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
	leader, term, again := l.client.Step(stream, l.proxyWait.since, now)
	l.hasLeader = leader != 0
	l.term = term
	return true, again
}

// becomeHost lets the node's own replica take over, if it has applied all commands that the proxy has seen. The replica may have applied
// further batches of this node, whose answers the host has not sent yet. Those are answered from the replica.
func (l *Log) becomeHost() bool {
	r := l.replica
	r.Lock()
	defer r.Unlock()
	return !r.RetiredLocked() && l.client.Deactivate(r.CommandsLocked(), func() {
		at, _ := r.StreamLocked(l.env.NodeID)
		l.mu.Lock()
		answered := l.seq - uint64(len(l.inFlight))
		own := l.stream != 0 && at.ID == l.stream
		l.begun = l.begun || own
		l.termScope.end()
		l.mu.Unlock()
		for seq := answered + 1; own && seq <= at.Seq; seq++ {
			l.Answer(seq, l.server.AnswersOf(at.ID, seq))
		}
		l.leaderChanges.Add(1)
	})
}

// StreamPosition implements proxy.ClientLog.
func (l *Log) StreamPosition() (stream, answered uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stream, l.seq - uint64(len(l.inFlight))
}

// HeardHost implements proxy.ClientLog.
func (l *Log) HeardHost(stream, gap uint64, newLeader bool) {
	if newLeader {
		l.leaderChanges.Add(1)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.begun = l.begun || l.stream != 0 && stream == l.stream
	l.gapSeen = l.gapSeen || gap == uint64(l.attempt)+1
}

// Done implements proxy.ClientLog.
func (l *Log) Done() <-chan struct{} { return l.ended }

// Answer ends the batches in flight up to seq. encoded has the answers to the commands of batch seq. Earlier batches, and batch seq if its
// answers are missing, end with ErrUnknownOutcome.
func (l *Log) Answer(seq uint64, encoded []byte) {
	for {
		l.mu.Lock()
		if len(l.inFlight) == 0 || l.inFlight[0].seq > seq {
			l.mu.Unlock()
			return
		}
		b := l.inFlight[0]
		more := l.finishFirstLocked()
		l.mu.Unlock()
		if b.seq < seq {
			l.fail([]*batch{b}, bourse.ErrUnknownOutcome)
		} else {
			l.answer(b, encoded)
		}
		l.mu.Lock()
		b.recycleLocked()
		l.mu.Unlock()
		l.pace.Applied(b.awaited, more)
	}
}

func (l *Log) answer(b *batch, encoded []byte) {
	in := wire.NewReader(encoded)
	if in.Uvarint() != uint64(len(b.proposals)) {
		l.fail([]*batch{b}, bourse.ErrUnknownOutcome)
		return
	}
	for p, cmd := range b.commands {
		if a := (logapi.Answer{Code: in.Uvarint(), Data: in.Bytes()}); in.Err() == nil {
			finish(p, cmd, a)
		} else {
			p.Done(logapi.Answer{}, fmt.Errorf("replicate: Raft group %d: %w", l.groupID, bourse.ErrUnknownOutcome))
		}
	}
}

// ProposeForProxy implements proxy.ServerLog.
func (l *Log) ProposeForProxy(entry []byte) {
	l.env.Space.NoteIncoming(len(entry))
	_, _ = l.env.Host.Propose(l.session, entry, l.env.Timing.Request())
}

// Ask implements logapi.Asker.
func (l *Log) Ask(ctx context.Context, question []byte) ([]byte, error) {
	answer, err := l.client.Ask(ctx, question)
	return answer, l.env.orFailure(err)
}

// Reachable implements logapi.Asker.
func (l *Log) Reachable() bool { return l.client.Reachable() }

// Host implements logapi.Asker.
func (l *Log) Host(ctx context.Context) (logapi.Host, error) { return l.client.Host(ctx) }

// Leader implements logapi.Asker.
func (l *Log) Leader() logapi.Host { return l.client.HostAt(l.groups.Leader(l.groupID)) }

// ProxyClient returns the proxy client of an open group, or nil.
func (r *Registry) ProxyClient(groupID uint64) *proxy.Client {
	if l := r.Find(groupID); l != nil {
		return l.client
	}
	return nil
}

// ProxyServer returns the proxy server of a group if this node can answer queries there now, and otherwise nil. Even in a cluster
// without proxies, a node that cannot read a message asks the leader for it.
func (r *Registry) ProxyServer(groupID uint64) *proxy.Server {
	l := r.Hosted(groupID)
	if l == nil || l.Proxied() || !l.started() || l.isFenced() {
		return nil
	}
	return l.server
}
