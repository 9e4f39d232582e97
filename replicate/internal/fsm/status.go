package fsm

import (
	"slices"

	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/bodystore"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// This file has the methods by which other goroutines observe and control a replica. Those whose names end in Locked need the replica's
// lock.

// Lock takes the lock that is held during every call of the machine and of the observer. It may be held for as long as a snapshot takes
// to restore.
func (r *Replica) Lock() { r.mu.Lock() }

// Unlock releases that lock.
func (r *Replica) Unlock() { r.mu.Unlock() }

// Machine returns the machine to which the replica applies commands.
func (r *Replica) Machine() direct.Replica { return r.machine }

// BodiesInLog returns the store of bodies if it keeps them in the Raft log. The second result is false if they are in memory.
func (r *Replica) BodiesInLog() (*bodystore.InLog, bool) {
	b, ok := r.Bodies().(*bodystore.InLog)
	return b, ok
}

// AppliedIndex returns the index of the last Raft entry that was applied.
func (r *Replica) AppliedIndex() uint64 { return r.index.Load() }

// AppliedCommands returns how many commands this process has applied.
func (r *Replica) AppliedCommands() uint64 { return r.commands.Load() }

// SnapshotIndex returns what AppliedIndex was when the last snapshot was taken or restored.
func (r *Replica) SnapshotIndex() uint64 { return r.snapIndex.Load() }

// SnapshotBytes returns the size of the last snapshot that this process has saved.
func (r *Replica) SnapshotBytes() int64 { return r.snapshotBytes.Load() }

// BytesSinceSnapshot returns the size of the commands that were applied since the last snapshot.
func (r *Replica) BytesSinceSnapshot() int64 { return r.sinceSnapshot.Load() }

// IsRestoring reports whether a snapshot is being restored.
func (r *Replica) IsRestoring() bool { return r.restoring.Load() }

// MemberTable returns the last member table that was applied. It is nil if there is none, as in all groups but the metadata group.
func (r *Replica) MemberTable() *membership.Table { return r.table.Load() }

// Needs returns what the queues ask of their groups, if this is the metadata group.
func (r *Replica) Needs() []logapi.Need { return r.machine.Needs() }

// Closed returns a channel that is closed when Dragonboat has closed the replica.
func (r *Replica) Closed() <-chan struct{} { return *r.closed.Load() }

// EpochLocked returns the last epoch that was opened.
func (r *Replica) EpochLocked() uint64 { return r.position.epoch }

// CommandsLocked returns the Index of the last command that the state includes. It is the same on all replicas after the same entry.
func (r *Replica) CommandsLocked() uint64 { return r.position.commands }

// LayoutLocked returns the last layout that was applied, or nil.
func (r *Replica) LayoutLocked() *layout.Layout { return r.position.layout }

// FoundersLocked returns the replicas with which a group begins, if this is the metadata group. nil means the founders of the cluster.
func (r *Replica) FoundersLocked(groupID uint64) map[uint64]string {
	return r.position.members.founders(groupID)
}

// StreamLocked returns the current stream of a node, which is zero if the node has none. ok is false if there is no room for one.
func (r *Replica) StreamLocked(node uint64) (_ Stream, ok bool) {
	if s := r.position.streams.of(node); s != nil {
		return *s, true
	}
	return Stream{}, false
}

// HasStreamLocked reports whether a stream is the current one of some node.
func (r *Replica) HasStreamLocked(id uint64) bool {
	return slices.ContainsFunc(r.position.streams[:], func(s Stream) bool { return s.ID == id })
}

// StreamNodes returns the nodes that have a stream. It takes the lock.
func (r *Replica) StreamNodes() (nodes []uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range &r.position.streams {
		if s.node != 0 {
			nodes = append(nodes, s.node)
		}
	}
	return nodes
}

// DetachLocked is Detach for a caller that holds the lock.
func (r *Replica) DetachLocked() { r.detached = true }

// DetachedLocked reports whether the machine is no longer called.
func (r *Replica) DetachedLocked() bool { return r.detached }

// RetireLocked makes the replica ignore Dragonboat's calls until Renew. The node calls it when it gives up its replica of the group.
func (r *Replica) RetireLocked() { r.retired = true }

// RetiredLocked reports whether RetireLocked was called since the last Renew.
func (r *Replica) RetiredLocked() bool { return r.retired }

// ResetLocked forgets the position of a retired replica, whose machine has been emptied.
func (r *Replica) ResetLocked() { r.position = position{} }
