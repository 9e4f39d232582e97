package machine

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Without a quorum no node can renew its lease or settle a delivery. When the quorum returns, the commands that have waited arrive in any
// order, and the first with a recent time would end the leases and deadlines of all other nodes. From RulesOutages on, an outage ends
// neither:
//
//   - The metadata group has a tick each second, so a jump of its time is an outage. The leases move with it.
//   - The delivery of a node misses its deadline only by a CmdDeadlines, which the leader of its group proposes. For a lease after an
//     outage, that command postpones the deadlines instead.
//   - The metadata group remembers the sessions that have left in order. Their deliveries count no failure, even in a group that had no
//     quorum at that time.
//   - One command removes the consumers of all lost sessions, so nodes that have died together cost a delivery one failure.

// OutageGap is how long a log must have made no progress for that to count as an outage. An election takes less. Logs depend on this value.
const OutageGap = model.Instant(2500 * time.Millisecond)

// maxLeftSessions is how many of the sessions that have left in order are remembered.
const maxLeftSessions = 256

// noteTimeJump is called when a command has advanced the time by more than OutageGap.
func (m *Machine) noteTimeJump(by model.Instant) {
	if by > flowOutageGap {
		m.resumeLateFlows()
	}
	if !m.rules.outlastsOutages() || len(m.members.all) == 0 {
		return
	}
	m.members.outageEnded = m.Now
	for i := range m.members.all {
		m.members.all[i].until += by - OutageGap // the rest lets the lease of a dead node end, however slow the ticks are
	}
}

// OutageEnded returns when the last outage of the metadata group ended, on the clock of its brokers. It is 0 if m has seen none since it
// was restored.
func (m *Machine) OutageEnded() model.Instant {
	if m.members.outageEnded == 0 {
		return 0
	}
	return m.members.outageEnded - m.Ahead
}

// RenewedSince reports whether a session has shown that its node is alive: since the given time of m, since the last outage, and since the
// last loss of another session.
func (m *Machine) RenewedSince(session uint32, since model.Instant) bool {
	i := m.members.find(session)
	return i >= 0 && m.members.all[i].renewed >= max(since, m.members.outageEnded)
}

// deadlineCheck is the CmdDeadlines that is being applied, and zero during any other command.
type deadlineCheck struct {
	upTo       model.Instant // the time of the command itself, since it may have waited through an outage
	postponeTo model.Instant
}

// ChecksDeadlines reports whether the timer of m's leader must propose AppendDeadlines in place of AppendTick.
func (m *Machine) ChecksDeadlines() bool { return m.Shared && m.rules.outlastsOutages() }

// AppendDeadlines appends a tick at which the deliveries of nodes miss their deadlines. If grace is positive, they get that much more time
// instead.
func AppendDeadlines(dst []byte, at model.Instant, grace time.Duration) []byte {
	return wire.AppendUint64(model.AppendHeader(dst, model.CmdDeadlines, at), uint64(max(grace, 0)))
}

func (m *Machine) checkDeadlines(r *wire.Reader, at model.Instant, out []Effect) []Effect {
	grace := decodeLease(r)
	mustDecode(model.CmdDeadlines, r.Done())
	m.deadlines.upTo = at + m.Ahead
	if grace > 0 {
		m.deadlines.postponeTo = m.Now + grace
	}
	out = m.tick(out)
	m.deadlines = deadlineCheck{}
	return out
}

// outlastsOutages reports whether only a CmdDeadlines ends dv. That does not hold in a queue without subscribers that is due to expire: the
// message would be deleted with it, where its deadline makes it a dead letter first (downtime.go).
func (q *Queue) outlastsOutages(dv *ledger.Delivery) bool {
	return q.rules.outlastsOutages() && dv.Holder().ID().OfNode() && q.timerCutoff() == 0
}

// noteLeft records that a session has left in order.
func (m *Machine) noteLeft(session uint32) {
	if !m.rules.outlastsOutages() {
		return
	}
	left := append(m.members.left, session)
	m.members.left = left[max(len(left)-maxLeftSessions, 0):]
}

// SessionLeft reports whether a session is known to have ended because its broker closed.
func (m *Machine) SessionLeft(session uint32) bool { return slices.Contains(m.members.left, session) }

// appendLeft appends the section of a snapshot with the sessions that have left: a count, then each, oldest first.
func (l *members) appendLeft(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(len(l.left)))
	for _, session := range l.left {
		dst = wire.AppendUint32(dst, session)
	}
	return dst
}

func (l *members) decodeLeft(r *wire.Reader) {
	for range r.Count(4) {
		l.left = append(l.left, r.Uint32())
	}
	if len(l.left) == 0 || len(l.left) > maxLeftSessions {
		r.Fail()
	}
}

// SessionOfStart returns the session that a broker has got by joining with these arguments, or 0 if that session has ended.
func (m *Machine) SessionOfStart(node, start uint64) uint32 {
	for _, x := range m.members.all {
		if x.node == node && x.start == start {
			return x.session
		}
	}
	return 0
}

// EndsDeliveries reports whether a command only ends deliveries of the node that has proposed it, so that a repeat is stale and harmless.
// decides says that it also carries a program's ack, nack or reject.
func EndsDeliveries(cmd []byte) (ends, decides bool) {
	r := wire.NewReader(cmd)
	kind := model.CommandKind(r.Byte())
	r.Uint64()
	//exhaustive:ignore
	switch kind {
	case model.CmdSettle:
		how := model.DecodeSettle(&r).Kind
		return how != model.SettleExtend, how != model.SettleExtend && how != model.SettleRelease
	case model.CmdAckUpTo:
		return true, true
	case model.CmdDetach, model.CmdLeave, model.CmdDropSession:
		return true, false
	}
	return false, false
}
