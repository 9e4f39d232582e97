// Package fsm is the state machine that Dragonboat runs for each Raft group. It filters out duplicate and out-of-order batches, passes the
// commands of the others to a logapi.Machine, and writes and restores snapshots. The metadata group also applies the member table and the
// layout here.
//
// Each batch is applied exactly once and in the order of its epoch or stream, however often and in whatever order it reaches the log. After
// the same entry, all replicas have the same position and give the same answers. A snapshot is restored completely or refused.
//
// The package has no goroutines; Dragonboat calls a Replica. One lock is held during every call of the machine and of the Observer. It is
// taken before the locks of the log in package group, of package proxy and of the body store.
//
// # Files
//
//   - replica.go: applying entries, and Dragonboat's calls for snapshots
//   - resume.go: continuing with the same machine when a Raft replica is started again
//   - status.go: what other goroutines may read
//   - position.go, streams.go: ordering and deduplication of the batches of epochs and streams
//   - membertable.go, layout.go: the member table and the layout in the metadata group
//   - snapshot.go: the format of a snapshot
package fsm
