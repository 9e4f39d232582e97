package machine

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// In a cluster whose nodes all take calls, every node has consumers, and a change of leader does not end them. They belong to the session
// of their node, which lasts from when its broker joins until it leaves or its lease expires. The metadata group issues sessions and
// leases. When it has ended a session, the leader of each queue removes that session's consumers. A node that leaves in order has requeued
// its messages by then, so the messages that remain were lost with the node, and count a failure.
//
// A log is shared once a broker has led it with a CmdLead. From then on, its commands carry the time of the cluster: every node knows the
// offset of its own clock, and Clock.Ahead no longer changes.

// clusterNode is a node with a valid lease.
type clusterNode struct {
	node    uint64
	start   uint64 // differs each time that the node starts
	session uint32
	until   model.Instant // the end of its lease
	routes  uint64        // the Topology.Reroutes of the topology that it routes by
	// renewed is when it last joined or renewed its lease; not part of the state. until does not tell, since outages and new leaders move it.
	renewed model.Instant
}

// atNextTick is clusterNode.renewed of a session that has begun since the last tick. After an outage, a node joins before the time jumps.
const atNextTick = model.Instant(math.MaxInt64)

// beforeLoss is clusterNode.renewed of a session that has not been renewed since another one was lost. Its node may have died too.
const beforeLoss = model.Instant(-1)

func (n *clusterNode) renew(now, until model.Instant) {
	n.until = max(n.until, until)
	n.renewed = now
}

// members are the nodes whose brokers have joined. Only the metadata group has any.
type members struct {
	given uint32        // how many sessions have been issued
	all   []clusterNode // by ascending node
	fresh uint32        // how many of the newest sessions may not know the cluster's time yet; not part of the state

	left        []uint32      // the latest sessions that have left in order, see outage.go
	outageEnded model.Instant // not part of the state

	confirm bool // Topology.Reroutes is being counted
}

func (l *members) find(session uint32) int {
	return slices.IndexFunc(l.all, func(m clusterNode) bool { return m.session == session })
}

// noteLoss is called when a session has ended other than by leaving.
func (l *members) noteLoss() {
	for i := range l.all {
		l.all[i].renewed = beforeLoss
	}
}

// SessionsInDoubt returns the sessions that have not been renewed since another one was lost.
func (m *Machine) SessionsInDoubt() (sessions []uint32) {
	for _, x := range m.members.all {
		if x.renewed == beforeLoss {
			sessions = append(sessions, x.session)
		}
	}
	return sessions
}

// SessionEnded reports whether the session of a node has ended, as far as this machine knows.
func (m *Machine) SessionEnded(session uint32) bool {
	return session&^model.NodeSessionBit <= m.members.given && m.members.find(session) < 0
}

// Leases calls f for each node that has a session, by ascending node. Sessions count from 1, and until is the end of the lease.
func (m *Machine) Leases(f func(node uint64, session uint32, until model.Instant)) {
	for _, x := range m.members.all {
		f(x.node, x.session&^model.NodeSessionBit, x.until)
	}
}

// SessionsExcept returns the sessions of the other nodes that may know the time of the cluster.
func (m *Machine) SessionsExcept(node uint64) (sessions []uint32) {
	for _, x := range m.members.all {
		if x.node != node && x.session&^model.NodeSessionBit <= m.members.given-m.members.fresh {
			sessions = append(sessions, x.session)
		}
	}
	return sessions
}

func decodeLease(r *wire.Reader) model.Instant {
	lease := model.Instant(r.Uint64())
	if lease < 0 || lease > model.Instant(model.MaxDelay) {
		r.Fail()
		return 0
	}
	return lease
}

// memberVerb is the operation of a CmdMember.
type memberVerb byte

const (
	memberJoins memberVerb = iota
	memberRenews
	memberLeaves
	memberRoutes
	memberRenewsAll
)

// AppendJoin appends the command with which the broker of a node joins. start differs for each start of the node. If the node has a
// session with that start, its lease is renewed. Any other session of the node ends. The answer is AnswerNumber plus the number of the
// session.
func AppendJoin(dst []byte, node, start uint64, lease time.Duration) []byte {
	return appendJoin(dst, 0, node, start, lease)
}

// AppendRejoin is AppendJoin for a broker that knows the time of the cluster. It marks that by the time 1 in the command, which is too
// early to advance any clock.
func AppendRejoin(dst []byte, node, start uint64, lease time.Duration) []byte {
	return appendJoin(dst, 1, node, start, lease)
}

// KnowsTime reports whether the broker that proposed a command to a shared metadata group knew the time of the cluster. A broker that does
// not know it yet only joins and confirms its routing. A CmdRules carries no time.
func KnowsTime(cmd []byte) bool {
	r := wire.NewReader(cmd)
	kind, at, verb := model.CommandKind(r.Byte()), r.Uint64(), memberVerb(r.Byte())
	return kind != model.CmdRules && (kind != model.CmdMember || at != 0 || verb != memberJoins && verb != memberRoutes)
}

