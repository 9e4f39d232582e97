package cluster

import (
	"math"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// receiptBatch is how many receipts of a replica dropReceipts checks in one call: more than arrive between two calls.
const receiptBatch = 8192

// dropReceipts makes a replica that is led here forget the receipts of completed transfers. A receipt makes the transfer of a message from
// another replica idempotent, so it is needed as long as the source may retry.
func (m *membership) dropReceipts(r *replica.Replica) {
	var some []machine.Receipt
	r.Look(func(state *machine.Machine) { some = state.Receipts(m.audited[r.Number], receiptBatch) })
	if delete(m.audited, r.Number); len(some) == receiptBatch {
		m.audited[r.Number] = some[len(some)-1]
	}
	completed := some[:0]
	for _, c := range some {
		if c.Seen = m.p.completedAt(c); c.Seen != 0 {
			completed = append(completed, c)
		}
	}
	if len(completed) > 0 { // an error means that the log is closed
		_ = r.Post(func(dst []byte, at machine.Instant) []byte { return machine.AppendForget(dst, at, completed) })
	}
}

// completedAt returns a log index by which the source of c had completed the transfer, or 0 if this node knows of none.
func (p *Placement) completedAt(c machine.Receipt) uint64 {
	t := p.env.Routes.Load() // read first, so that all of its replicas are open below
	source := p.numbered(c.Source)
	switch {
	case source == nil && t.Deleted(machine.QueueID(c.Source-1)): // see machine.OwnLog
		return math.MaxUint64
	case source == nil:
		return 0
	}
	if owed, index := source.Owes(c.Debt); !owed && index > c.Seen { // a replica that lags does not owe it yet
		return index
	}
	return 0
}
