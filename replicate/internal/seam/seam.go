// Package seam is how tests replace the network, the disk and the end of the process for a node, and how they watch it.
// Programs cannot import it.
package seam

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/config"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// Seams is what a node uses in place of the operating system. A zero field means the real thing.
type Seams struct {
	Listen func(network, address string) (net.Listener, error)
	Dial   func(ctx context.Context, address string) (net.Conn, error)
	// Lookup resolves the names in Config.Join, and those that decide where the node listens.
	Lookup func(host string) ([]netip.Addr, error)

	// Log has the file system and the sizes of the node's log.
	Log raftlog.Options
	// KeptLogBytes is how much of its log a group keeps behind a snapshot.
	KeptLogBytes int64
	// DiskSpace measures the volume of the node's directory.
	DiskSpace func(dir string) (free, total int64, err error)

	// FreeSpace is the volume's answer when a node checks whether it has room to rejoin, or to import.
	FreeSpace func(dir string) (int64, error)

	// Suspended returns the total time for which the machine was suspended.
	Suspended func() time.Duration

	// Spread makes a new cluster spread its queues over all nodes. bourse-node sets it, since its nodes exist to store queues.
	Spread bool

	Raft
	Behaviour
	Hooks
}

// Raft changes how a node uses Dragonboat. Each function may be nil.
type Raft struct {
	// HostConfig may change the settings of the node's NodeHost.
	HostConfig func(*config.NodeHostConfig)

	// ReplicaConfig may change the settings of each replica before it starts.
	ReplicaConfig func(*config.Config)

	// Propose wraps the function through which the logs of the groups pass entries to Dragonboat.
	Propose func(next ProposeFunc) ProposeFunc

	// BusyCommands is how many commands must be in flight for the node to send in rounds.
	BusyCommands int

	// Steps wraps the pacer, which watches the steps of Dragonboat. A node whose pacer sees no step does not pace, as with Pebble.
	Steps func(pacer raftlog.StepObserver) raftlog.StepObserver
}

// ProposeFunc is like NodeHost.Propose.
type ProposeFunc func(s *client.Session, entry []byte, timeout time.Duration) (*dragonboat.RequestState, error)

// Behaviour turns parts of a node off. The functions are asked again and again, so a test can change their answers. Each may be nil.
type Behaviour struct {
	// Features returns the features that the node announces, in place of engine.Features.
	Features func() []engine.Feature

	// NoFailover reports whether the node must start no election when the process of a leader has ended.
	NoFailover func() bool

	// NoBalancing reports whether the node must behave as if Config.KeepLeaders were set.
	NoBalancing func() bool

	// Deaf reports whether the node must drop all incoming Raft messages.
	Deaf func() bool

	// NoBlocks turns incremental catch-up off, as on a node with a Pebble store.
	NoBlocks bool

	// SendsUnverified makes the node send its snapshots as they are, so that a test reaches the receiver's check.
	SendsUnverified bool
}

// Hooks let a test watch a node. They run on the node's own goroutines, so they must not block. Each may be nil.
type Hooks struct {
	// Applied is called when the machine of a group has applied its commands up to an index, and before it applies the next.
	Applied func(group, index uint64, m logapi.Machine)
	// Elected is called when the node learns which node leads a group in a term.
	Elected func(group, term, leader uint64)
	// Proposing is called before the node proposes a member table.
	Proposing func(*membership.Table)
	// Promoting is called before the node gives a vote to a replica of a new member.
	Promoting func(node uint64)
	// Planning may change what the planner of replicas sees.
	Planning func(*layout.ClusterState)
	// Moving is called before each step in the move of a replica.
	Moving func(membership.Step)

	// Reviving is called between the steps with which a node ends a replica that a revival has fenced.
	Reviving func(step string)

	// Importing is called between the steps of Import, Restore and Recover.
	Importing func(step string)
}

// State is what a test can learn about a node beyond its public methods.
type State struct {
	Replica  uint64            // its id in the metadata group, which changes when the node rejoins; 0 if it has none yet
	Table    *membership.Table // nil if the members are fixed, or the node has not joined yet
	Groups   []Group           // the metadata group, and in a placed cluster all others
	Replicas []Replica         // those that run in Dragonboat
	LogBytes int64             // written to its log since the start
}

// Group describes the replicas of a Raft group.
type Group struct {
	ID     uint64
	Voters []uint64
	Intact bool // no voter is known to have lost its replica
}

// Replica is a running replica, and the membership that it has applied.
type Replica struct {
	Group, ID uint64
	Voters    []uint64 // their replica ids
	Change    uint64   // the index of the last change of the membership
}

// Package replicate sets these functions, so that it needs no exported names for tests.
var (
	// Of returns the seams in a *replicate.Config, for a test to set.
	Of func(config any) *Seams
	// Parts returns the parts of a *replicate.Node and a pointer to its completed Config, each of a type of its own. This package cannot
	// name the types, since the parts import it.
	Parts func(node any) []any
	// FirstDialed returns where a node with this replicate.Config would first look for a member. It starts no node.
	FirstDialed func(config any, member uint64) (address string, err error)
	// Inspect returns the state of a *replicate.Node.
	Inspect func(node any) State
	// Fail tells a *replicate.Node of an error after which it cannot go on. It leaves no goroutine behind, so it suits a synctest bubble.
	// So does a failed write of Log.Storage.FS, unless it strikes a snapshot or the start of a replica.
	Fail func(node any, cause error)
)
