// Package rebalance decides which nodes store each Raft group of a placed cluster, and moves replicas accordingly. Packages placement and
// layout have the rules, and this package carries them out.
//
// Three roles share the work, and talk only through the layout in the metadata group. The leader of the metadata group plans. The leader of
// each group takes the steps of that group's move. Every node starts and deletes its own replicas.
//
// # Goroutines
//
// The Planner runs on the goroutine of the coordinator in package members. Reconciler.Run is one goroutine, and starts another for each
// group that has something to do, which holds that log's replica lock. The lock of a Reconciler is taken before that of the registry of
// logs.
//
// # Files
//
//   - planner.go: giving new groups their replicas, and starting and cancelling moves
//   - replicas.go: starting and deleting this node's replicas
//   - mover.go: the steps of a move, on the leader of the group
//   - demoter.go: a node's own part when it gives up its vote
//   - leaderreports.go: what leaders tell all nodes about their groups
//   - placer.go: a broker's questions about the layout, Rebalance and PauseMoves
package rebalance
