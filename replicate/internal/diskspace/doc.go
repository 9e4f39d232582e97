// Package diskspace keeps the disks of a cluster from filling up. It measures this node's disk, collects the reports of the other members,
// and decides which proposals, entries and snapshots the node accepts.
//
// A replica cannot skip an entry, so one that has no space for a publish cannot take the acks behind it either. Therefore publishes are
// refused before they enter the log. A node has two limits:
//
//   - Full: less than Config.MinFreeDisk is free. The node refuses its own callers' publishes, and others take over the groups that it
//     leads. If the members that are up and not full are no majority, all nodes refuse publishes. See admission.go.
//   - Degraded: the log is down to its reserve of one segment. That happens to a small disk while the others go on. The node drops
//     incoming entries until it has space again, which a small snapshot can bring about. See receive.go.
//
// Long before either limit, groups stop keeping log that they do not need. See package compaction.
//
// Monitor.Run is the only goroutine, but a measurement also runs on the goroutine of a connection that needs one. The lock of a measurement
// is taken before the locks of the groups, and the other lock is a leaf. Admitting a proposal takes no lock.
//
// # Files
//
//   - monitor.go: measuring, and the state that results
//   - minfree.go: the thresholds of free space, and the reserves below them
//   - watch.go: the goroutine that measures, raises problems and asks for relief
//   - admission.go: which proposals are accepted
//   - receive.go: which entries and snapshots of other nodes are stored
//   - snapshots.go: keeping this node's own snapshots within the free space
package diskspace
