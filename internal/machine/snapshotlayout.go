package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// amqpFlag records that a machine has had a message with Properties or MoreKeys. Its snapshots then have amqpLayout, so that an earlier
// release refuses them and does not mistake the messages for corrupt ones. The flag stays set, because a machine cannot tell when the last
// such message has left.
type amqpFlag bool

func (c *amqpFlag) note(a *model.Attributes) {
	if a.Flags&(model.FlagProperties|model.FlagMoreKeys) != 0 {
		*c = true
	}
}

// hasRulesState reports whether the snapshot needs the sections that came with RulesJobs.
func (m *Machine) hasRulesState() bool {
	if m.rules != RulesFirst || m.Topology.HasVersions() || m.senders.used || m.sectioned() {
		return true
	}
	for _, q := range m.Order {
		if q.retained != nil || btree.Len(q.ids.generated) > 0 || btree.Len(q.lastErrors) > 0 || q.holds != nil {
			return true
		}
	}
	return false
}

// The layouts of the sections that came with RulesJobs and later. The first byte of a snapshot has no bit left, so each newer format adds a
// layout.
const (
	ruledLayout     = 1
	sendersLayout   = 2 // the senders follow the rules
	sectionsLayout  = 3 // a byte says whether there are senders, and each queue ends with its sections
	jobsLayout      = 4 // the same, and each queue has a jobsView
	amqpLayout      = 5 // the same, and a message may have properties or further keys
	checkedLayout   = 6 // like jobsLayout, with a byte for amqpLayout, and flows for which Graph.Checked is true
	lookaheadLayout = 7 // like checkedLayout, and a consumer has a window
	durableLayout   = 8 // like checkedLayout, with state that came with RulesDurable; a consumer may have a window
	controlsLayout  = 9 // like durableLayout, and a message group is paused or has limits
	latestLayout    = controlsLayout
)

// hasDurableState reports whether the snapshot needs durableLayout or a later one.
func (m *Machine) hasDurableState() bool {
	return slices.ContainsFunc(m.Order, func(q *Queue) bool {
		return slices.ContainsFunc(sections, func(s section) bool { return s.tag >= firstDurableSection && s.has(q) })
	})
}

func (m *Machine) appendRules(dst []byte, sectioned, jobs bool) []byte {
	switch {
	case m.hasGroupControls():
		dst = wire.AppendBool(wire.AppendBool(append(dst, controlsLayout, byte(m.rules)), bool(m.sawAMQP)), m.senders.used)
	case m.hasDurableState():
		dst = wire.AppendBool(wire.AppendBool(append(dst, durableLayout, byte(m.rules)), bool(m.sawAMQP)), m.senders.used)
	case m.hasLookahead():
		dst = wire.AppendBool(wire.AppendBool(append(dst, lookaheadLayout, byte(m.rules)), bool(m.sawAMQP)), m.senders.used)
	case m.hasCheckedFlows():
		dst = wire.AppendBool(wire.AppendBool(append(dst, checkedLayout, byte(m.rules)), bool(m.sawAMQP)), m.senders.used)
	case bool(m.sawAMQP):
		dst = wire.AppendBool(append(dst, amqpLayout, byte(m.rules)), m.senders.used)
	case jobs:
		dst = wire.AppendBool(append(dst, jobsLayout, byte(m.rules)), m.senders.used)
	case sectioned:
		dst = wire.AppendBool(append(dst, sectionsLayout, byte(m.rules)), m.senders.used)
	case m.senders.used:
		dst = append(dst, sendersLayout, byte(m.rules))
	default:
		dst = append(dst, ruledLayout, byte(m.rules))
	}
	if m.senders.used {
		dst = m.senders.appendTo(dst)
	}
	return dst
}

