package replicaset

import (
	"slices"

	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// noteStart is called when this node has learned the time of the cluster. The result is never ahead of the log, whatever the clock says.
func (m *clusterNode) noteStart() {
	started := m.env.Now() - (m.env.Clock.Own() - m.started)
	m.set.First.State.Look(func(state *machine.Machine) { m.startedInLog = min(started+state.Ahead, state.Now) })
}

// maxHeldLeases is for how many leases lost sessions may wait for others. Nodes that crash in turn would otherwise hold them for ever.
const maxHeldLeases = 2

// heldSessions says since when the ended sessions of a replica have been waiting, on the scale of leaseNow.
type heldSessions map[endedIn]model.Instant

// endedIn stands for the sessions of a replica that have left in order, or for those that were lost.
type endedIn struct {
	replica *replica.Replica
	left    bool
}

// since returns now if those sessions have not been waiting.
func (h heldSessions) since(sessions endedIn, now model.Instant) model.Instant {
	if since, ok := h[sessions]; ok {
		return since
	}
	return now
}

// removeEndedSessions removes the consumers of ended sessions from the replicas that are led here. It is called at every tick, because a
// command of a dead node may arrive late and attach a consumer. before is the result of the previous call.
//
// The messages of a lost session must not go to the consumers of another dead node, where they would count a second failure. So lost
// sessions stay until each other session in the replica has ended too, or has been renewed since the last loss, the last outage and the
// start of this node. The nodes renew as soon as they see a loss, so that takes a round trip if they all live, and otherwise a lease.
//
// A session that has left in order still has consumers only if their group had no quorum then. Its node may have kept acks for them, so
// they stay for half a lease. That is less than the grace that their deadlines get after an outage.
func (m *clusterNode) removeEndedSessions(before heldSessions) heldSessions {
	held, now := heldSessions{}, m.leaseNow()
	for _, r := range m.set.All() {
		if r == m.set.First || !r.Leader.Elected() {
			continue
		}
		found := m.classifySessions(r)
		left, lost := endedIn{replica: r, left: true}, endedIn{replica: r}
		for _, session := range found.left {
			held[left] = before.since(left, now)
			if now-held[left] >= model.Instant(m.node.Lease())/2 {
				_ = r.Log.Post(func(dst []byte, at model.Instant) []byte { return machine.AppendDropSession(dst, at, session, false) })
			}
		}
		since := before.since(lost, now)
		switch {
		case len(found.lost) == 0:
		case !found.together:
			for _, session := range found.lost {
				dropLost(r, session)
			}
		case found.inDoubt && now-since < maxHeldLeases*model.Instant(m.node.Lease()):
			held[lost] = since
		default:
			dropLost(r, found.lost...)
		}
	}
	return held
}

func dropLost(r *replica.Replica, sessions ...uint32) {
	_ = r.Log.Post(func(dst []byte, at model.Instant) []byte { return machine.AppendDropLostSessions(dst, at, sessions) })
}

// replicaSessions is what the metadata group knows of the sessions that have consumers in a replica.
type replicaSessions struct {
	left, lost []uint32 // those that have ended in order, and the others that have ended
	inDoubt    bool     // the node of one that has not ended may be dead
	together   bool     // see machine.Machine.DropsSessionsTogether
}

func (m *clusterNode) classifySessions(r *replica.Replica) (found replicaSessions) {
	var sessions []uint32
	r.State.Look(func(state *machine.Machine) {
		if r.Leader.LeadingLocked() {
			sessions = state.Sessions(nil)
			found.together = state.DropsSessionsTogether()
		}
	})
	own := m.NodeSession()
	m.set.First.State.Look(func(metadata *machine.Machine) {
		for _, session := range sessions {
			switch {
			case metadata.SessionLeft(session):
				found.left = append(found.left, session)
			case metadata.SessionEnded(session):
				found.lost = append(found.lost, session)
			case session != own && !metadata.RenewedSince(session, m.startedInLog):
				found.inDoubt = true
			}
		}
	})
	return found
}

// followDoubts wakes run when a session was lost, so that it renews the lease, and when others have renewed theirs, so that it removes the
// lost session. The caller holds the lock of the metadata group.
func (m *clusterNode) followDoubts(metadata *machine.Machine) {
	if inDoubt := metadata.SessionsInDoubt(); !slices.Equal(inDoubt, m.inDoubt) {
		m.inDoubt = inDoubt
		m.wake()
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
