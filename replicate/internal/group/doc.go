// Package group implements logapi.Log on a Raft group, and keeps the open logs of a node. It is the write path: a Log collects proposals
// into batches, passes them to Dragonboat or to a host, sends again what was lost, and tells each proposer its outcome.
//
// An accepted proposal gets its outcome exactly once, in the order of the log. The comment on Log explains how, and the documentation of
// package replicate lists the guarantees.
//
// A Log delegates what has a state of its own: applying entries to package fsm, working without a replica to package proxy, transfers of
// leadership to package handover, snapshots to package compaction, and the timing of batches to package rounds.
//
// # Goroutines
//
// Each Log has one goroutine, which calls step whenever something may have changed, and ends with Close. Proposals are accepted on the
// goroutines of their callers. Outcomes are reported on Dragonboat's goroutine, or on the goroutine that reads from the connection to a
// host.
//
// # Lock order
//
// Log.replicaMu comes first. It is followed by the lock of the replica, the locks of package proxy, and Log.mu. The lock of the Registry
// and those of package rounds are leaves.
//
// # Files
//
//   - registry.go: opening and finding the logs of a node
//   - log.go: the state of a log, and its loop
//   - status.go: what other parts may know about a log
//   - contacts.go: what the broker may know about the other nodes
//   - propose.go, batch.go: accepting proposals into batches, and backpressure
//   - linger.go: when a batch waits for more commands
//   - send.go: sending batches, and reporting their outcomes
//   - resend.go: when batches that may be lost or only slow are sent again
//   - stall.go: failing proposals that full disks or lost replicas have blocked for a whole lease
//   - leadership.go: following the leader, and opening an epoch
//   - firstelection.go: electing the first leader of a new group at once
//   - stream.go: beginning the stream with which any node proposes
//   - read.go: reading bodies, and linearizable reads
//   - replica.go: starting, adding and deleting the replica of a log
//   - rename.go: continuing a log under a new replica id, for a demotion
//   - proxied.go: a log that has no replica on this node
//   - revival.go: starting afresh when the group is revived
//   - handover.go: the log's side of a transfer of leadership
//   - load.go: measuring the load, for leader balancing
//   - heartbeat.go: heartbeats for non-voting replicas, which Dragonboat omits during reads
//   - failure.go: ending a log when its node has failed
//   - messagefilter.go: dropping the Raft messages that a replica cannot take
//   - committed.go: the committed part of a log, which package fencing compares with the leader's
//   - close.go: closing a log gracefully
//   - kept.go: what is left when a log closes without a quorum
package group
