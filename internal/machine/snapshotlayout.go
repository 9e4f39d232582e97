package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// amqpFlag records that a machine has had a message with Properties or MoreKeys. Its snapshots then have amqpLayout. The flag stays set,
// because a machine cannot tell when the last such message has left.
type amqpFlag bool

func (c *amqpFlag) note(a *model.Attributes) {
	if a.Flags&(model.FlagProperties|model.FlagMoreKeys) != 0 {
		*c = true
	}
}

// layout says which of the optional parts a snapshot has. snapshotreleased.go has the layouts before taggedLayout.
type layout byte

// taggedLayout is the layout under RulesTaggedState. It has all parts of the earlier layouts. New state needs no further layout, but a
// section with a new tag (snapshotsections.go).
const taggedLayout layout = 10

func (m *Machine) layout() layout {
	if m.rules.writesTaggedLayout() || m.schedules.hasControls() {
		return taggedLayout
	}
	// A Raft group may get a tagged setting before it gets the rules, and has no topology whose version would announce that.
	if !m.Role.Declares() && slices.ContainsFunc(m.Order, func(q *Queue) bool { return q.Def.HasTagged() }) {
		return taggedLayout
	}
	if slices.ContainsFunc(m.Order, (*Queue).hasEarlierTTLs) { // they outlast the setting that has caused them
		return taggedLayout
	}
	if slices.ContainsFunc(m.Order, (*Queue).hasRecords) { // a history, or attempts from another log, may come before the rules
		return taggedLayout
	}
	return m.lowestLayout()
}

// appendRules appends the layout, the rules, and the sections of the machine.
func (m *Machine) appendRules(dst []byte, l layout) []byte {
	dst = append(dst, byte(l), byte(m.rules))
	if l < taggedLayout {
		return m.appendUntagged(dst, l)
	}
	return m.appendMachineSections(dst)
}

func (m *Machine) readRules(r *wire.Reader) (layout, error) {
	l, rules := layout(r.Byte()), Rules(r.Byte())
	if r.Err() == nil && (l < ruledLayout || l > taggedLayout || !rules.isKnown()) {
		return 0, errtext.Errorf("%w: snapshot of layout %d with rules %d, this binary reads layouts up to %d and rules up to %d",
			engine.ErrForeignDir, l, rules, taggedLayout, RulesLatest)
	}
	m.rules = rules
	if l < taggedLayout {
		m.decodeUntagged(r, l)
		return l, nil
	}
	return l, m.decodeMachineSections(r)
}

// A snapshot of a machine:
//
//	version   1 byte: 1, without the sections in brackets; 3; or 7, which has members too. 8 is added while a queue evicts in steps,
//	          16 if there is something in the section for clusters, 32 while the machine is paced, 64 see Machine.extended, and
//	          128 for the sections in braces, unless the layout is plainLayout
//	role      1 byte
//	now       varint
//	session   uvarint
//	{rules    see appendRules}
//	[clock    as in an open]
//	members   see members.appendTo; only in version 7
//	topology  length and bytes, see Topology.AppendTo; for RoleQueue see appendPlaced, for RoleGroup decodeAllPlaced
//	schedules see schedules.appendTo; not for these two roles
//	{versions see Topology.AppendVersions}
//	cluster   see appendReroutes, AppendGroups and receipts.appendTo; only if 16 is added to the version
//	queues    for each by ascending id:
//	          {retained see retained.appendTo}
//	          nextSeq, counters, turn, throttle, turns of publishers that wait, lifetime
//	          optional  count, then by seq: seq, ttl, start, group, first, [timed]
//	          groups    see order.head; then by position: turn, name
//	          ids       count, then by seq: key, seq, until, {generated}
//	          inbox     likewise
//	          status    with Settings.Status: see status.Index.Write
//	          {errors   count, then by number: number, text}
//	          jobs      see jobsView.write; from jobsLayout on
//	          journals  count, then by number: number, journal, started; from durableLayout on
//	          ready     count of levels, then by level: level, count, then by seq a chain, see appendDelta
//	          delayed   count, then by time: at, entry
//	          dying     count, then by seq: entry, at, reason, note
//	          consumers count, then by attachment: id, prefetch, priority, flags, lastTag, turn
//	          active    with Settings.SingleActiveConsumer: see AppendSingleActive
//	          slots     length, count of unacked deliveries in the order of their deadlines, those in the
//	                    list first: slot, index of the consumer, tag, deadline, extended, entry
//	          free      slots, the top of the stack last
//	          {holds    see groups.Set.AppendHolds}
//	          eviction  inSteps, levels, from; only if 8 is added to the version
//	          sections  see snapshotsections.go; from sectionsLayout on
//	pace      see appendPace; only if 32 is added to the version
//
// Timers, sums and lists by consumer follow from this. Equal states give equal bytes, and bytes that are not in the order in which a
// machine writes them do not decode.
const (
	snapshotVersion  = 1
	snapshotTimed    = snapshotVersion | 2 // for a state in which times of day matter
	snapshotShared   = snapshotTimed | 4   // for a log to which all nodes propose
	snapshotEvicts   = 8                   // a flag that may be added to any of the three, as may those below
	snapshotCluster  = 16
	snapshotPaced    = 32
	snapshotExtended = 64
	snapshotRuled    = 128
	snapshotAdded    = snapshotEvicts | snapshotCluster | snapshotPaced | snapshotExtended | snapshotRuled
)

// clustered reports whether the snapshot must have the section for clusters.
func (m *Machine) clustered() bool {
	return m.members.confirm || m.Topology.HasGroups() || !m.receipts.isEmpty()
}

// timed reports whether the snapshot must hold the Clock, and mark the messages that wait for a time of day.
func (m *Machine) timed() bool {
	return m.Shared || m.Clock != Clock{} ||
		slices.ContainsFunc(m.Order, func(q *Queue) bool { return q.timed > 0 }) ||
		slices.ContainsFunc(m.schedules.all, func(a *model.ScheduleState) bool { return a.Back })
}

// extended reports whether a queue has, or was declared with, settings that the first layouts cannot hold.
func (m *Machine) extended() bool {
	for def := range m.Topology.Queues {
		if declared := m.Topology.Declared(def); def.Extended() || declared.Extended() {
			return true
		}
	}
	return slices.ContainsFunc(m.Order, func(q *Queue) bool { return q.Def.Extended() })
}

// evictsInSteps reports whether the snapshot must say how each queue evicts.
func (m *Machine) evictsInSteps() bool {
	return slices.ContainsFunc(m.Order, func(q *Queue) bool { return q.eviction.inSteps })
}
