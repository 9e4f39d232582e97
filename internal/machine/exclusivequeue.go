package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// abandoned reports whether the exclusive queues of a session have lost their node.
func (m *Machine) abandoned(session model.SessionID) bool {
	return m.Shared && m.members.find(uint32(session)) < 0
}

// mayOwn refuses an exclusive queue whose node has lost its session while the declaration was on its way.
func (m *Machine) mayOwn(session model.SessionID, created []model.QueueDef) error {
	if m.abandoned(session) && slices.ContainsFunc(created, func(def model.QueueDef) bool { return def.Exclusive }) {
		return errtext.Errorf("%w: this node lost contact with the cluster and cannot own an exclusive queue now", engine.ErrNoQuorum)
	}
	return nil
}

// sessionsChanged deletes the exclusive queues of sessions that have ended, and tells the broker.
func (m *Machine) sessionsChanged(out []Effect) []Effect {
	had := m.Topology
	for id, owner := range had.Owners {
		if def, _ := had.QueueByID(id); m.abandoned(owner) {
			out = m.deleteQueue(def, out)
		}
	}
	return append(out, Effect{Kind: EffectMembers})
}
