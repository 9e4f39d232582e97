// Package direct is the contract between a broker and its node of a cluster, beyond the part that package logapi shares with a single
// process.
//
// Both sides meet through the small interfaces of logapi. If each feature looked for its own methods behind them, a renamed method would
// still compile, and switch that feature off. So each side has one interface here, and asserts it beside its type. Only convert.go gets
// from the small interfaces to these, and callers keep the result in a typed field.
//
//   - node.go: ClusterNode, which replicate.Node implements
//   - group.go: GroupLog and Replica, the log and the machine of a Raft group
//   - localqueues.go: the way to the local queues of other nodes
//   - convert.go: the type assertions
package direct
