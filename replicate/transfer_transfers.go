package replicate

import (
	"math"
	"sync"

	"github.com/boursemq/bourse/replicate/internal/chansync"
)

// transfers sends and receives the snapshots of a node. Its methods may be called concurrently.
type transfers struct {
	env transferEnv

	sending   turns // by node: who reads and writes a piece, so that memory does not grow with the number of groups
	receiving turns // by group: who has a snapshot under way

	has   sync.Map // [2]uint64{group, node} to uint64: the last answer of that node to an offer
	whole sync.Map // the groups whose next snapshot must bring all records, since a block was missing here

	mu   chansync.Mutex // guards pace, and is held while that waits
	pace backseat
}

// transferEnv is what transfers need from their node.
type transferEnv struct {
	Timing    timings
	Peers     *peers
	Followers *catchUps
	Host      *raftHost
	Space     *space
	Groups    *registry

	// Warn logs something that other nodes can cause at will, at a limited rate.
	Warn func(text string, args ...any)

	// NoBlocks turns incremental catch-up off, so that the node behaves like one of an earlier release.
	NoBlocks bool
}

// newTransfers returns the transfers of a node.
func newTransfers(env transferEnv) *transfers { return &transfers{env: env} }

// report returns the section of a hello that says how this node takes snapshots.
func (t *transfers) report() transferReport {
	return transferReport{Blocks: t.env.Host.running() && t.env.Host.logStore() != nil && !t.env.NoBlocks}
}

// roomToReceive returns the room that another node needs for this node's snapshot of a group. ok is false if this node has no replica.
func (t *transfers) roomToReceive(groupID, node uint64) (bytes int64, ok bool) {
	l := t.env.Groups.logOf(groupID)
	if l == nil {
		return 0, false
	}
	size := l.getReplica().snapshotBytes()
	b, inLog := l.getReplica().logBodies()
	if !inLog {
		return size, true
	}
	if h := t.env.Peers.view(node).hello; h != nil && h.Transfer.Blocks && !t.env.NoBlocks {
		answer, _ := t.has.Load([2]uint64{groupID, node})
		has, known := answer.(uint64)
		if !known {
			has = math.MaxUint64 // an offer finds out
		}
		if bytes, refers := t.env.Host.logStore().SnapshotBytes(b.replicaInfo(), has); refers {
			return size + bytes, true
		}
	}
	return size + 2*(b.size()+b.freedBytes()), true
}
