package replicate

import (
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// What other goroutines may know about a replica. The methods whose names end in Locked need the replica's lock.

// lock takes the lock that is held during every call of the machine and of the observer. It may be held for as long as a snapshot takes
// to restore.
func (r *replica) lock() { r.run.Lock() }

// unlock releases that lock.
func (r *replica) unlock() { r.run.Unlock() }

// stateMachine returns the machine to which the replica applies commands.
func (r *replica) stateMachine() bourse.Machine { return r.machine }

// logBodies returns the store of bodies, unless that is in memory.
func (r *replica) logBodies() (*logBodies, bool) {
	b, ok := r.bodies().(*logBodies)
	return b, ok
}

// appliedIndex returns the index of the last Raft entry that was applied.
func (r *replica) appliedIndex() uint64 { return r.index.Load() }

// appliedCommands returns how many commands this process has applied.
func (r *replica) appliedCommands() uint64 { return r.commands.Load() }

// snapshotIndex returns what appliedIndex was when the last snapshot was taken or restored.
func (r *replica) snapshotIndex() uint64 { return r.snapped.Load() }

// snapshotBytes returns the size of the last snapshot that this process has saved.
func (r *replica) snapshotBytes() int64 { return r.saved.Load() }

// bytesSinceSnapshot returns the size of the commands that were applied since the last snapshot.
func (r *replica) bytesSinceSnapshot() int64 { return r.bytes.Load() }

// isRestoring reports whether a snapshot is being restored.
func (r *replica) isRestoring() bool { return r.restoring.Load() }

// memberTable returns the last member table that was applied. It is nil if there is none, as in all groups but the metadata group.
func (r *replica) memberTable() *membership.Table { return r.table.Load() }

// needs returns what the queues ask of their groups, if this is the metadata group.
func (r *replica) needs() []engine.Need { return needsOf(r.machine) }

// closing returns a channel that is closed when Dragonboat has closed the replica.
func (r *replica) closing() <-chan struct{} { return r.closed }

// epochLocked returns the last epoch that was opened.
func (r *replica) epochLocked() uint64 { return r.position.epoch }

// commandsLocked returns the Index of the last command that the state includes. It is the same on all replicas after the same entry.
func (r *replica) commandsLocked() uint64 { return r.position.commands }

// layoutLocked returns the last layout that was applied, or nil.
func (r *replica) layoutLocked() *layout.Layout { return r.position.layout }

// foundersLocked returns the replicas with which a group begins, if this is the metadata group. nil means the founders of the cluster.
func (r *replica) foundersLocked(groupID uint64) map[uint64]string {
	return r.position.members.founders(groupID)
}

// streamLocked returns the current stream of a node, which is zero if the node has none. ok is false if there is no room for one.
func (r *replica) streamLocked(node uint64) (_ nodeStream, ok bool) {
	if s := r.position.streams.of(node); s != nil {
		return *s, true
	}
	return nodeStream{}, false
}

// hasStreamLocked reports whether a stream is the current one of some node.
func (r *replica) hasStreamLocked(id uint64) bool {
	return slices.ContainsFunc(r.position.streams[:], func(s nodeStream) bool { return s.id == id })
}

// streamNodes returns the nodes that have a stream. It takes the lock.
func (r *replica) streamNodes() (nodes []uint64) {
	r.run.Lock()
	defer r.run.Unlock()
	for _, s := range &r.position.streams {
		if s.node != 0 {
			nodes = append(nodes, s.node)
		}
	}
	return nodes
}

// detachLocked is detach for a caller that holds the lock.
func (r *replica) detachLocked() { r.detached = true }

// detachedLocked reports whether the machine is no longer called.
func (r *replica) detachedLocked() bool { return r.detached }

// retireLocked makes the replica ignore Dragonboat's calls until renew. The node calls it when it gives up its replica of the group.
func (r *replica) retireLocked() { r.retired = true }

// retiredLocked reports whether retireLocked was called since the last renew.
func (r *replica) retiredLocked() bool { return r.retired }

// resetLocked forgets the position of a retired replica, whose machine has been emptied.
func (r *replica) resetLocked() { r.position = position{} }
