// Package legacy serves only the directories that keep their Raft logs in Dragonboat's own Pebble store. New directories use package
// raftlog.
//
// The functions open the store directly, so the caller must hold the lock of the directory, and Dragonboat must not be running there. The
// package has no locks.
//
// # Files
//
//   - addresses.go: the members with which a stored group began
//   - reader.go: reading the store without writing to it
//   - snapshotpaths.go: correcting the absolute paths of snapshots after the directory has moved
//   - writeerrors.go: stopping the node after a failed write, which Pebble does not always notice
package legacy