func (m *Machine) readRules(r *wire.Reader) error {
	layout, rules := r.Byte(), Rules(r.Byte())
	if r.Err() == nil && (layout < ruledLayout || layout > latestLayout || rules > RulesLatest) {
		return errtext.Errorf("%w: snapshot of layout %d with rules %d, this binary reads layouts up to %d and rules up to %d",
			engine.ErrForeignDir, layout, rules, latestLayout, RulesLatest)
	}
	m.rules = rules
	m.readsSections = layout >= sectionsLayout
	m.readsJobs = layout >= jobsLayout
	m.sawAMQP = layout == amqpLayout
	m.SawLookahead = layout == lookaheadLayout
	m.readsDurable = layout >= durableLayout
	m.readsControls = layout == controlsLayout
	if layout >= checkedLayout {
		m.sawAMQP = amqpFlag(r.Bool())
	}
	if layout == sendersLayout || m.readsSections && r.Bool() {
		m.senders.decode(r)
	}
	return nil
}

// A snapshot of a machine:
//
//	version   1 byte: 1, without the sections in brackets; 3; or 7, which has members too. 8 is added while a queue evicts in steps,
//	          16 if there is something in the section for clusters, 32 while the machine is paced, 64 see Machine.extended, and
//	          128 for the sections in braces, see Machine.hasRulesState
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
//	          groups    see groups.head; then by position: turn, name
//	          ids       count, then by seq: key, seq, until, {generated}
//	          inbox     likewise
//	          status    with Settings.Status: see statuses.write
//	          {errors   count, then by number: number, text}
//	          jobs      see jobsView.write; only with jobsLayout
//	          journals  count, then by number: number, journal, started; from durableLayout on
//	          ready     count of levels, then by level: level, count, then by seq a chain, see appendDelta
//	          delayed   count, then by time: at, entry
//	          dying     count, then by seq: entry, at, reason, note
//	          consumers count, then by attachment: id, prefetch, priority, flags, lastTag, turn
//	          active    with Settings.SingleActiveConsumer: see appendSingleActive
//	          slots     length, count of unacked deliveries in the order of their deadlines, those in the
//	                    list first: slot, index of the consumer, tag, deadline, extended, entry
//	          free      slots, the top of the stack last
//	          {holds    see holds.appendTo}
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

// timed reports whether the snapshot must hold the Clock, and mark the messages that wait for a time of day. If not, older releases can
// read the snapshot.
func (m *Machine) timed() bool {
	return m.Shared || m.Clock != Clock{} ||
		slices.ContainsFunc(m.Order, func(q *Queue) bool { return q.timed > 0 }) ||
		slices.ContainsFunc(m.schedules.all, func(a *model.ScheduleState) bool { return a.Back })
}

// extended reports whether a queue has, or was declared with, settings that older releases cannot read. The version of the snapshot must
// say so, or those releases would mistake it for a corrupt one.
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

// hasJobState reports whether m has state or declarations for single jobs that need RulesWorkflows. Earlier releases must refuse such a
// snapshot for its layout, and not mistake it for a corrupt one.
func (m *Machine) hasJobState() bool {
	if bool(m.sawAMQP) || m.hasCheckedFlows() || m.hasLookahead() || m.hasDurableState() { // their layouts include jobsLayout
		return true
	}
	for def := range m.Topology.Queues {
		if declared := m.Topology.Declared(def); def.WorkflowField() != "" || declared.WorkflowField() != "" {
			return true
		}
	}
	return slices.ContainsFunc(m.schedules.all, func(s *model.ScheduleState) bool { return s.Message.OwnRetries() }) ||
		slices.ContainsFunc(m.Order, func(q *Queue) bool {
			return btree.Len(q.extras) > 0 || q.status != nil && btree.Len(q.status.listing) > 0 || q.Def.WorkflowField() != "" ||
				q.dedup().WorkflowField() != ""
		})
}

// sectioned reports whether the snapshot needs sectionsLayout or a later one.
func (m *Machine) sectioned() bool {
	return m.hasJobState() || slices.ContainsFunc(m.Order, func(q *Queue) bool {
		return slices.ContainsFunc(sections, func(s section) bool { return s.has(q) })
	})
}
