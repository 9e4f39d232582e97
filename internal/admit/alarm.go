package admit

import (
	"slices"

	"github.com/boursemq/bourse/internal/chans"
)

// Alarms gets a value when the memory limit begins to block publishers. It holds one, so alarms merge while nobody receives. In a pool the
// alarm goes to the broker that uses the most, since that may be another than the one that is blocked.
func (g *Gate) Alarms() <-chan struct{} { return g.memory.alarms }

// AlarmLasts reports whether the memory limit still blocks this broker, or another of its pool.
func (g *Gate) AlarmLasts() bool {
	blocked := func(g *Gate) bool { return g.shares.exceeded.Load() || g.memory.full.Load() && g.MemoryFull() }
	if p := g.memory.pool.Load(); p != nil {
		return slices.ContainsFunc(*p.gates.Load(), blocked)
	}
	return blocked(g)
}

// raiseAlarm does not block.
func (m *memoryLimit) raiseAlarm() {
	largest := m
	if p := m.pool.Load(); p != nil {
		for _, g := range *p.gates.Load() {
			if g.memory.pooled.Load() > largest.pooled.Load() {
				largest = &g.memory
			}
		}
	}
	chans.Notify(largest.alarms)
}
