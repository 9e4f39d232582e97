// Package raftlog keeps the Raft logs of all groups of a node in one log of package storage, with one sync for all. The entries stay there
// for as long as a state machine refers to them, so the body of a message is written once.
//
// # Records
//
// The stream of a record is the number of its group. Its first byte is its kind, and numbers are uvarints.
//
//	entry      term, index, type, key, client, series, responded to; the command
//	step       replica, term, vote, commit, number of entries; perhaps a snapshot from another node
//	snapshot   replica; a snapshot of this node
//	cut        replica, the index up to which entries are removed
//	bootstrap  replica, Dragonboat's description
//	remove     replica
//	rename     replica, its new id, Dragonboat's description
//	bodies     what was given to Put
//	node       what was given to SetNode
//	continue   new replica, old replica, Dragonboat's descriptions of the new one and of its snapshot; the rest as in a step
//
// A step is one update that Dragonboat saves for a group. It is written as one record for each entry, followed by a step record. Entries
// count only once their step record exists, so a crash leaves all of the update or nothing. Each entry has a record of its own so that it
// can be read, moved and freed alone.
//
// The state in memory changes only when storage reports a record as written, and by the same code as in a replay. So a checkpoint is
// exactly the state at its mark, and a removal is durable before its space is reused. The exception is an update that only advances the
// commit index. Raft can learn that index again, so it is written with the next step, or by Close. It is written at once if it commits a
// membership change.
//
// # References
//
// A record has a reference while it is an entry of a Raft log, one while the newest snapshot of its group names it, and one for each Hold
// or Put that was not released. Only the first two kinds outlive the process. Compaction in storage moves what an idle group has left in a
// segment.
//
// # Files
//
//   - store.go: opening, appending, and writing checkpoints
//   - state.go: what the records mean, and the format of checkpoints
//   - logdb.go: the interface that Dragonboat calls
//   - rename.go: giving the log of a replica another id
//   - readlimit.go: how much is read for a follower that catches up
//   - blocks.go: records that state machines refer to
//   - incomingsnapshot.go: the blocks of a snapshot from another node
//   - continuation.go: giving the log of a replica to a new one, for a revival
//   - extract.go: reading one group of a corrupt log, and copying it into another
//   - shrink.go: freeing disk space, and removing dead records, on request
//   - space.go: waiting for space on a full disk, and listing the sizes of entries
//   - verify.go: finding corruption
package raftlog
