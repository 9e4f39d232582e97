package machine

import (
	"math"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A revived Raft group continues from a replica that may lack the end of the log. Consumers, other groups and programs still refer to what
// that end has numbered. A target that has the receipt for a lost message would drop the dead letter of a new one with the same number, and
// an ack for a lost delivery would remove another message. So the first command of the revived log removes the consumers, and skips far
// more numbers than the lost commands can have used.

const (
	// revivalGap is how many numbers of messages and of event batches a revival skips.
	revivalGap = 1 << 40

	// revivalEpochs is how many epochs of a single active consumer it skips.
	revivalEpochs = 1 << 16

	// ownGaps is the source under which the floors of the receipts hold the sum of the gaps so far. No Raft group has that number.
	ownGaps = 0
)

// AppendRevival appends the first command of a revived log. It carries no time, since the next leader sets that.
func AppendRevival(dst []byte) []byte { return model.AppendHeader(dst, model.CmdRevive, 0) }

func (m *Machine) revive(r *wire.Reader, out []Effect) []Effect {
	mustDecode(model.CmdRevive, r.Done())
	m.receipts.open()
	m.receipts.raiseFloor(ownGaps, m.skippedNumbers()+revivalGap)
	for _, q := range m.Order {
		q = m.queue(q.Def.ID)
		q.NextSeq += revivalGap
		if q.flows != nil {
			q.flows.SkipBatches(revivalGap)
		}
		if q.Def.ID != model.ParkingID { // also a queue without steps, since the lost commands may have brought its first
			q.flowState().ReportRevival()
			q.listFlows()
		}
		out = q.leaveAll(func(model.ConsumerID) bool { return true }, false, out)
		q.skipLostEpochs()
		out = m.advance(q, out)
	}
	m.auditFlows()
	return out
}

// auditFlows makes the flows, if m has any, find out what a revival has lost of them.
func (m *Machine) auditFlows() {
	if g := m.graph(); g != nil {
		g.Audit()
	}
}

// skippedNumbers returns the sum of the gaps of all revivals. A new queue skips them too, since the lost commands may have created it.
func (m *Machine) skippedNumbers() uint64 {
	floor, _ := btree.Get(m.receipts.floors, receipt{Source: ownGaps})
	return floor.Seen
}

// skipLostEpochs keeps the epochs that the lost commands have issued from being issued again.
func (q *Queue) skipLostEpochs() {
	if count := q.consumers.EpochCount(); q.Def.SingleActiveConsumer {
		q.consumers.RaiseEpochCount(count + min(revivalEpochs, math.MaxUint32-count))
	}
}
