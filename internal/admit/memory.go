package admit

import (
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// memoryLimit tracks what a broker uses of Options.MemoryLimit. The log has a fixed share for its caches, and a
// sixteenth is reserved for what is admitted without waiting. The rest is for messages: unconfirmed publishes, the
// entries of waiting messages, the bodies of transient ones, and remembered ids.
//
// Once a publish does not fit below high, publishers wait at the in-flight limit until usage is below low. So they are
// admitted in groups, and not one with each ack. Operations that free memory never wait, and neither does the broker's
// own work: dead letters, schedules and replays. So usage exceeds high by what these add, and by what the admitted
// publishes take beyond their bodies: names, headers, a group, and a copy for each transient queue.
//
// A publish always fits if no message waits and no other publish is under way. Otherwise a message larger than the
// limit, or a broker full of ids, would make it wait for ever.
type memoryLimit struct {
	limit, high, low int64 // fixed

	// In bytes, updated once for several commands.
	messages atomic.Int64 // entries of messages in the machines; see machine.Weight
	ids      atomic.Int64 // remembered ids in the machines
	outcomes atomic.Int64 // the part of ids that is for Queue.Status and for generated ids
	warned   atomic.Bool  // that outcomes take more than their half
	bodies   atomic.Int64 // held by memory logs
	shut     atomic.Bool  // usage has reached high, and is not below low yet
}

// Shares of Options.MemoryLimit.
const (
	DefaultMemory = 512 << 20
	LeastMemory   = 8 << 20
	CacheShare    = 16  // the cache of recent records gets one part in so many of the limit
	AheadShare    = 128 // and the read-ahead of the log this one
	slackShare    = 16
	restShare     = 8 // between high and low

	pendingBytes = 64 // for an unconfirmed publish, in addition to its body
)

// CacheOf is the part of a limit that the log may use as its cache.
func CacheOf(limit int64) int { return int(min(limit/CacheShare, 1<<30)) }

func (b *memoryLimit) open(limit int64) {
	b.limit = limit
	b.high = limit - int64(CacheOf(limit)) - limit/AheadShare - limit/slackShare
	b.low = b.high - limit/restShare
}

// remembered is what counts of ids. Outcomes may stay for months and generated ids for days, and would keep all publishers out for that
// time. So they count only up to half of the limit.
func (b *memoryLimit) remembered() int64 { return b.ids.Load() - max(b.outcomes.Load()-b.limit/2, 0) }

// roomy reports whether admits would certainly return true for this load or a smaller one. It changes nothing.
func (b *memoryLimit) roomy(count, bytes int64) bool {
	return !b.shut.Load() && b.messages.Load()+b.bodies.Load()+b.remembered()+bytes+count*pendingBytes <= b.high
}

// admits reports whether there is room for count publishes with bytes in their bodies. That is all publishes under way,
// including a new one of n bytes.
func (b *memoryLimit) admits(count, bytes, n int64) bool {
	waiting := b.messages.Load() + b.bodies.Load()
	if waiting <= 0 && count == 1 {
		return true
	}
	total := waiting + b.remembered() + bytes + count*pendingBytes
	if b.shut.Load() {
		if total-n-pendingBytes > b.low {
			return false
		}
		b.shut.Store(false)
	}
	if total > b.high {
		b.shut.Store(true)
		return false
	}
	return true
}

// Weighs records a change in the memory of the machines.
func (g *Gate) Weighs(change machine.Weight) {
	if change.Messages != 0 {
		g.memory.messages.Add(change.Messages)
	}
	if change.IDs != 0 {
		g.memory.ids.Add(change.IDs)
	}
	if change.Outcomes != 0 {
		g.memory.outcomes.Add(change.Outcomes)
	}
	if change.Messages < 0 || change.IDs < 0 {
		g.look()
	}
}

// Holds records a change in the memory of the memory logs.
func (g *Gate) Holds(change int64) {
	if g == nil || change == 0 {
		return
	}
	if g.memory.bodies.Add(change); change < 0 {
		g.look()
	}
}

// look admits publishes from the line, if there is room. It is called after memory was freed, and a waiter looks for
// room after it has joined the line, so none is forgotten.
func (g *Gate) look() {
	if g.waits.Load() != 0 {
		g.mu.Lock()
		g.letLocked()
		g.mu.Unlock()
	}
}

// waiting is the number of publishes in line.
func (g *Gate) waiting() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.line)
}

// OutcomesExceed returns the memory limit, and true the first time that outcomes take more than their half of it.
func (g *Gate) OutcomesExceed() (limit int64, first bool) {
	m := &g.memory
	return m.limit, m.outcomes.Load() > m.limit/2 && !m.warned.Swap(true)
}

// Usage returns what is counted here. The caller adds the caches of the log.
func (g *Gate) Usage() backend.MemoryStats {
	m, pending := &g.memory, g.Pending()
	return backend.MemoryStats{
		Limit: m.limit, Waiting: m.messages.Load(), Transient: m.bodies.Load(), IDs: m.ids.Load(),
		Pending: pending.bytes() + pendingBytes*pending.Count(), Full: m.shut.Load(), Waiters: g.waiting(),
	}
}
