// Package replicaset opens and closes the replicas of a broker, and knows which replica has a queue (Set). It also has what differs between
// a single process and a cluster (Mode). The broker routes by a topology only when the replicas of all its queues are open on this node.
//
// # Goroutines and locks
//
// The goroutines are Set.run, the expirer and, in a cluster, clusterNode.run and cutOffs.run. The lock order is: the replica lock of the
// first replica or of a durable queue, overlays.mu, and the replica lock of an overlay or a transient queue. Set.mu, clusterNode.mu,
// cutOffs.mu, LateMessages.mu and TaskQueue.mu are leaves.
//
// # Files
//
// The set of replicas:
//
//   - set.go: finding the replica of a queue; opening and closing
//   - followtopology.go: opening Raft groups and placing queues as the metadata group changes
//   - catchup.go: whether this node's topology is current, and waiting until it is
//   - replicacount.go: Queue.Replicas, and Raft groups that have lost their majority while the others work
//   - replicamap.go: finding the replica of a queue without a lock
//   - overlay.go, transientqueues.go: replicas in memory, for transient messages and for transient queues
//   - localqueues.go: the exclusive queues of a cluster that live in the memory of their node
//   - ownlogs.go: queues with a log of their own, in old clusters
//
// Work that spans replicas:
//
//   - queueupdates.go: bringing changed settings to the replica of a queue
//   - deleteif.go: sealing queues for DeleteIf
//   - flowseals.go: keeping the queues that steps of flows wait for
//   - expirer.go, taskqueue.go: Expires and AutoDelete; the queue for such background tasks
//   - latemessages.go: keeping a queue for the messages that were due before it expired
//   - receipts.go: dropping the receipts of completed transfers
//   - backup.go, backupsource.go: Backup and Compact through a node; the replicas that a backup reads
//
// The modes:
//
//   - mode.go: the Mode interface, and what its implementations share
//   - singleprocess.go, clusternode.go: those implementations
//   - restored.go: the first start of a single process on a restored or an empty directory
//   - session.go: a node's session, its lease and its consumers
//   - endedsessions.go: removing the consumers of sessions that have ended
//   - cutoff.go: removing the consumers of a node that cannot reach the leader of their Raft group
//   - unconfirmed.go: the acks of a node that closes without a quorum
//   - waiver.go: whether the next run may start suspects at once
//   - clustertime.go, timeofday.go: the time of a cluster
//   - features.go: starting features during a rolling upgrade
//   - confirmroutes.go: confirming that all nodes route by changed bindings
//   - diskfull.go: ending the waits that a full disk would make endless
//   - stats.go: the statistics and the health of a cluster
package replicaset
