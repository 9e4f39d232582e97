package admit

import (
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// memoryLimit tracks what a broker uses of Options.MemoryLimit. The log has a fixed share for its caches, and a sixteenth is reserved for
// what is admitted without waiting. The rest is for messages: unconfirmed publishes, the entries of the backlog, the bodies that are
// in memory, and remembered ids.
//
// Once a publish does not fit below high, publishers wait until usage is below low. So they are admitted in batches, and not one with each
// ack. Operations that free memory never wait, and neither does the broker's own work: dead letters, schedules and replays. Usage can
// therefore exceed high by what these add, and by what the admitted publishes take beyond their bodies: names, headers, a message group,
// and a copy for each transient queue.
//
// A publish always fits if there is no backlog and no other publish is in flight. Otherwise a message larger than the limit, or a broker
// full of ids, would make it wait forever.
type memoryLimit struct {
	limit, high, low int64         // fixed
	alarms           chan struct{} // fixed; see Gate.Alarms

	// In bytes, updated once for several commands.
	messages atomic.Int64 // entries of messages in the machines; see model.MemoryUsage
	ids      atomic.Int64 // remembered ids in the machines
	outcomes atomic.Int64 // the share of ids that is for Queue.Status and for generated ids
	done     atomic.Int64 // the share of ids that is for ended flows and done steps
	warned   atomic.Bool  // OutcomesExceed has reported that outcomes take more than half of the limit
	bodies   atomic.Int64 // held by logs in memory
	full     atomic.Bool  // usage has reached high, and is not below low yet

	caches  cacheSet     // unused in a pool
	cached  atomic.Int64 // the caches of this broker, also in a pool
	history atomic.Int64 // see model.MemoryUsage

	allowance allowance

	pool   atomic.Pointer[Pool] // nil unless the limit is shared with other brokers
	pooled atomic.Int64         // what pool counts for this broker
}

// Shares of Options.MemoryLimit.
const (
	DefaultMemory   = 512 << 20
	MinMemory       = 8 << 20
	CacheShare      = 16  // the cache of recent records gets limit / CacheShare
	AheadShare      = 128 // the log's read-ahead gets limit / AheadShare
	slackShare      = 16
	hysteresisShare = 8 // between high and low

	pendingBytes = 64 // for an unconfirmed publish, in addition to its body
)

// CacheOf returns the share of a memory limit that the log may use as its cache.
func CacheOf(limit int64) int { return int(min(limit/CacheShare, 1<<30)) }

func (m *memoryLimit) open(limit int64) {
	m.limit = limit
	m.alarms = make(chan struct{}, 1)
	m.high = limit - int64(CacheOf(limit)) - limit/AheadShare - limit/slackShare
	m.low = m.high - limit/hysteresisShare
}

// remembered returns how much of ids counts toward the limit. Outcomes may stay for months and generated IDs for days, and would block all
// publishers for that long. So they count only up to half of the limit. Ended flows and done steps have limits of their own, and do not
// count.
func (m *memoryLimit) remembered() int64 {
	return max(m.ids.Load()-m.done.Load()-max(m.outcomes.Load()-m.limit/2, 0), 0)
}

// used returns what counts toward the limit, without the unconfirmed publishes.
func (m *memoryLimit) used() int64 { return m.messages.Load() + m.bodies.Load() + m.remembered() }

// certainlyAdmits reports whether admits would certainly return true for this load or a smaller one. It changes nothing.
func (m *memoryLimit) certainlyAdmits(count, bytes int64) bool {
	_, high, _ := m.bounds()
	room := high - m.used() - bytes - count*pendingBytes
	return !m.full.Load() && room >= 0 && !m.cachesExceed(room)
}

// admits reports whether there is room for count publishes whose bodies have that many bytes. These are all publishes under way, including
// a new one of n bytes.
func (m *memoryLimit) admits(count, bytes, n int64) bool {
	waiting := m.messages.Load() + m.bodies.Load()
	if waiting <= 0 && count == 1 {
		return true
	}
	total := waiting + m.remembered() + bytes + count*pendingBytes
	_, high, low := m.bounds()
	m.fitCaches(high - total)
	if m.full.Load() {
		if total-n-pendingBytes > low {
			return false
		}
		m.full.Store(false)
	}
	if total > high {
		if !m.full.Load() {
			m.beginAllowance(count-1, bytes-n)
		}
		if !m.full.Swap(true) {
			m.raiseAlarm()
		}
		return false
	}
	return true
}

// Limit returns the memory limit of this broker alone.
func (g *Gate) Limit() int64 { return g.memory.limit }

// MemoryFull reports whether the memory limit would block a publish now.
func (g *Gate) MemoryFull() bool {
	pending := g.Pending()
	return !g.memory.admits(pending.Count()+1, pending.bytes(), 0)
}

// AddUsage records a change in the memory of the machines.
func (g *Gate) AddUsage(change model.MemoryUsage) {
	if change.Messages != 0 {
		g.memory.messages.Add(change.Messages)
	}
	if change.Count != 0 {
		g.memory.countMessages(change.Count)
	}
	// done rises before ids and falls after it, so that no publisher sees done steps count toward the limit.
	if change.Done > 0 {
		g.memory.done.Add(change.Done)
	}
	if change.IDs != 0 {
		g.memory.ids.Add(change.IDs)
	}
	if change.Done < 0 {
		g.memory.done.Add(change.Done)
	}
	if change.Outcomes != 0 {
		g.memory.outcomes.Add(change.Outcomes)
	}
	if change.History != 0 {
		g.memory.history.Add(change.History)
	}
	g.reportToPool()
	g.checkOverfull()
	if change.Messages < 0 || change.Count < 0 || change.IDs < 0 || change.Done > change.IDs {
		g.admitWaiters()
	}
}

// AddTransient records a change in the memory of the logs in memory.
func (g *Gate) AddTransient(change int64) {
	if g == nil || change == 0 {
		return
	}
	g.memory.bodies.Add(change)
	g.reportToPool()
	g.checkOverfull()
	if change < 0 {
		g.admitWaiters()
	}
}

// OutcomesExceed returns the memory limit, and true the first time that outcomes take more than their half of it.
func (g *Gate) OutcomesExceed() (limit int64, first bool) {
	m := &g.memory
	return m.limit, m.outcomes.Load() > m.limit/2 && !m.warned.Swap(true)
}

// Usage returns what is counted here. The caller adds the caches of the log.
func (g *Gate) Usage() backend.MemoryStats {
	m, pending := &g.memory, g.Pending()
	limit, _, _ := m.bounds()
	return backend.MemoryStats{
		Limit: limit, Waiting: m.messages.Load(), Transient: m.bodies.Load(), IDs: m.ids.Load(),
		Pending: pending.bytes() + pendingBytes*pending.Count(), Waiters: g.waiting(), DoneSteps: m.done.Load(),
		Full: m.full.Load() || g.shares.exceeded.Load(), Cached: m.cached.Load(),
	}
}

// HistoryRoom returns how much memory the histories of jobs may take: a share of the limit, as far as messages do not need it.
func (g *Gate) HistoryRoom() int64 {
	const historyShare = 8
	m := &g.memory
	limit, _, low := m.bounds()
	return max(min(limit/historyShare, low-m.used()), 0)
}
