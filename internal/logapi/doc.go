// Package logapi is the interface between a broker and the log that orders and stores its commands. Package localengine implements it for
// one process, and package replicate for a cluster. Package direct has what a cluster adds to it.
//
// The broker encodes every change, such as a publish or an ack, as a command, and proposes it to a [Log]. The log puts the commands into a
// total order, makes them durable, and applies them to the broker's [Machine]. Message bodies stay in the log, where [Bodies] counts the
// references to them.
//
// A log together with its state machine is a replica. In a cluster, the replicas of one log on all nodes form a Raft group. The
// single-process engine has one replica, in one directory; package replicate runs several Raft groups. In this package's names (OneShard,
// ShardPerQueue, the parameter shard), "shard" means such a replica or Raft group. It is unrelated to Queue.Shards.
package logapi
