package admit

import (
	"sync"
	"sync/atomic"
)

// Cache is memory that a broker can do without, such as an index. It counts against the memory limit, but blocks no publish: all caches
// are evicted as soon as anything else needs their room. A cache begins only below low and is evicted above high, so a broker that is near
// its limit does not build and evict one again and again.
type Cache struct {
	gate  *Gate // fixed, like set and evict
	set   *cacheSet
	evict func()
	bytes int64 // guarded by set.mu
}

// cacheSet has the caches of a broker, or of all brokers of a Pool.
type cacheSet struct {
	bytes atomic.Int64 // changed under mu

	mu  sync.Mutex // guards all; leaf lock
	all map[*Cache]struct{}
}

// NewCache returns a cache of that size, or nil if there is no room. evict is called when the cache has lost its room, under any locks of
// the broker. It may take only a leaf lock, under which NewCache and Release may be called.
func (g *Gate) NewCache(bytes int64, evict func()) *Cache {
	m := &g.memory
	c := &Cache{gate: g, set: m.sharedCaches(), evict: evict}
	c.set.mu.Lock()
	defer c.set.mu.Unlock()
	if _, _, low := m.bounds(); !c.resizeLocked(bytes, low) {
		return nil
	}
	if c.set.all == nil {
		c.set.all = map[*Cache]struct{}{}
	}
	c.set.all[c] = struct{}{}
	return c
}

// Resize returns false, and changes nothing, if there is no room for that size, or if c was evicted or released.
func (c *Cache) Resize(bytes int64) bool {
	c.set.mu.Lock()
	defer c.set.mu.Unlock()
	_, high, _ := c.gate.memory.bounds()
	_, exists := c.set.all[c]
	return exists && c.resizeLocked(bytes, high)
}

func (c *Cache) resizeLocked(bytes, bound int64) bool {
	m, pending := &c.gate.memory, c.gate.Pending()
	others := m.used() + m.history.Load() + pending.bytes() + pending.Count()*pendingBytes + c.set.bytes.Load() - c.bytes
	if bytes > c.bytes && others+bytes > bound {
		return false
	}
	c.set.bytes.Add(bytes - c.bytes)
	m.cached.Add(bytes - c.bytes)
	c.bytes = bytes
	return true
}

// Release ends c. Further calls do nothing.
func (c *Cache) Release() {
	c.set.mu.Lock()
	defer c.set.mu.Unlock()
	c.resizeLocked(0, 0)
	delete(c.set.all, c)
}

func (s *cacheSet) evictAll() {
	s.mu.Lock()
	all := s.all
	s.all = nil
	for c := range all {
		c.resizeLocked(0, 0)
	}
	s.mu.Unlock()
	for c := range all {
		c.evict()
	}
}

// sharedCaches returns the caches that count against the limit of m.
func (m *memoryLimit) sharedCaches() *cacheSet {
	if p := m.pool.Load(); p != nil {
		return &p.bounds.caches
	}
	return &m.caches
}

// cachesExceed reports whether there are caches, and they do not fit into room. Histories are not trimmed for a cache, so they come first.
func (m *memoryLimit) cachesExceed(room int64) bool {
	cached := m.sharedCaches().bytes.Load()
	return cached > 0 && cached+m.history.Load() > room
}

// fitCaches evicts the caches unless they fit into room.
func (m *memoryLimit) fitCaches(room int64) {
	if m.cachesExceed(room) {
		m.sharedCaches().evictAll()
	}
}
