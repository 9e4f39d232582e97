// Package bodystore keeps the commands that the machine of a Raft group refers to, which are the bodies of its messages. A command can be
// read for as long as it has references, and takes no space for much longer.
//
// InLog leaves the commands where Raft has written them, and holds those blocks of the log. InMemory copies them. It serves directories
// with a Pebble store, and logs that have no replica at the moment.
//
// The package has no goroutines. The lock of a store is taken after that of its replica, and before the locks of package raftlog.
//
// # Files
//
//   - store.go: the interfaces of a store
//   - log.go: reference counts and reads for commands in the Raft log
//   - block.go: the format of blocks and packs, and of the file in which a node with a Pebble store gets them
//   - snapshot.go: capturing, packing and restoring the blocks for a snapshot
//   - pin.go: keeping commands readable for a backup
//   - memory.go: commands in memory
package bodystore
