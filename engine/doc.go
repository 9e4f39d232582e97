// Package engine is the interface between a broker and the log that orders and stores its commands. Programs that only use a broker do not
// need it: bourse.Options.Dir selects the engine for one process, and package replicate provides the one for a cluster.
//
// The broker encodes every change, such as a publish or an ack, as a command, and proposes it to a [Log]. The log puts the commands into a
// total order, makes them durable, and applies them to the broker's [Machine]. Message bodies stay in the log, where [Bodies] counts the
// references to them.
//
// A log together with its state machine is a replica. In a cluster, the replicas of one log on all nodes form a Raft group. The
// single-process engine has one replica, in one directory; package replicate runs several Raft groups. In this package's names (OneShard,
// ShardPerQueue, Catalogue.Shards, the parameter shard), "shard" means such a replica or Raft group. It is unrelated to Queue.Shards.
//
// # Custom engines
//
// To keep a broker's data elsewhere, implement [Engine] and [Log], and pass the engine as bourse.Options.Engine. The broker implements
// [Machine] and [Proposal], and your log provides the [Bodies] that it passes to the machine. Test the engine with the conformance suite,
// [github.com/boursemq/bourse/engine/enginetest]. Broker.Backup and Broker.Compact are not available with such an engine, and
// neither is what needs a [Feature] after [FeatureAnyNode], such as flows and durable jobs.
//
// # Clusters
//
// The other interfaces are optional, and the broker detects them by type assertions. They are what package replicate needs, and the
// conformance suite does not cover them.
//
//	Member, Follower   every node accepts every call
//	Balancer           leaders are spread over the nodes, and handed over at a shutdown
//	Upgrader           features are negotiated, for rolling upgrades
//	Monitor, Limited   the health of the members, and their disk space
//	Resizer            members can be removed, and the number of voters changed
//	RemovalCanceller   a removal can be cancelled
//	Placer, Asker      each Raft group is stored on some of the nodes
//	Pinner, Compactor  Broker.Backup and Broker.Compact
//	PinKeeper          a backup continues when a replica moves
//	Reviver            a Raft group continues from one surviving replica
package engine
