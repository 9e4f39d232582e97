package rebalance

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/layout"
)

// Demoter does a node's own part of its demotion: it hands over the groups that the node leads, and renames each replica once its group
// has removed the old id. Its methods may be called concurrently.
type Demoter struct {
	env  ReconcilerEnv
	wake func() // makes the node call Step soon

	mu     sync.Mutex // guards groups; leaf
	groups map[uint64]*demotion
}

// demotion is the state of a demotion in one group.
type demotion struct {
	mover
	id    uint64      // the new replica id
	added atomic.Bool // a message for that id has arrived, so the group has removed the old one
}

// NewDemoter returns the demoter of a node.
func NewDemoter(env ReconcilerEnv, wake func()) *Demoter {
	return &Demoter{env: env, wake: wake, groups: map[uint64]*demotion{}}
}

// pending returns the state of a group whose replica has yet to get the given id, and otherwise nil.
func (d *Demoter) pending(groupID, id uint64) *demotion {
	l := d.env.Groups.Hosted(groupID)
	if l == nil || groupID != 1 && d.env.Cluster.Placed() || d.env.Cluster.ReplicaID(groupID) == id {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	state := d.groups[groupID]
	if state == nil || state.id != id || state.log != l {
		state = &demotion{mover: mover{env: &d.env, log: l}, id: id}
		d.groups[groupID] = state
	}
	return state
}

// Filter watches the incoming messages during a demotion. It keeps an old replica from applying its own removal, for the reason that
// Reconciler.HideOwnRemoval gives.
func (d *Demoter) Filter(all []pb.Message) []pb.Message {
	id, demoting := d.env.Cluster.DemotedReplicaID()
	if !demoting {
		return all
	}
	for i := range all {
		m := &all[i]
		if m.Type != pb.Replicate && m.Type != pb.Heartbeat {
			continue
		}
		switch state := d.pending(m.ShardID, id); {
		case state == nil:
		case m.To != id:
			state.hideRemoval(m)
		case state.added.CompareAndSwap(false, true):
			d.wake()
		}
	}
	return all
}

// Step starts what is due, and does not wait for it.
func (d *Demoter) Step() {
	if !d.env.Host.Running() {
		return
	}
	id, demoting := d.env.Cluster.DemotedReplicaID()
	if id == 0 {
		return
	}
	for _, l := range d.env.Groups.AllHosted() {
		state := d.pending(l.ID(), id)
		if state == nil || !l.TryLockReplica() {
			continue
		}
		// A rename may just have ended, and a table from before the last demotion must not undo that one.
		if l.IsClosing() || !d.env.Cluster.Supersedes(id, l.ReplicaID()) {
			l.UnlockReplica()
			continue
		}
		if demoting && !state.added.Load() {
			d.yield(state)
			l.UnlockReplica()
			continue
		}
		d.env.Stopper.Go(func() { // it ends with the stopper's context; Close waits for it
			defer l.UnlockReplica()
			d.rename(d.env.Stopper.Context(), l, id)
		})
	}
}

// yield hands over a group that this node leads, since the coordinator does not remove a leader.
func (d *Demoter) yield(state *demotion) {
	if leader, _ := state.log.LedBy(); leader != d.env.NodeID {
		return
	}
	var voters []layout.Slot
	for _, node := range state.log.OtherVoters() {
		voters = append(voters, layout.Slot{Node: node})
	}
	state.yield(voters)
}

func (d *Demoter) rename(ctx context.Context, l *group.Log, id uint64) {
	if err := l.RenameReplica(ctx, id); err != nil && ctx.Err() == nil && !errors.Is(err, bourse.ErrClosed) {
		d.env.Exit(fmt.Errorf("replicate: give up the vote in Raft group %d: %w", l.ID(), err))
	}
}
