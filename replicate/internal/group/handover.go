package group

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/replicate/internal/handover"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// Noted implements fsm.Observer. It ignores the notes that precede the start of this node's stream, since those are only being replayed.
func (l *Log) Noted(n raftentry.Note) {
	l.mu.Lock()
	if l.begun && !l.Proxied() {
		l.notes = append(l.notes, n)
	}
	l.mu.Unlock()
	l.Poke()
}

// MayLead reports whether this node is a voter of the group and will remain one. A node that takes part in a move may lead only if it is
// the target, and the leader has named it. The leader does so only after it has promoted the new replica.
func (l *Log) MayLead(named bool) bool {
	if g := l.env.Cluster.GroupLayout(l.groupID); g != nil && g.Move != nil {
		if g.Move.From.Node == l.env.NodeID || g.Move.To.Node == l.env.NodeID {
			return named && g.Move.To.Node == l.env.NodeID
		}
	}
	return l.env.Cluster.VotesIn(l.groupID, l.env.NodeID)
}

// Serves implements handover.Log.
func (l *Log) Serves() bool { return l.Machine().Serves() }

// JustHandedOver implements direct.GroupLog.
func (l *Log) JustHandedOver() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Now().Before(l.smoothUntil)
}

// ProposeNote proposes a note, and reports whether Dragonboat has taken it.
func (l *Log) ProposeNote(n raftentry.Note) bool {
	_, err := l.env.Host.Propose(l.session, n.Encode(), l.env.Timing.Request())
	return err == nil
}

// statusLocked returns the state of the log for its handover. Only run calls it.
func (l *Log) statusLocked(leads bool) handover.Status {
	return handover.Status{
		Term: l.term, HasLeader: l.hasLeader, Leads: leads, Begun: l.begun, Leaving: l.groups.IsLeaving(), Closing: l.closing,
	}
}

// stepHandover passes the new notes to the handover and steps it. It reports whether batches must be held back.
func (l *Log) stepHandover(leads bool, now time.Time) (held bool) {
	l.mu.Lock()
	status, notes := l.statusLocked(leads), l.notes
	l.notes = nil
	l.mu.Unlock()
	return l.handover.Step(status, notes, now)
}

// handoverDelaysClose reports whether a log that is closing has to wait for another node to take over.
func (l *Log) handoverDelaysClose(leads bool, now time.Time) bool {
	if l.env.Cluster.OwnShutdown() != membership.NoShutdown && !slices.ContainsFunc(l.OtherVoters(), l.keepsRunning) {
		return false
	}
	l.mu.Lock()
	status := l.statusLocked(leads)
	l.mu.Unlock()
	return l.handover.DelaysClose(status, now)
}

// keepsRunning reports whether another member is up, and has not begun to stop.
func (l *Log) keepsRunning(node uint64) bool {
	h := l.env.Peers.View(node).AcceptedHello()
	return h != nil && !h.Progress.Leaving
}

// TransferTo asks Dragonboat to make a node the leader, without a handover.
func (l *Log) TransferTo(node uint64) error { return l.env.Host.TransferTo(l.groupID, node) }

// ReplicaCount counts the nodes that apply the log.
func (l *Log) ReplicaCount() int { return l.env.Cluster.ReplicasIn(l.groupID) }

// OtherVoters returns the nodes that vote in the group, without this one.
func (l *Log) OtherVoters() []uint64 { return l.env.Cluster.OtherVotersIn(l.groupID) }

// WantLead starts a handover from the leader of a term to this node.
func (l *Log) WantLead(term uint64) {
	l.handover.Want(term)
	l.Poke()
}

// YieldTo starts a handover from this node to another.
func (l *Log) YieldTo(node uint64) {
	l.handover.YieldTo(node)
	l.Poke()
}
