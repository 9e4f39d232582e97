package bourse

import (
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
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
	defaultMemory = 512 << 20
	leastMemory   = 8 << 20
	cacheShare    = 16  // the cache of recent records gets one part in so many of the limit
	aheadShare    = 128 // and the read-ahead of the log this one
	slackShare    = 16
	restShare     = 8 // between high and low

	pendingBytes = 64 // for an unconfirmed publish, in addition to its body
)

// cacheOf is the part of a limit that the log may use as its cache.
func cacheOf(limit int64) int { return int(min(limit/cacheShare, 1<<30)) }

func (b *memoryLimit) open(limit int64) {
	b.limit = limit
	b.high = limit - int64(cacheOf(limit)) - limit/aheadShare - limit/slackShare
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

// weighs records a change in the memory of the machines.
func (g *inFlight) weighs(change machine.Weight) {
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

// holds records a change in the memory of the memory logs.
func (g *inFlight) holds(change int64) {
	if g == nil || change == 0 {
		return
	}
	if g.memory.bodies.Add(change); change < 0 {
		g.look()
	}
}

// look admits publishes from the line, if there is room. It is called after memory was freed, and a waiter looks for
// room after it has joined the line, so none is forgotten.
func (g *inFlight) look() {
	if g.waits.Load() != 0 {
		g.mu.Lock()
		g.letLocked()
		g.mu.Unlock()
	}
}

// waiting is the number of publishes in line.
func (g *inFlight) waiting() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.line)
}

// weighLocked reports to the memory limit what the last commands have changed.
func (s *shard) weighLocked(change machine.Weight) {
	if change != (machine.Weight{}) {
		s.weight = s.weight.Plus(change)
		s.b.inFlight.weighs(change)
	}
	if change.Outcomes == 0 {
		return
	}
	if e, ok := s.b.engine.(*localEngine); ok && !s.inMemory {
		e.store.Foresee(change.Outcomes)
	}
	if m := &s.b.inFlight.memory; m.outcomes.Load() > m.limit/2 && !m.warned.Swap(true) {
		s.b.log.Warn("the outcomes of jobs and generated ids take more than half of the memory limit, and the rest comes on top of it",
			"limit", m.limit, "cure", "a lower StatusMemory.MaxBytes or Dedup.MaxIDs, or a higher Options.MemoryLimit")
	}
}

// weighNothingLocked gives back the memory of a machine that is closed or replaced.
func (s *shard) weighNothingLocked() {
	s.weighLocked(machine.Weight{}.Minus(s.weight))
}

// held is how many bytes the log has for commands that are kept. A full slab counts completely, however little of it is
// still needed. Slabs that can be reused do not count, so a log without messages holds nothing.
func (l *memoryLog) held() int64 {
	held := l.large + memorySlabBytes*int64(l.full) + keptBytes*int64(len(l.kept)-len(l.free))
	if s := l.open; s != nil && s.live > 0 {
		held += int64(len(s.all) - len(s.rest))
	}
	return held
}

const keptBytes = 64

// settle reports to the memory limit what the last commands have changed.
func (l *memoryLog) settle(held int64) {
	l.inFlight.holds(held - l.told)
	l.told = held
}

// MemoryStats is what a broker uses of Options.MemoryLimit, in bytes and by purpose. It counts what grows with
// messages, not code, topology or what callers hold. The garbage collector needs about as much again.
type MemoryStats struct {
	Limit     int64 // Options.MemoryLimit, or its default
	Used      int64 // the sum of the next six fields
	Waiting   int64 // entries of the messages in queues, wherever their bodies are
	Transient int64 // the bodies of transient messages
	IDs       int64 // ids that Queue.Dedup and Queue.Inbox remember, and the outcomes of Queue.Status
	Pending   int64 // unconfirmed publishes
	Cached    int64 // recent records of the local log
	ReadAhead int64 // records of the local log that are likely to be read next
	Full      bool  // publishers block until less is used
	Waiters   int   // publishes that block before anything of them is stored, because of memory or Options.MaxPending
}

func (b *Broker) memoryStats() MemoryStats {
	m, pending := &b.inFlight.memory, b.inFlight.pending()
	s := MemoryStats{
		Limit: m.limit, Waiting: m.messages.Load(), Transient: m.bodies.Load(), IDs: m.ids.Load(),
		Pending: pending.bytes() + pendingBytes*pending.count(), Full: m.shut.Load(), Waiters: b.inFlight.waiting(),
	}
	if e, ok := b.engine.(*localEngine); ok {
		st := e.store.Stats()
		s.Cached, s.ReadAhead = st.Cached, st.Ahead
	}
	s.Used = s.Waiting + s.Transient + s.IDs + s.Pending + s.Cached + s.ReadAhead
	return s
}

func (s *shard) weighBodiesLocked(bodies Bodies) {
	if w, ok := bodies.(engine.Weighed); ok {
		before := s.kept
		s.kept = w.Memory()
		s.weighLocked(machine.Weight{Messages: s.kept - before})
	}
}
