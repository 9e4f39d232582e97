package embedded

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

var pinnedUseNames = [machine.PinnedUses]string{
	machine.PinnedFlows: "flows", machine.PinnedDelayed: "delayed", machine.PinnedDedup: "dedup", machine.PinnedInbox: "inbox",
	machine.PinnedStatus: "status", machine.PinnedRates: "group_rates",
}

// pinnedMemory returns Stats.Pinned. It looks at the queues only if they can have a share that is worth listing.
func (n *Node) pinnedMemory(m *backend.MemoryStats) []backend.PinnedMemory {
	least := m.Limit / 16
	if m.Waiting+m.Transient+m.IDs < least {
		return nil
	}
	var uses [machine.PinnedUses]backend.PinnedMemory
	var largest [machine.PinnedUses]int64
	for _, r := range n.Placement.All() {
		r.State.Look(func(state *machine.Machine) {
			for _, q := range state.Order {
				for use, bytes := range q.Pinned(r.Log.InMemory()) {
					uses[use].Bytes += bytes
					if bytes <= largest[use] {
						continue
					}
					largest[use] = bytes
					if machine.PinnedUse(use) != machine.PinnedFlows {
						uses[use].Queue = q.Def.DeclaredName()
					} else if bytes >= least {
						uses[use].Flow = q.LargestFlow()
					}
				}
			}
		})
	}
	var pinned []backend.PinnedMemory
	for use, p := range uses {
		if p.Bytes >= least {
			p.Use = pinnedUseNames[use]
			pinned = append(pinned, p)
		}
	}
	slices.SortStableFunc(pinned, func(a, b backend.PinnedMemory) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return pinned
}
