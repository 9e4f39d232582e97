// Package export writes the Raft groups of a cluster as the backup of a single process. It works on copies of their machines, from a
// running node or from stopped ones, and changes nothing in the cluster.
//
// # One moment
//
// A node's replicas lag by different amounts. A dead letter that the source's replica has already given up may not have reached the
// target's replica, or the target may have it while the source still shows the message unacked. So a running node also records the commands
// that its replicas apply after the cut, through two rounds of catching up. The copies then apply recorded commands until
//
//  1. each target has the transfers that their sources no longer owe, and
//  2. each source has come as far as the receipts of its targets say.
//
// The state that the cluster had when the last group was cut satisfies both, and the first round has reached that state. So this ends
// within Group.Reach. Whatever led to a command up to there was committed before the second round began, and is in the recording too. Of
// that rest the copies take only the publishes. A handler that publishes to another group and then acks thus leaves at least one of the two
// messages in the backup.
//
// A message that is then in its source and in some of its targets is moved to the remaining targets, as the cluster would have done. A
// single process has no receipts, and would store it twice.
//
// # Files
//
//   - export.go: Write; the groups and their bodies
//   - reflist.go: the sorted refs of those bodies, in little memory
//   - align.go: bringing the groups to one moment
//   - transit.go: completing dead letters, replays and runs of schedules
//   - doc.go: this overview
package export