func appendJoin(dst []byte, at model.Instant, node, start uint64, lease time.Duration) []byte {
	dst = append(model.AppendHeader(dst, model.CmdMember, at), byte(memberJoins))
	return wire.AppendUint64(wire.AppendUint64(wire.AppendUint64(dst, node), start), uint64(lease))
}

// AppendRenewLease appends the command with which a node renews its lease. The answer is AnswerStale if its session has ended.
func AppendRenewLease(dst []byte, session uint32, lease time.Duration) []byte {
	dst = append(model.AppendHeader(dst, model.CmdMember, 0), byte(memberRenews))
	return wire.AppendUint64(wire.AppendUint32(dst, session), uint64(lease))
}

// AppendRenewAll appends a command that renews the leases of all sessions except some. It needs RulesPlacement.
func AppendRenewAll(dst []byte, lease time.Duration, except []uint32) []byte {
	dst = append(model.AppendHeader(dst, model.CmdMember, 0), byte(memberRenewsAll))
	dst = wire.AppendUvarint(wire.AppendUint64(dst, uint64(lease)), uint64(len(except)))
	for _, session := range except {
		dst = wire.AppendUint32(dst, session)
	}
	return dst
}

// AllSessions returns the sessions of nodes that have not ended.
func (m *Machine) AllSessions() (sessions []uint32) {
	for _, x := range m.members.all {
		sessions = append(sessions, x.session)
	}
	return sessions
}

// reportUnit splits the time of a report into two numbers that fit the fields of a renewal.
const reportUnit = model.Instant(time.Hour)

// AppendTimeReport appends a command with which a node tells the other brokers its time. The command changes no machine, so a late or wrong
// report moves no deadline. Every release can apply it, because it is encoded as the renewal of a session that cannot exist: the session's
// number lacks NodeSessionBit. That number holds the hours, and the lease holds the rest.
func AppendTimeReport(dst []byte, now model.Instant) []byte {
	now = max(now, 0)
	return AppendRenewLease(dst, uint32(now/reportUnit), time.Duration(now%reportUnit))
}

// ReportedTime returns the time in a command of AppendTimeReport. ok is false for any other command.
func ReportedTime(cmd []byte) (now model.Instant, ok bool) {
	r := wire.NewReader(cmd)
	kind, _, verb := model.CommandKind(r.Byte()), r.Uint64(), memberVerb(r.Byte())
	if kind != model.CmdMember || verb != memberRenews {
		return 0, false
	}
	hours := r.Uint32()
	if hours&model.NodeSessionBit != 0 {
		return 0, false
	}
	return model.Instant(hours)*reportUnit + model.Instant(r.Uint64()), true
}

// CarriesTime reports whether a command to a shared metadata group has the time of the cluster in it. Joins and renewals do not.
func CarriesTime(cmd []byte) bool { return KnowsTime(cmd) && TimeOf(cmd) > 1 }

// AppendLeave appends the command with which a node ends its session.
func AppendLeave(dst []byte, session uint32) []byte {
	return wire.AppendUint32(append(model.AppendHeader(dst, model.CmdMember, 0), byte(memberLeaves)), session)
}

func (m *Machine) member(r *wire.Reader, knowsTime bool, out []Effect) (uint64, []Effect) {
	l := &m.members
	if knowsTime {
		l.fresh = 0
	}
	switch memberVerb(r.Byte()) {
	case memberJoins:
		// a joining node catches up with those by itself
		now := clusterNode{node: r.Uint64(), start: r.Uint64(), routes: m.Topology.Reroutes}
		now.until = m.Now + decodeLease(r)
		mustDecode(model.CmdMember, r.Done())
		at, had := slices.BinarySearchFunc(l.all, now.node, func(m clusterNode, node uint64) int { return cmp.Compare(m.node, node) })
		switch {
		case had && l.all[at].start == now.start:
			l.all[at].renew(m.Now, now.until)
			return AnswerNumber + uint64(l.all[at].session), out
		case !had && len(l.all) >= model.MaxNodes:
			return AnswerTooMany, out
		case !had:
			l.all = slices.Insert(l.all, at, clusterNode{})
		default:
			l.noteLoss()
		}
		l.given++
		l.fresh += uint32(bit(!knowsTime))
		now.session = l.given | model.NodeSessionBit
		now.renewed = m.Now
		if !knowsTime {
			now.renewed = atNextTick
		}
		l.all[at] = now
		return AnswerNumber + uint64(now.session), m.sessionsChanged(out)
	case memberRenews:
		session, lease := r.Uint32(), decodeLease(r)
		mustDecode(model.CmdMember, r.Done())
		i := l.find(session)
		if i < 0 {
			return AnswerStale, out
		}
		l.all[i].renew(m.Now, m.Now+lease)
		return AnswerOK, out
	case memberRenewsAll:
		lease, except := decodeLease(r), make([]uint32, r.Count(4))
		for i := range except {
			except[i] = r.Uint32()
		}
		mustDecode(model.CmdMember, r.Done())
		for i := range l.all {
			if x := &l.all[i]; !slices.Contains(except, x.session) {
				x.renew(m.Now, m.Now+lease)
			}
		}
		return AnswerOK, out
	case memberRoutes:
		node, reroutes := r.Uint64(), r.Uvarint()
		mustDecode(model.CmdMember, r.Done())
		l.routes(node, reroutes)
		return AnswerOK, append(out, Effect{Kind: EffectMembers})
	case memberLeaves:
		session := r.Uint32()
		mustDecode(model.CmdMember, r.Done())
		i := l.find(session)
		if i < 0 {
			return AnswerStale, out
		}
		l.all = slices.Delete(l.all, i, i+1)
		m.noteLeft(session)
		return AnswerOK, m.sessionsChanged(out)
	}
	r.Fail()
	mustDecode(model.CmdMember, r.Err())
	return 0, out
}

