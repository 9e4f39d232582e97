package raftlog

import (
	"time"

	"github.com/lni/dragonboat/v4/raftio"
)

// For a follower that lags, Dragonboat asks for 64 MiB of entries, and for more with each proposal. It does so on the goroutine that serves
// all groups. The store returns less, so that memory stays bounded and the other groups keep working.
const (
	readAtOnce = 2 << 20
	readWindow = 8 << 20 // what may be on its way to one follower

	// A group is busy while it adds busyBytes within busyTime. A follower then gets twice as much as the group adds, plus busyGain bytes
	// per second. So it makes up for an absence in less time than the absence took.
	busyBytes = 1 << 20
	busyTime  = 100 * time.Millisecond
	busyGain  = 10 << 20
)

// allowance is what may be read for one follower.
type allowance struct {
	bytes int64
	at    time.Time // when bytes was last raised
	added int64     // group.added at that time
}

// left returns the allowance at a time.
func (a *allowance) left(added int64, now time.Time) int64 {
	more, since := added-a.added, now.Sub(a.at)
	if more >= busyBytes {
		gain := int64(min(since, busyTime)) * busyGain / int64(time.Second)
		*a = allowance{min(max(a.bytes, -readAtOnce)+2*more+gain, readWindow+more), now, added}
	} else if since > busyTime {
		a.bytes = readAtOnce
	}
	return a.bytes
}

// readLimit returns how many bytes may be read from the index low on. The caller must call took with the bytes that it has read. The limit
// may be 0: Dragonboat reads again for each proposal and each commit, so even one entry each time would overrun a follower. A read for the
// local replica always gets some bytes.
func (s *Store) readLimit(g *group, groupID, low uint64) (most uint64, took func(uint64)) {
	var follower, acked uint64
	if s.opts.Acked != nil {
		follower, acked = s.opts.Acked(groupID, low)
	}
	var least int64
	if s.opts.Applied == nil || low > s.opts.Applied(groupID) {
		least = 1
	}
	if follower == 0 { // a follower that has fallen silent gets nothing until it answers
		return uint64(least * readAtOnce), func(uint64) {}
	}
	window := int64(readWindow)
	for i := max(acked+1, g.first); i < min(low, g.end()) && window > 0; i++ {
		window -= max(int64(g.entries[i-g.first].size), 256)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	id := raftio.GetNodeInfo(groupID, follower)
	a := s.allowances[id]
	if a == nil {
		a = &allowance{added: g.added}
		s.allowances[id] = a
	}
	return uint64(max(min(window, a.left(g.added, time.Now()), readAtOnce), least)), func(n uint64) {
		s.mu.Lock()
		defer s.mu.Unlock()
		a.bytes -= int64(n)
	}
}
