// Package replicaset knows which replica has a queue (Placement), and what differs between a single process and a cluster (Mode). The
// broker routes by a topology only when the replicas of all its queues are open on this node.
//
// Its goroutines are Placement.run, the expirer and, in a cluster, membership.run. The lock order is the first replica or the base of an
// overlay, overlays.mu, an overlay or a transient queue, and last one of the leaves Placement.mu, membership.mu, Latecomers.mu and
// Background.mu.
//
//   - mode.go, single.go, membership.go: the Mode interface, and its implementations for one process and for a cluster node
//   - session.go: a node's session, its lease and its consumers
//   - time.go: the cluster time
//   - features.go: starting features during a rolling upgrade
//   - diskfull.go: waits that full disks would make endless
//   - routes.go: confirming that all nodes route by changed bindings
//   - receipts.go: dropping the receipts of completed transfers between replicas
//   - maintenance.go, backupsource.go: Backup and Compact through a node; the replicas that a backup reads
//   - stats.go: cluster statistics and health
//   - placement.go: finding the replica of a queue; opening and closing
//   - follow.go: opening Raft groups and placing queues as the metadata group changes
//   - hosts.go: Raft groups that are stored on some of the nodes, and may be stalled while the others work
//   - current.go: whether this node's topology is current
//   - seals.go: DeleteIf across Raft groups
//   - updates.go: bringing changed settings to a queue's replica
//   - expirer.go, background.go: Expires and AutoDelete across replicas, and the task queue for such work
//   - latecomers.go: keeping queues for the messages that were due before they expired
//   - overlay.go, transient.go: replicas in memory, for transient messages and for transient queues
//   - leaderonly.go, ungrouped.go: only for old clusters and third-party engines
package replicaset
