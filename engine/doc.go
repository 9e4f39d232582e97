// Package engine is the interface between a broker and the log that orders and stores its commands. The broker encodes commands and
// applies them to a state machine. An Engine puts the commands into a total order and makes them durable.
//
// A log together with its state machine is a replica. In a cluster, the replicas of one log on all nodes form a Raft group. The
// single-process engine has one replica, in one directory; package replicate runs several Raft groups. In this package's names (OneShard,
// ShardPerQueue, Catalogue.Shards, the parameter shard), "shard" means such a replica or Raft group. It is unrelated to Queue.Shards.
//
// Programs that only use a broker do not need this package. A custom engine must pass the conformance tests in engine/enginetest.
//
// # Files
//
//   - engine.go: Engine, Log and Machine, and their optional extensions
//   - errors.go: the errors of engines and state machines
//   - features.go: feature negotiation for rolling upgrades
//   - health.go: the health of a cluster's members
//   - maintenance.go: what a cluster's engine needs for Backup and Compact
//   - membership.go: Resizer, for clusters whose members change
//   - placement.go: Placer, for clusters that store each Raft group on some of their nodes
//   - space.go: Limited, for engines that monitor disk space
//   - doc.go: this overview
package engine
