package transfer

import (
	"math"
	"sync"

	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/flowcontrol"
	"github.com/boursemq/bourse/replicate/internal/fsm"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/shortage"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Service sends and receives the snapshots of a node. Its methods may be called concurrently.
type Service struct {
	env Env

	// sending lets one frame at a time be built and sent for each node, so that memory does not grow with the number of groups.
	sending chansync.KeyedMutex
	// receiving lets one snapshot at a time be received for each group.
	receiving chansync.KeyedMutex

	has      sync.Map // [2]uint64{group, node} to uint64: the last answer of that node to an offer
	needsAll sync.Map // the groups whose next snapshot must bring all records, since a block was missing here

	corruptSenders corruptSenders

	mu   chansync.Mutex // guards pace, and is held while that waits
	pace pacer
}

// Env is what transfers need from their node.
type Env struct {
	Timing    timing.Timeouts
	Peers     *peers.Table
	Problems  *problems.List
	Followers *flowcontrol.Throttle
	Host      Host
	Space     *diskspace.Monitor
	Shortages *shortage.Watch
	Groups    Groups

	// Warn logs something that other nodes can cause at will, at a limited rate.
	Warn func(text string, args ...any)

	// Corrupt is told that the snapshot of a group on this node is corrupt, and must not block.
	Corrupt func(groupID uint64, cause error)

	// NoBlocks turns incremental catch-up off, so that the node behaves like one with a Pebble store.
	NoBlocks bool

	// SendsUnverified makes the node send its snapshots as they are, so that a test reaches the receiver's check.
	SendsUnverified bool
}

// Host is the part of rafthost.Host that says where the node's log is.
type Host interface {
	Running() bool
	LogStore() *raftlog.Store
}

// Groups finds the replicas of a node.
type Groups interface {
	// Replica returns the node's replica of a group, or nil if it has none.
	Replica(groupID uint64) *fsm.Replica
}

// New returns the service of a node.
func New(env Env) *Service { return &Service{env: env} }

// Report returns the section of a hello that says how this node takes snapshots.
func (t *Service) Report() peers.TransferReport {
	return peers.TransferReport{Blocks: t.env.Host.Running() && t.env.Host.LogStore() != nil && !t.env.NoBlocks}
}

// RoomToReceive returns the room that another node needs for this node's snapshot of a group. ok is false if this node has no replica.
func (t *Service) RoomToReceive(groupID, node uint64) (bytes int64, ok bool) {
	replica := t.env.Groups.Replica(groupID)
	if replica == nil {
		return 0, false
	}
	size := replica.SnapshotBytes()
	b, inLog := replica.BodiesInLog()
	if !inLog {
		return size, true
	}
	if h := t.env.Peers.View(node).Hello; h != nil && h.Transfer.Blocks && !t.env.NoBlocks {
		answer, _ := t.has.Load([2]uint64{groupID, node})
		has, known := answer.(uint64)
		if !known {
			has = math.MaxUint64 // assume the best, so that an offer is made and the node tells what it has
		}
		if bytes, refers := t.env.Host.LogStore().SnapshotBytes(b.ReplicaInfo(), has); refers {
			return size + bytes, true
		}
	}
	return size + 2*(b.Size()+b.FreedBytes()), true
}
