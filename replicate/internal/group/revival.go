package group

import (
	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/layout"
)

// followRevival starts the log afresh when a revival of its group has begun. The revived log may lack batches that this node has seen
// applied, so its stream would have a gap for ever. And the commands that wait may refer to deliveries that the revived log never had. So
// they all end, and the log begins a new stream. Only run calls it.
func (l *Log) followRevival() {
	g := l.env.Cluster.GroupLayout(l.groupID)
	if g.Incarnation() == l.client.Incarnation() {
		return
	}
	l.client.SetIncarnation(g.Incarnation())
	if !g.Fences(l.env.NodeID, l.streaming.firstReplica) {
		return // the node is replaying the metadata group, and has had a replica of the revived group since it started
	}
	l.streaming = streaming{firstReplica: l.streaming.firstReplica}
	l.holding = false
	l.replica.Lock()
	defer l.replica.Unlock()
	l.mu.Lock()
	var sent, unsent []*batch
	begun := l.begun
	if begun { // otherwise the node has seen nothing of the group
		sent = l.takeInFlightLocked()
		unsent = l.takeWaitingLocked()
	}
	l.stream = 0
	l.begun = false
	l.stalled = nil
	l.mu.Unlock()
	l.fail(sent, bourse.ErrUnknownOutcome)
	l.fail(unsent, bourse.ErrNoQuorum)
	if begun && !l.replica.DetachedLocked() {
		l.replica.Machine().Superseded()
	}
}

// isFenced reports whether the log has a replica that a revival has excluded from the group.
func (l *Log) isFenced() bool {
	g := l.env.Cluster.GroupLayout(l.groupID)
	if g.Incarnation() == 0 {
		return false
	}
	id := l.ReplicaID()
	return id != 0 && g.Fences(l.env.NodeID, id)
}

// SeenCommands returns how many commands the log knows its group to have applied, from a host or from a former replica.
func (l *Log) SeenCommands() uint64 { return l.client.SeenCommands() }

// pokeRevived makes the logs of revived groups look at a new layout.
func (r *Registry) pokeRevived(current *layout.Layout) {
	for _, g := range current.All() {
		if g.Revival == nil {
			continue
		}
		if l := r.Find(g.ID); l != nil {
			l.Poke()
		}
	}
}
