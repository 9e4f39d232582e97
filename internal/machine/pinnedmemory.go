package machine

import "github.com/boursemq/bourse/internal/btree"

// PinnedUse is a use of memory that counts against the memory limit, and that no consumer can free.
type PinnedUse uint8

const (
	PinnedFlows   PinnedUse = iota // running flows, without their done steps and the steps in queues
	PinnedDelayed                  // messages that wait for a time
	PinnedDedup
	PinnedInbox
	PinnedStatus
	PinnedRates    // the token buckets of message groups
	PinnedControls // the pauses and limits of single message groups
	PinnedUses
)

// Pinned returns the bytes that q pins for each use. With inMemory, the bodies of its messages count too.
func (q *Queue) Pinned(inMemory bool) (bytes [PinnedUses]int64) {
	flows := q.flows.MemoryUsage()
	if q.graph() != nil {
		bytes[PinnedFlows] = flows.Messages + flows.IDs - flows.Done
	}
	if n := btree.Len(q.delayed); n > 0 {
		own := btree.Bytes(q.delayed)
		shared := q.MemoryUsage().Messages - own - q.ready.Memory() - q.ledger.Memory() - btree.Bytes(q.dying)
		if q.graph() != nil {
			shared -= flows.Messages
		}
		bytes[PinnedDelayed] = own + shared/int64(q.Size())*int64(n) + q.delayedBytes*int64(bit(inMemory))
	}
	bytes[PinnedDedup] = q.ids.Memory()
	bytes[PinnedInbox] = q.inbox.Memory()
	bytes[PinnedStatus] = q.status.Memory().IDs
	bytes[PinnedRates] = q.groups.BucketsMemory()
	bytes[PinnedControls] = q.groups.ControlsMemory()
	return bytes
}
