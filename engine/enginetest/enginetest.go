// Package enginetest is the conformance suite for implementations of [engine.Engine]. Call [Run] from a test of your engine. The package
// is for tests only, and needs no test framework besides package testing.
//
// The suite uses the engine as a broker does, but with a small state machine of its own that records every call. It checks that:
//
//   - proposals are applied in order, and each gets its answer exactly once, also with concurrent proposers and large commands;
//   - a command stays readable while it has references, also after snapshots and restarts;
//   - reopening restores the same state, from the log alone or from a snapshot and the log after it;
//   - closing completes the accepted proposals, and refuses later ones with [engine.ErrClosed];
//   - the logs of several shards are independent;
//   - the state machine gets one call at a time, and learns that it leads only after recovery.
//
// The suite always closes the engine in order before it reopens it. It does not simulate crashes or power cuts, so it cannot show that an
// engine fsyncs what it confirms. Nor does it cover the optional interfaces, such as [engine.Member]. Later releases may add cases.
package enginetest

import (
	"testing"
	"time"

	"github.com/boursemq/bourse/engine"
	suite "github.com/boursemq/bourse/internal/test/enginetest"
)

// Harness gives one case of the suite access to the engine under test. Only Open is required.
type Harness struct {
	// Open opens the engine. The first call must find empty storage, and each later call the storage that the previous engine left when
	// it was closed. The suite closes every engine that it opens.
	Open func() (engine.Engine, error)

	// Snapshot makes the engine take a snapshot of an open shard, and returns once a reopened engine would recover from that snapshot. If
	// Snapshot is nil, the cases run without forcing snapshots.
	Snapshot func(shard uint64) error

	// Follower returns the log of an open shard on a node that is not its leader. That log must refuse proposals with
	// [engine.ErrNotLeader]. Leave Follower nil if the engine has no such nodes.
	Follower func(shard uint64) (engine.Log, error)

	// Held returns the number of commands of an open shard that have references; see [engine.Bodies]. If Held is nil, the suite does not
	// check that the engine frees commands.
	Held func(shard uint64) int

	// LateLead allows Engine.Open to return before it has called Machine.Lead(true), as a clustered engine does. The cases then wait for
	// that call before they propose.
	LateLead bool

	// MaxCommand is the size in bytes of the largest command to try. The default is 4 MiB.
	MaxCommand int

	// Timeout is how long a case waits for the engine before it fails. The default is 30 seconds.
	Timeout time.Duration
}

// Run runs each case of the suite as a subtest of t. It calls newHarness once for each subtest, which must get storage of its own, such as
// a directory from t.TempDir. newHarness may call t.Parallel.
func Run(t *testing.T, newHarness func(t *testing.T) Harness) {
	suite.Run(t, func(t *testing.T) suite.Harness {
		h := newHarness(t)
		if h.Open == nil {
			t.Fatal("enginetest: Harness.Open is nil")
		}
		return suite.Harness{
			Open: h.Open, Snapshot: h.Snapshot, Follower: h.Follower, Held: h.Held,
			LateLead: h.LateLead, MaxCommand: h.MaxCommand, Patience: h.Timeout,
		}
	})
}
