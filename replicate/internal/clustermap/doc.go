// Package clustermap holds what one node currently knows about its cluster: who the members and the voters are, which nodes store each Raft
// group, who leads it, and which replica ids this node has.
//
// It only answers questions. Package members sets the member table, package group the layout, and package rebalance the reports of the
// leaders. Each of these values is immutable and is replaced atomically, so a reader never blocks, but two calls may see different
// versions.
//
// The package has no goroutines, and the locks of a Map are leaves.
//
// # Files
//
//   - members.go: the members, and the addresses by which Dragonboat knows them
//   - names.go: what the nodes are called
//   - layout.go: the replicas and the leader of each group
//   - replicaids.go: the ids of this node's own replicas
package clustermap
