package admit

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
)

// A handler keeps its delivery while it publishes. If it waited at the limit, so would its whole pool, and nothing would free memory. So
// its publishes overtake those that wait, within a reserve that about doubles the limit. The reserve has a bound because a job may have any
// number of successors.
//
// One stage of a pipeline could fill the reserve, and so stall the next stage, which would free it. The last part of the reserve is
// therefore only for short queues. The last stage publishes nothing and makes its queue short, so the stage before it can go on, and so on.
const shortReserveShare = 8 // the part for short queues is limit / shortReserveShare

// ceiling returns the usage up to which handlers may publish to long queues.
func (m *memoryLimit) ceiling() int64 {
	limit, high, _ := m.bounds()
	return high + limit
}

// admitsHandler reports whether the reserve has room for all unconfirmed publishes, which include a handler's publish of n bytes.
//
// Failed jobs, or a restart with a lower limit, can take the usage beyond any ceiling. The allowance then still lets a handler replace its
// job with another.
func (m *memoryLimit) admitsHandler(pending Load, n int64, long bool) bool {
	total, ceiling := m.used()+pending.bytes()+pending.Count()*pendingBytes, m.ceiling()
	if !long {
		limit, _, _ := m.bounds()
		ceiling += limit/shortReserveShare + n // a message of any size fits
	}
	return total <= ceiling || m.allows(pending)
}

func (g *Gate) tryAddToReserve(n int64, long bool) bool {
	if g.tryAdd(n, true) && g.memory.admitsHandler(g.Pending(), n, long) {
		return true
	}
	g.undo(n)
	return false
}

// MemoryFullFor is MemoryFull for a caller that may be a handler.
func (g *Gate) MemoryFullFor(ctx context.Context) bool {
	return g.MemoryFull() && (!backend.IsForHandler(ctx) || !g.memory.admitsHandler(g.Pending(), 0, true))
}
