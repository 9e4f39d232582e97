// Package groups is the part of a queue that knows its message groups: the messages with one GroupID are served in order, and only a
// limited number of them at a time.
//
// A Set (set.go) decides whose turn it is (order.go), and counts the backlog of each group (backlog.go, stats.go). A group is blocked by
// its concurrency, by its rate (rate.go), by a pause or limits of its own (control.go), and by a cancelled delivery whose handler still
// runs (hold.go). prepare.go has the work for purges and updates, snapshot.go the encoding, and invariants.go the checks. This overview is
// doc.go. The messages themselves stay in the queue, which tells the Set when they become ready, delayed or unacked.
//
// The package is deterministic, like package machine, and is for one goroutine at a time.
package groups
