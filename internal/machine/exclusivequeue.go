package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// abandoned reports whether session belongs to a node that has left the cluster or lost its lease.
func (m *Machine) abandoned(session model.SessionID) bool {
	return m.Shared && m.members.find(uint32(session)) < 0
}

// mayOwn refuses to create an exclusive queue if its node has lost its session while the declaration was in flight.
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
