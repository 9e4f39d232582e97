package embedded

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

var pinnedUseNames = [machine.PinnedUses]string{
	machine.PinnedFlows: "flows", machine.PinnedDelayed: "delayed", machine.PinnedDedup: "dedup", machine.PinnedInbox: "inbox",
	machine.PinnedStatus: "status", machine.PinnedRates: "group_rates", machine.PinnedControls: "group_limits",
}

// pinnedMemory returns Stats.Pinned: the memory that consumers cannot free, by its use. It lists only uses that take a sixteenth of the
// limit or more.
func (b *Broker) pinnedMemory(m *backend.MemoryStats) []backend.PinnedMemory {
	threshold := m.Limit / 16
	if m.Waiting+m.Transient+m.IDs < threshold {
		return nil
	}
	var uses [machine.PinnedUses]backend.PinnedMemory
	var largest [machine.PinnedUses]int64
	for _, r := range b.Replicas.All() {
		r.State.Look(func(state *machine.Machine) {
			for _, q := range state.Order {
				for use, bytes := range q.Pinned(r.Log.HoldsBodies()) {
					uses[use].Bytes += bytes
					if bytes <= largest[use] {
						continue
					}
					largest[use] = bytes
					if machine.PinnedUse(use) != machine.PinnedFlows {
						uses[use].Queue = q.Def.DeclaredName()
					} else if bytes >= threshold {
						uses[use].Flow = q.LargestFlow()
					}
				}
			}
		})
	}
	var pinned []backend.PinnedMemory
	for use, p := range uses {
		if p.Bytes >= threshold {
			p.Use = pinnedUseNames[use]
			pinned = append(pinned, p)
		}
	}
	slices.SortStableFunc(pinned, func(a, b backend.PinnedMemory) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return pinned
}
