package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// This file has the layouts before taggedLayout. They are frozen: a machine writes them only while it replays a log from before
// RulesTaggedState. Decoding refuses a snapshot whose layout is not the lowest that holds its state.

const (
	plainLayout     layout = 0 // no layout is written, and none of the parts that came with RulesJobs
	ruledLayout     layout = 1
	sendersLayout   layout = 2 // the senders follow the rules
	sectionsLayout  layout = 3 // a byte says whether there are senders, and each queue ends with its sections
	jobsLayout      layout = 4 // the same, and each queue has a jobsView
	amqpLayout      layout = 5 // the same, and a message may have properties or further keys
	checkedLayout   layout = 6 // like jobsLayout, with a byte for amqpLayout, and flows for which Graph.Checked is true
	lookaheadLayout layout = 7 // like checkedLayout, and a consumer has a window
	durableLayout   layout = 8 // like checkedLayout, with state that came with RulesDurable; a consumer may have a window
	controlsLayout  layout = 9 // like durableLayout, and a message group is paused or has limits
)

// lowestLayout returns the lowest of these layouts that holds the state of m.
func (m *Machine) lowestLayout() layout {
	switch {
	case m.hasGroupControls():
		return controlsLayout
	case m.hasSectionFrom(firstDurableSection):
		return durableLayout
	case m.hasLookahead():
		return lookaheadLayout
	case m.hasCheckedFlows():
		return checkedLayout
	case bool(m.sawAMQP):
		return amqpLayout
	case m.hasJobState():
		return jobsLayout
	case m.hasSectionFrom(1):
		return sectionsLayout
	case m.senders.Used():
		return sendersLayout
	case m.hasRulesState():
		return ruledLayout
	}
	return plainLayout
}

func (m *Machine) hasSectionFrom(tag byte) bool {
	return slices.ContainsFunc(m.Order, func(q *Queue) bool { return q.hasSectionFrom(tag) })
}

// hasJobState reports whether m has state or declarations for single jobs that need RulesWorkflows.
func (m *Machine) hasJobState() bool {
	for def := range m.Topology.Queues {
		if declared := m.Topology.Declared(def); def.NeedsWorkflows() || declared.NeedsWorkflows() {
			return true
		}
	}
	return slices.ContainsFunc(m.schedules.all, func(s *model.ScheduleState) bool { return s.Message.OwnRetries() }) ||
		slices.ContainsFunc(m.Order, func(q *Queue) bool {
			return btree.Len(q.extras) > 0 || q.status.HasListed() || q.Def.NeedsWorkflows() ||
				q.dedup().NeedsWorkflows()
		})
}

// hasRulesState reports whether the snapshot needs the parts that came with RulesJobs.
func (m *Machine) hasRulesState() bool {
	return m.rules.needsLayout() || m.Topology.HasVersions() || slices.ContainsFunc(m.Order, func(q *Queue) bool {
		return q.retained != nil || q.ids.Generated() > 0 || q.lastErrors.Len() > 0 || q.groups.HasHolds()
	})
}

// appendUntagged appends what taggedLayout has in the sections of the machine.
func (m *Machine) appendUntagged(dst []byte, l layout) []byte {
	if l >= checkedLayout {
		dst = wire.AppendBool(dst, bool(m.sawAMQP))
	}
	if l >= sectionsLayout {
		dst = wire.AppendBool(dst, m.senders.Used())
	}
	if m.senders.Used() {
		dst = m.senders.AppendTo(dst)
	}
	return dst
}

func (m *Machine) decodeUntagged(r *wire.Reader, l layout) {
	m.sawAMQP = l == amqpLayout
	if l >= checkedLayout {
		m.sawAMQP = amqpFlag(r.Bool())
	}
	if l == sendersLayout || l >= sectionsLayout && r.Bool() {
		m.senders.Decode(r)
	}
}
