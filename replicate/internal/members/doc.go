// Package members changes who the members of a cluster are. Package membership has the rules, and this package carries them out.
//
// The member table is the desired state. It changes by compare-and-swap in the log of the metadata group, so a higher version can be taken
// from any hello. The leader of that group brings every Raft group in line with the table, one member at a time.
//
// # Goroutines
//
// Coordinator.Run is one goroutine on each node with Config.Join, and changes up to 16 groups in parallel. An Admitter runs on the
// goroutines of the transport. A node that is being removed starts one more goroutine, which shuts the broker down and closes the node.
//
// # Lock order
//
// Tables.mu is taken after the lock of a replica, and before the locks of the transport and of package fencing. All other locks are leaves.
//
// # Files
//
//   - table.go: keeping the newest member table, and committing changes to it
//   - coordinator.go: bringing every Raft group in line with the table
//   - status.go: what the coordinator knows about each member
//   - holds.go: naming the queues that hold up a removal
//   - steps.go: adding, promoting and removing one replica
//   - resize.go: Remove and SetVoters
//   - cancel.go: CancelRemoval
//   - admit.go: admitting a new node
//   - names.go: admitting and replacing nodes by their names
//   - readmit.go: giving a member that has lost its data new replicas
//   - leave.go: Leave, and the shutdown of a node that is being removed
//   - stopleave.go: LeaveOnStop
package members
