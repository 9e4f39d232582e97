package replicaset

import (
	"math"

	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// dropReceipts checks the receipts of a replica in pages. A burst of transfers brings many pages between two calls. But receipts stay for
// long if another target of their messages is full, so a call ends after a few pages that have only such receipts.
const (
	receiptPage     = 4096
	maxPendingPages = 8
)

// checkReceipts calls dropReceipts for the replicas that are led here. It does that in the background, because it may wait for other nodes
// and must not delay the renewal of the lease.
func (m *clusterNode) checkReceipts() {
	if !m.checkingReceipts.CompareAndSwap(false, true) {
		return
	}
	m.receiptChecks.Go(func() { // ends after a bounded wait for each source, or with the broker; run waits for it
		defer m.checkingReceipts.Store(false)
		for _, r := range m.set.All() {
			if r.Leader.Elected() {
				m.dropReceipts(r)
			}
		}
	})
}

// dropReceipts makes a replica that is led here forget the receipts of completed transfers. A receipt makes the transfer of a message from
// another replica idempotent, so it is needed as long as the source may retry.
func (m *clusterNode) dropReceipts(r *replica.Replica) {
	for pending := 0; pending < maxPendingPages; {
		if !m.dropReceiptPage(r) {
			pending++
		}
		if _, more := m.receiptCursor[r.Log.Number()]; !more {
			return
		}
	}
}

// dropReceiptPage checks the next page, and reports whether it has dropped any receipt.
func (m *clusterNode) dropReceiptPage(r *replica.Replica) bool {
	var some []model.Receipt
	r.State.Look(func(state *machine.Machine) { some = state.Receipts(m.receiptCursor[r.Log.Number()], receiptPage) })
	delete(m.receiptCursor, r.Log.Number())
	if len(some) == receiptPage {
		m.receiptCursor[r.Log.Number()] = some[len(some)-1]
	}
	var completed []model.Receipt
	for len(some) > 0 {
		n := 1
		for n < len(some) && some[n].Source == some[0].Source {
			n++
		}
		completed = append(completed, m.set.completed(some[:n])...)
		some = some[n:]
	}
	forget := func(dst []byte, at model.Instant) []byte { return machine.AppendForget(dst, at, completed) }
	return len(completed) > 0 && r.Log.Post(forget) == nil // an error means that the log is closed
}

// completed returns those receipts of one source whose transfers are complete. In each it sets Seen to a log index of the source at which
// the transfer was complete.
func (rs *Set) completed(receipts []model.Receipt) (done []model.Receipt) {
	t, number := rs.env.Routes.Load(), receipts[0].Source // the topology is read first, so that all its replicas are open below
	source := rs.byNumber(number)
	pending := replica.PendingTransfers{Owed: make([]bool, len(receipts)), Index: math.MaxUint64}
	known := source == nil && t.Deleted(model.QueueID(number-1)) // see topology.OwnLog
	if session, local := topology.SessionOfLog(number); local {
		known = rs.First.Metadata.SessionEnded(session)
	}
	if source != nil {
		transfers := make([]model.TransferID, len(receipts))
		for i, c := range receipts {
			transfers[i] = c.Transfer
		}
		pending, known = source.Transfers.Pending(transfers)
	}
	for i, c := range receipts {
		if known && !pending.Owed[i] && pending.Index > c.Seen { // a source that lags has not begun the transfer yet
			c.Seen = pending.Index
			done = append(done, c)
		}
	}
	return done
}