// endLeases ends the sessions whose lease is over.
func (m *Machine) endLeases(out []Effect) []Effect {
	m.members.fresh = 0
	for i := range m.members.all {
		x := &m.members.all[i]
		x.renewed = min(x.renewed, m.Now)
	}
	n := len(m.members.all)
	m.members.all = slices.DeleteFunc(m.members.all, func(x clusterNode) bool { return x.until <= m.Now })
	if len(m.members.all) < n {
		m.members.noteLoss()
		out = m.sessionsChanged(out)
	}
	return out
}

// AppendDropSession appends a command that removes all consumers of the session of a node. If they were lost with the node, each of their
// unacked messages counts a failure. They are removed together, so that none of them gets the messages of another.
func AppendDropSession(dst []byte, at model.Instant, session uint32, lost bool) []byte {
	return wire.AppendBool(wire.AppendUint32(model.AppendHeader(dst, model.CmdDropSession, at), session), lost)
}

// AppendDropLostSessions is AppendDropSession for one or more lost sessions. More than one need DropsSessionsTogether.
func AppendDropLostSessions(dst []byte, at model.Instant, sessions []uint32) []byte {
	dst = AppendDropSession(dst, at, sessions[0], true)
	for _, session := range sessions[1:] {
		dst = wire.AppendUint32(dst, session)
	}
	return dst
}

// DropsSessionsTogether reports whether all replicas of m can apply a command that removes several sessions.
func (m *Machine) DropsSessionsTogether() bool { return m.rules.outlastsOutages() }

func (m *Machine) dropSession(r *wire.Reader, out []Effect) []Effect {
	sessions := []uint32{r.Uint32()}
	lost := r.Bool()
	for range r.Len() / 4 {
		sessions = append(sessions, r.Uint32())
	}
	mustDecode(model.CmdDropSession, r.Done())
	if sessions[0]&model.NodeSessionBit == 0 {
		return out
	}
	gone := func(c model.ConsumerID) bool { return c.OfNode() && slices.Contains(sessions, c.Session()) }
	for _, q := range m.Order {
		q = m.queue(q.Def.ID)
		out = m.advance(q, q.leaveAll(gone, lost, out))
	}
	return out
}

// Sessions appends the sessions of nodes that have consumers here, other than unclaimed ones.
func (m *Machine) Sessions(dst []uint32) []uint32 {
	for _, q := range m.Order {
		for _, c := range q.consumers.All() {
			if session := c.ID().Session(); c.ID().OfNode() && !c.Unclaimed() && !slices.Contains(dst, session) {
				dst = append(dst, session)
			}
		}
	}
	return dst
}

// appendTo encodes the members for a snapshot: the sessions issued, a count, then node, start, session and end of lease for each.
func (l *members) appendTo(dst []byte) []byte {
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(l.given)), uint64(len(l.all)))
	for _, m := range l.all {
		dst = wire.AppendUint64(wire.AppendUint64(dst, m.node), m.start)
		dst = wire.AppendVarint(wire.AppendUint32(dst, m.session), int64(m.until))
	}
	return dst
}

func decodeMembers(r *wire.Reader) (l members) {
	l.given = model.DecodeUint32(r)
	for range r.Count(21) {
		m := clusterNode{node: r.Uint64(), start: r.Uint64(), session: r.Uint32(), until: model.Instant(r.Varint())}
		if n := len(l.all); n >= model.MaxNodes || n > 0 && l.all[n-1].node >= m.node || l.find(m.session) >= 0 ||
			m.session&model.NodeSessionBit == 0 || m.session&^model.NodeSessionBit > l.given {
			r.Fail()
			return members{}
		}
		l.all = append(l.all, m)
	}
	return l
}

func (m *Machine) checkMembers() {
	l := &m.members
	invariant.Check(m.Shared || l.given == 0 && len(l.all) == 0, "machine 5: %d sessions in a log that is not shared", l.given)
	for i, x := range l.all {
		invariant.Check(x.session&model.NodeSessionBit != 0 &&
			x.session&^model.NodeSessionBit <= l.given, "machine 5: session %x of %d", x.session, l.given)
		invariant.Check(i == 0 || l.all[i-1].node < x.node, "machine 5: node %d is out of order", x.node)
	}
}
