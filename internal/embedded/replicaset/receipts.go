package replicaset

import (
	"math"

	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// receiptBatch is how many receipts of a replica dropReceipts checks in one call: more than arrive between two calls.
const receiptBatch = 8192

// audit calls dropReceipts for the replicas that are led here. That may wait for other nodes, which must not delay the lease.
func (m *membership) audit() {
	if !m.audits.CompareAndSwap(false, true) {
		return
	}
	m.auditing.Go(func() { // ends after a bounded wait for each source, or with the broker; run waits for it
		defer m.audits.Store(false)
		for _, r := range m.p.All() {
			if r.Leader.Elected() {
				m.dropReceipts(r)
			}
		}
	})
}

// dropReceipts makes a replica that is led here forget the receipts of completed transfers. A receipt makes the transfer of a message from
// another replica idempotent, so it is needed as long as the source may retry.
func (m *membership) dropReceipts(r *replica.Replica) {
	var some []model.Receipt
	r.State.Look(func(state *machine.Machine) { some = state.Receipts(m.audited[r.Log.Number()], receiptBatch) })
	delete(m.audited, r.Log.Number())
	if len(some) == receiptBatch {
		m.audited[r.Log.Number()] = some[len(some)-1]
	}
	var completed []model.Receipt
	for len(some) > 0 {
		n := 1
		for n < len(some) && some[n].Source == some[0].Source {
			n++
		}
		completed = append(completed, m.p.completed(some[:n])...)
		some = some[n:]
	}
	if len(completed) > 0 { // an error means that the log is closed
		_ = r.Log.Post(func(dst []byte, at model.Instant) []byte { return machine.AppendForget(dst, at, completed) })
	}
}

// completed returns those receipts of one source whose transfers are complete, each with a log index by which it was.
func (p *Placement) completed(receipts []model.Receipt) (done []model.Receipt) {
	t, number := p.env.Routes.Load(), receipts[0].Source // read first, so that all of its replicas are open below
	source := p.numbered(number)
	owing := replica.PendingTransfers{Owed: make([]bool, len(receipts)), Index: math.MaxUint64}
	known := source == nil && t.Deleted(model.QueueID(number-1)) // see topology.OwnLog
	if source != nil {
		debts := make([]model.TransferID, len(receipts))
		for i, c := range receipts {
			debts[i] = c.Transfer
		}
		owing, known = source.Transfers.Pending(debts)
	}
	for i, c := range receipts {
		if known && !owing.Owed[i] && owing.Index > c.Seen { // a replica that lags does not owe it yet
			c.Seen = owing.Index
			done = append(done, c)
		}
	}
	return done
}
