package replicaset

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// followOwnLogs opens and closes the replicas of queues that are in no Raft group and so have a replica of their own. It serves only
// clusters that declared queues before they shared Raft groups.
func (rs *Set) followOwnLogs(ctx context.Context, t *topology.Topology, delta topology.Delta) (failed error) {
	if delta.Deletes {
		failed = rs.closeOwnLogs(t)
	}
	for def := range t.QueuesFrom(delta.FirstNew) {
		if rs.Of(def.ID) != nil || t.Group(def.ID) != 0 {
			continue
		}
		first := model.QueueDef{ID: def.ID, Settings: t.Declared(def)}
		if err := rs.open(ctx, topology.OwnLog(def.ID), func() *machine.Machine { return machine.NewQueueMachine(first, 1) }); err != nil {
			failed = errors.Join(failed, errtext.Errorf("queue %q: %w", def.Name, err))
			continue
		}
		rs.put(topology.OwnLog(def.ID), def.ID)
	}
	return failed
}

// closeOwnLogs closes the replicas of the queues that t has deleted.
func (rs *Set) closeOwnLogs(t *topology.Topology) (failed error) {
	rs.mu.Lock()
	var gone []*replica.Replica
	for id, r := range rs.queues.all {
		if !r.IsGroup && t.Deleted(id) {
			gone = append(gone, r)
			rs.queues.delete(id)
			delete(rs.numbers, r.Log.Number())
		}
	}
	rs.mu.Unlock()
	for _, r := range gone {
		failed = errors.Join(failed, r.Close(engine.ErrQueueGone))
	}
	return failed
}
