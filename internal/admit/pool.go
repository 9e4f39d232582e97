package admit

import (
	"slices"
	"sync"
	"sync/atomic"
)

// Pool is one memory limit for several brokers of a process. Each broker may use what the others leave. Their unconfirmed publishes count
// only against their own broker, which has other limits for them.
type Pool struct {
	bounds memoryLimit  // only its fixed fields and its caches are used
	used   atomic.Int64 // the sum of memoryLimit.pooled

	mu    sync.Mutex // serializes the changes of used and of gates; leaf lock
	gates atomic.Pointer[[]*Gate]
}

// NewPool returns a pool with a limit like Options.MemoryLimit.
func NewPool(limit int64) *Pool {
	p := new(Pool)
	p.bounds.open(limit)
	p.gates.Store(new([]*Gate))
	return p
}

// Join replaces the memory limit of g with that of the pool, until leave is called.
func (p *Pool) Join(g *Gate) (leave func()) {
	p.mu.Lock()
	p.gates.Store(new(append(slices.Clone(*p.gates.Load()), g)))
	g.memory.pool.Store(p)
	p.mu.Unlock()
	g.memory.caches.evictAll() // the pool does not know them
	g.reportToPool()
	g.admitWaiters()
	return func() {
		p.mu.Lock()
		p.gates.Store(new(slices.DeleteFunc(slices.Clone(*p.gates.Load()), func(other *Gate) bool { return other == g })))
		g.memory.pool.Store(nil)
		p.used.Add(-g.memory.pooled.Swap(0))
		p.mu.Unlock()
		p.admitWaiters()
	}
}

func (p *Pool) admitWaiters() {
	for _, g := range *p.gates.Load() {
		g.admitWaiters()
	}
}

// reportToPool passes a change of usage on to the pool, if g has one.
func (g *Gate) reportToPool() {
	m := &g.memory
	p := m.pool.Load()
	if p == nil {
		return
	}
	var change int64
	p.mu.Lock()
	if m.pool.Load() == p {
		usage := m.used()
		change = usage - m.pooled.Swap(usage)
		p.used.Add(change)
	}
	p.mu.Unlock()
	if change < 0 {
		p.admitWaiters()
	}
}

// bounds returns the limit, and the values of high and low for the usage of this broker.
func (m *memoryLimit) bounds() (limit, high, low int64) {
	p := m.pool.Load()
	if p == nil {
		return m.limit, m.high, m.low
	}
	others := p.used.Load() - m.pooled.Load()
	return p.bounds.limit, p.bounds.high - others, p.bounds.low - others
}
