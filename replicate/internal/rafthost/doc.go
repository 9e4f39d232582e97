// Package rafthost configures, starts and stops the instance of Dragonboat that a node has, and routes Dragonboat's log records to slog. It
// keeps the errors of the disk from Dragonboat, which would panic, and trims the work that follows each of its steps.
//
// A Host exists from the start of the node, while Dragonboat starts only once the node's data may vote. Until then requests fail with
// dragonboat.ErrShardNotReady. Dragonboat calls a Raft group a shard.
//
// The package has no locks of its own, and only RunOffline starts a goroutine.
package rafthost
