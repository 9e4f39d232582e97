package machine

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// In a cluster whose nodes all take calls, consumers are on every node, and a change of the leader does not end them. They belong to the
// session of their node: from when its broker has joined until it leaves, or until its lease is over. The metadata group gives sessions and
// leases. When it has ended a session, the node that leads a queue removes the consumers of that session from the queue. The messages of
// a node that left by itself are back by then, so what is still there was lost with the node, and counts as failed.
//
// A log is shared from the first time on that a broker led it by these rules. The times in its commands are then those of the cluster:
// every node knows how far its clock is from them, and Clock.Ahead stays as it is.

// clusterNode is a node whose lease runs.
type clusterNode struct {
	node    uint64
	start   uint64 // differs each time that the node starts
	session uint32
	until   model.Instant // the end of its lease
	routes  uint64        // Topology.Reroutes of what it routes by
}

// members are the nodes whose brokers have joined. Only the metadata group has any.
type members struct {
	given uint32        // sessions given
	all   []clusterNode // by ascending node
	fresh uint32        // the last so many sessions went to brokers that may still wait for the time; no part of the state

	confirm bool // Topology.Reroutes are counted
}

func (l *members) find(session uint32) int {
	return slices.IndexFunc(l.all, func(m clusterNode) bool { return m.session == session })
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

// SessionsExcept returns the sessions of all nodes except one, if those may know the time of the cluster.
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

// memberVerb is what a node says to the metadata group.
type memberVerb byte

const (
	memberJoins memberVerb = iota
	memberRenews
	memberLeaves
	memberRoutes
	memberRenewsAll
)

// AppendJoin appends the command with which the broker of a node joins. start differs each time. An earlier session of the node ends. The
// answer is AnswerNumber and the number of the session.
func AppendJoin(dst []byte, node, start uint64, lease time.Duration) []byte {
	return appendJoin(dst, 0, node, start, lease)
}

// AppendRejoin is AppendJoin for a broker that knows the time of the cluster. The time 1 in the command says so, and moves nothing.
func AppendRejoin(dst []byte, node, start uint64, lease time.Duration) []byte {
	return appendJoin(dst, 1, node, start, lease)
}

// KnowsTime reports whether the broker that proposed a command to a shared metadata group knew the time of the cluster. Until then it only
// joins, and says by what it routes. A CmdRules carries no time.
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

// AppendTimeReport appends a command with which a node tells the other brokers its time. It changes no machine, so a report that comes
// late or is wrong moves no deadline. Every release can apply it: it is the renewal of a session that cannot exist, since its number lacks
// NodeSessionBit. That number holds the hours, and the lease holds the rest.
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
		now := clusterNode{node: r.Uint64(), start: r.Uint64(), routes: m.Topology.Reroutes} // it waits for those by itself
		now.until = m.Now + decodeLease(r)
		mustDecode(model.CmdMember, r.Done())
		at, had := slices.BinarySearchFunc(l.all, now.node, func(m clusterNode, node uint64) int { return cmp.Compare(m.node, node) })
		switch {
		case had && l.all[at].start == now.start: // a repeat
			l.all[at].until = max(l.all[at].until, now.until)
			return AnswerNumber + uint64(l.all[at].session), out
		case !had && len(l.all) >= model.MaxNodes:
			return AnswerTooMany, out
		case !had:
			l.all = slices.Insert(l.all, at, clusterNode{})
		}
		l.given++
		l.fresh += uint32(bit(!knowsTime))
		now.session = l.given | model.NodeSessionBit
		l.all[at] = now
		return AnswerNumber + uint64(now.session), m.sessionsChanged(out)
	case memberRenews:
		session, lease := r.Uint32(), decodeLease(r)
		mustDecode(model.CmdMember, r.Done())
		i := l.find(session)
		if i < 0 {
			return AnswerStale, out
		}
		l.all[i].until = max(l.all[i].until, m.Now+lease)
		return AnswerOK, out
	case memberRenewsAll:
		lease, except := decodeLease(r), make([]uint32, r.Count(4))
		for i := range except {
			except[i] = r.Uint32()
		}
		mustDecode(model.CmdMember, r.Done())
		for i := range l.all {
			if x := &l.all[i]; !slices.Contains(except, x.session) {
				x.until = max(x.until, m.Now+lease)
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
		return AnswerOK, m.sessionsChanged(out)
	}
	r.Fail()
	mustDecode(model.CmdMember, r.Err())
	return 0, out
}

// endLeases ends the sessions whose lease is over.
func (m *Machine) endLeases(out []Effect) []Effect {
	m.members.fresh = 0
	n := len(m.members.all)
	m.members.all = slices.DeleteFunc(m.members.all, func(x clusterNode) bool { return x.until <= m.Now })
	if len(m.members.all) < n {
		out = m.sessionsChanged(out)
	}
	return out
}

// AppendDropSession appends a command that removes all consumers of the session of a node. If they were lost with the node, each message
// that they held has failed once more. They are removed together, so that none of them gets the messages of another.
func AppendDropSession(dst []byte, at model.Instant, session uint32, lost bool) []byte {
	return wire.AppendBool(wire.AppendUint32(model.AppendHeader(dst, model.CmdDropSession, at), session), lost)
}

func (m *Machine) dropSession(r *wire.Reader, out []Effect) []Effect {
	session, lost := r.Uint32(), r.Bool()
	mustDecode(model.CmdDropSession, r.Done())
	if session&model.NodeSessionBit == 0 {
		return out
	}
	for _, q := range m.Order {
		q = m.queue(q.Def.ID)
		out = m.advance(q, q.detachAll(func(c model.ConsumerID) bool { return c.Session() == session }, lost, out))
	}
	return out
}

// Sessions appends the sessions of nodes that have consumers here.
func (m *Machine) Sessions(dst []uint32) []uint32 {
	for _, q := range m.Order {
		for _, c := range q.consumers.all {
			if session := c.id.Session(); c.id.OfNode() && !slices.Contains(dst, session) {
				dst = append(dst, session)
			}
		}
	}
	return dst
}

// AppendTo encodes the members for a snapshot: sessions given, count, then node, start, session and end of the lease of each.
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
	invariant.Check(m.Shared || l.given == 0 && len(l.all) == 0, "machine 5: %d sessions in a shard that is not shared", l.given)
	for i, x := range l.all {
		invariant.Check(x.session&model.NodeSessionBit != 0 &&
			x.session&^model.NodeSessionBit <= l.given, "machine 5: session %x of %d", x.session, l.given)
		invariant.Check(i == 0 || l.all[i-1].node < x.node, "machine 5: node %d is out of order", x.node)
	}
}
