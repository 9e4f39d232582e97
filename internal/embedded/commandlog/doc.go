// Package commandlog proposes commands to the log of one replica, and reads messages from that log. It adds to an logapi.Log what all
// callers need: a timestamp and a Durability for each command, waiting for the answer, and errors that name the real cause.
//
// A proposal may block while the log is full, until the goroutine that applies commands has made room. So the caller must not hold a lock
// that this goroutine takes, above all the replica lock (see package replicastate). This package has no lock and starts no goroutine.
//
//   - log.go: the Log; reading messages
//   - propose.go: proposing commands, and their durability
//   - catchup.go: waiting until the replica has applied earlier commands
//   - unsynced.go: messages that are applied and not yet durable
//   - stalled.go: calls that must not wait for a Raft group without a majority
//   - diskspace.go: what a full disk refuses, and waiting for space
package commandlog
