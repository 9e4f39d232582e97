// Package embedded is the backend whose queues are in this process, alone or as one node of a cluster. It validates and routes messages,
// encodes calls as commands, proposes them to the right replica, and answers queries. Package replicaset says which replica holds a queue,
// and package replica applies the commands.
//
// A publish is confirmed only when all its queues that still exist have stored the message. An error after which it is unknown what was
// stored or changed matches engine.ErrUnknownOutcome. A message that moves between replicas is stored in the target before it leaves the
// source, so a crash can duplicate it but not lose it.
//
// # Goroutines and locks
//
// Calls run on the caller's goroutine. The forwarder and the scheduler each have one goroutine, which Close stops. The Done method of a
// proposal runs on a goroutine of the log and must not block, so a publication that needs new routes continues on a goroutine of its own.
//
// convoy.mu and publication.mu are taken before the locks of a log. All other locks of this package are leaves.
//
// # Files
//
//   - node.go: Open and Close
//   - lookup.go: from the name of a queue to its replica or its shards
//   - validate.go: checks of messages and declarations that depend on the node's options or engine
//   - publish.go, publishbatch.go, transaction.go: Publish, PublishAsync, TryPublish and AwaitRoom; PublishBatch; PublishAtomic
//   - relay.go: publishes of clients in other processes
//   - publication.go: one message on its way through backpressure and routing into the log
//   - convoy.go: batching of many concurrent calls of Publish
//   - fanout.go: a publish to several replicas, or one that waits at full queues
//   - route.go: routing, its cache, and unroutable messages
//   - consume.go, get.go: attaching consumers; Get
//   - declare.go, reconcile.go: Declare, Check, Update and Delete; Reconcile
//   - deleteif.go: a deletion with conditions, of queues in other logs
//   - redeclare.go: declarations on a full disk
//   - purgepause.go: Purge and Pause
//   - forwarder.go, deadorder.go, deathlog.go: moving dead letters; their order after downtime; logging them
//   - replay.go: moving dead letters back
//   - editmessage.go: cancelling, promoting and editing a message
//   - scheduler.go, schedulewait.go: running schedules; holding them back after a start
//   - browse.go, arrivals.go, status.go: Browse and Peek; the latest messages of a queue; the status of a message id
//   - flowaddition.go: one call that adds steps: leaving out the stored ones, and keeping the flow open while it waits
//   - pinnedmemory.go: the memory that consumers cannot free, for Stats
//   - flows.go, flowcourier.go: the calls of package flow; carrying its parcels between Raft groups
//   - finished.go: the outcomes of a queue, across its shards
//   - stats.go: statistics, metrics and health
//   - backup.go: Backup and Compact
//   - resize.go: RemoveNode and SetVoters; Rebalance and PauseMoves
package embedded
