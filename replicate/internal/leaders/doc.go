// Package leaders decides which node should lead each Raft group. Only liveness and speed depend on it, never safety.
//
// # Balancing
//
// A node knows who leads each group and under which load, from its own replica or else from the leader's hello. It decides only for itself,
// namely whether to take a group from another node. So no leadership goes to a node that is down or leaving. A node that shuts down or
// has lost its lease, or whose disk is full or sick, gives its groups away.
//
// # Failover
//
// Raft waits 10 to 20 RTT before it replaces a leader, since silence may be a pause. A process that has ended leaves no doubt: its port
// refuses connections, or another process answers there. Then the survivors elect at once:
//
//  1. Each survivor lists in its hello the groups that the process led, with the term and the end of its own log.
//  2. When a majority lists a group in the same term, each of them ranks those reports in the same way.
//  3. Only the first one campaigns, so the vote is not split. It hands its replica a TimeoutNow message, as a leader does for a transfer.
//  4. A report can miss entries that were still being written. If a survivor refuses its vote because its log is longer after all,
//     that survivor campaigns next.
//
// TimeoutNow skips PreVote and would depose a live leader, which is why it takes a majority. Only liveness depends on all this: the
// election is an ordinary one, and Dragonboat's timers keep running for whatever is not covered here.
//
// # Goroutines
//
// Balancer.Run and Failover.Run are one goroutine each, and end with the node's stopper. The package has no locks.
//
// # Files
//
//   - balance.go: measuring, taking groups over, and handing all groups over at shutdown
//   - choose.go: which group a node should take, and who succeeds it
//   - fulldisk.go, sickdisk.go: moving leaders away from full disks, and from slow or failing ones
//   - nolease.go: moving leaders away from a node that cannot reach the metadata group
//   - failover.go: noticing that the process of a leader has ended
//   - candidate.go: which survivor campaigns, and when
package leaders
