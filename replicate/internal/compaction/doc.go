// Package compaction decides when a Raft group takes a snapshot, and how much of its log stays. It keeps enough log for a follower that is
// catching up, and less when disk space is short. It also shrinks a whole directory on request.
//
// The package has no goroutines: the log of each group steps its Policy, and Compactor.Compact runs on the goroutine of its caller. Its
// only lock lets one call of Compact run at a time.
//
// # Files
//
//   - policy.go: when one group takes a snapshot, and where its log is cut
//   - compactor.go: shrinking the directory, for Node.Compact
//   - scrub.go: removing erased jobs from the directory
//   - corruption.go: finding and replacing corrupt snapshots
package compaction
