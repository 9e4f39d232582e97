package machine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: a change of a queue is a command like others. Method: each field of Queue is tried; snapshots with changes in them.

// An update survives the snapshot of a machine, with the topology or with a single queue.
func TestUpdateInSnapshots(t *testing.T) {
	q := model.Settings{Name: "q"}
	for _, role := range []Role{RoleAll, RoleQueue} {
		top := declared(t, q)
		def, _ := top.Queue("q")
		if role == RoleQueue {
			top = topology.OfQueue(def)
		}
		m := NewMachine(role, top)
		q.Priorities = 4
		cmd := AppendUpdate(nil, 1, 0, q)
		if role == RoleQueue {
			cmd = AppendQueueUpdate(nil, 1, model.QueueDef{ID: def.ID, Settings: q}, 9)
		}
		res, _ := m.Apply(1, cmd, nil)
		require.EqualValues(t, AnswerOK, res.Answer.Code)
		m.Check()
		b := m.AppendTo(nil)
		again, err := DecodeMachine(b, func(logapi.Ref) {})
		require.NoError(t, err)
		again.Check()
		require.Equal(t, b, again.AppendTo(nil))
		require.Equal(t, 4, again.Queues[def.ID].Def.Priorities)
		require.Equal(t, m.Order[0].Revision, again.Order[0].Revision)
		require.Equal(t, m.Topology.Revision(def.ID), again.Topology.Revision(def.ID))
		require.True(t, m.updatedHere(m.Queues[def.ID]))
		require.True(t, again.updatedHere(again.Queues[def.ID]))
	}
}
