// Package diskhealth keeps the state of the disk under one log. The log reports its reads, writes and fsyncs to a Meter, and everything
// that depends on the disk follows the Meter's state: problems, probes, shutdown, and in a cluster leadership and replacement.
//
// A Meter has a timer that runs while the disk is in use or has failed lately, and a goroutine during each probe. Its lock is a leaf.
//
//   - state.go: the states, and what each means
//   - meter.go: deriving the state from calls and errors
//   - failure.go: a node that has failed for good, and a log that cannot be closed
//   - blocked.go: a log that waits for a bucket
//   - fsyncs.go: the time that fsyncs take
package diskhealth
