package replicaset

import (
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// noteStart is called when this node has learned the time of the cluster. The result is never ahead of the log, whatever the clock says.
func (m *clusterNode) noteStart() {
	started := m.env.Now() - (m.env.Clock.Own() - m.started)
	m.set.First.State.Look(func(state *machine.Machine) { m.startedInLog = min(started+state.Ahead, state.Now) })
}

// removeEndedSessions removes the consumers of ended sessions from a replica that is led here. It is called at every tick, because a
// command of a dead node may arrive late and attach a consumer.
//
// The messages of a lost session must not go to the consumers of a node that died with it, where they would count a second failure. So
// after an outage or the start of this node, lost sessions stay until each other session has renewed its lease or has ended too. That
// takes at most a lease.
func (m *clusterNode) removeEndedSessions(r *replica.Replica) {
	var sessions []uint32
	var together bool
	r.State.Look(func(state *machine.Machine) {
		if r != m.set.First && r.Leader.LeadingLocked() {
			sessions = state.Sessions(nil)
			together = state.DropsSessionsTogether()
		}
	})
	metadata, own := m.set.First.Metadata, m.NodeSession()
	var lostSessions []uint32
	inDoubt := false
	for _, session := range sessions {
		switch ended, lost := metadata.SessionEnded(session); {
		case ended && lost && together:
			lostSessions = append(lostSessions, session)
		case ended:
			_ = r.Log.Post(func(dst []byte, at model.Instant) []byte { return machine.AppendDropSession(dst, at, session, lost) })
		case session != own && !metadata.RenewedSince(session, m.startedInLog):
			inDoubt = true
		}
	}
	if len(lostSessions) > 0 && !inDoubt {
		_ = r.Log.Post(func(dst []byte, at model.Instant) []byte {
			return machine.AppendDropLostSessions(dst, at, lostSessions)
		})
	}
}

// endConsumersOf ends the consumers of this node's previous session, and removes them from their queues before the node takes calls again.
// The leaders would do that a moment later. But by then a publish that has waited for the quorum would be delivered to such a consumer, and
// would count a failure.
func (m *clusterNode) endConsumersOf(session uint32) {
	m.env.Log.Warn("this node lost its session, so the others have requeued its deliveries", "node", m.namesOf(m.node.Node())[0])
	for _, r := range m.set.All() {
		r.Consumers.LoseSession()
		if r.Consumers.MayHaveSession(session) {
			_ = r.Log.Post(func(dst []byte, at model.Instant) []byte { return machine.AppendDropSession(dst, at, session, false) })
		}
	}
}
