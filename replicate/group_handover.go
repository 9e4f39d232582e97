package replicate

import "time"

// noted implements observer. What is in the log before the stream of this node has begun is history.
func (l *shardLog) noted(n note) {
	l.mu.Lock()
	if l.begun && !l.proxied() {
		l.notes = append(l.notes, n)
	}
	l.mu.Unlock()
	l.poke()
}

// mayLead reports whether this node votes in the group, and goes on doing so. A leader names a new replica only after its promotion.
func (l *shardLog) mayLead(named bool) bool {
	if g := l.env.Cluster.groupLayout(l.groupID); g != nil && g.Move != nil {
		if g.Move.From.Node == l.env.NodeID || g.Move.To.Node == l.env.NodeID {
			return named && g.Move.To.Node == l.env.NodeID
		}
	}
	return l.env.Cluster.votesIn(l.groupID, l.env.NodeID)
}

// say proposes a note, and reports whether Dragonboat has taken it.
func (l *shardLog) say(n note) bool {
	_, err := l.env.Host.propose(l.session, n.encode(), l.env.Timing.timeout())
	return err == nil
}

// statusLocked returns the state of the log for its handover. Only run calls it.
func (l *shardLog) statusLocked(leads bool) logStatus {
	return logStatus{
		term: l.term, hasLeader: l.hasLeader, leads: leads, begun: l.begun, leaving: l.groups.isLeaving(), closing: l.closing,
	}
}

// move does this node's work in handovers. It reports whether batches are held back.
func (l *shardLog) move(leads bool, now time.Time) (held bool) {
	l.mu.Lock()
	status, notes := l.statusLocked(leads), l.notes
	l.notes = nil
	l.mu.Unlock()
	return l.handover.step(status, notes, now)
}

// handsOver reports whether a log that is closing has to wait for another node to take over.
func (l *shardLog) handsOver(leads bool, now time.Time) bool {
	l.mu.Lock()
	status := l.statusLocked(leads)
	l.mu.Unlock()
	return l.handover.handsOver(status, now)
}

// transferTo asks Dragonboat to make a node the leader, without a handover.
func (l *shardLog) transferTo(node uint64) error { return l.env.Host.transferTo(l.groupID, node) }

// replicas counts the nodes that apply the log.
func (l *shardLog) replicas() int { return l.env.Cluster.replicasIn(l.groupID) }

// otherVoters returns the nodes that vote in the group, without this one.
func (l *shardLog) otherVoters() []uint64 { return l.env.Cluster.otherVotersIn(l.groupID) }

// wantLead starts a handover from the leader of a term to this node.
func (l *shardLog) wantLead(term uint64) {
	l.handover.want(term)
	l.poke()
}

// yieldTo starts a handover from this node to another.
func (l *shardLog) yieldTo(node uint64) {
	l.handover.yieldTo(node)
	l.poke()
}
