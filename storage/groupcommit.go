package storage

import (
	"math"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/clock"
)

// fsyncClock times the fsyncs of a log. Only tests use another than systemClock.
type fsyncClock interface {
	Elapsed() time.Duration
	AfterFunc(d time.Duration, f func()) (stop func() bool)
}

type systemClock struct{ *clock.Keeper }

func newSystemClock() systemClock { return systemClock{clock.New(nil, nil)} }

func (c systemClock) Elapsed() time.Duration { return time.Duration(c.Own()) }

// groupCommit collects the writer's requests for an fsync, and decides when the next fsync begins.
//
// Callers that append in a loop return within microseconds after their fsync. If the next fsync began at once, they would just miss it, and
// each record would wait for two. So on a slow disk the syncer first waits for as many records as are likely to come back, for at most a
// third of an fsync. The log learns that number by counting the records that arrive in this window, whether it has waited or not. Records
// that arrive independently of the fsyncs therefore seldom cause a wait.
type groupCommit struct {
	// Fixed after Open.
	clock  fsyncClock // nil: an fsync never waits
	wakeup signal     // there is a request, the window is over, or the writer has ended

	mu        sync.Mutex    // guards the fields of this block; leaf lock
	open      syncRequest   // what the next fsync must cover; its segment is nil if there is nothing
	windowEnd time.Duration // the end of the window after the last fsync; 0 if there is none
	returned  int           // records that were written in that window
	closed    bool

	// Owned by the syncer's goroutine.
	began    time.Duration // when the last fsync began
	latency  fsyncLatency
	returns  returnRate
	released int // records that the last fsync has made durable
}

// syncRequest asks for an fsync of all records up to sequence, the last of which is in segment.
type syncRequest struct {
	segment  *segment
	sequence uint64
	records  int // the owner's records that were appended with sync
	bytes    int
}

const (
	// minGatherLatency is the shortest fsync that is worth a wait. A wait in vain ends by a timer, which an idle Go program rounds up to a
	// millisecond.
	minGatherLatency = 500 * time.Microsecond
	maxGatherWindow  = 5 * time.Millisecond
	windowsPerFsync  = 3
)

// add asks for an fsync of records that have been written. The writer calls it.
func (g *groupCommit) add(r syncRequest) {
	g.mu.Lock()
	g.open.segment = r.segment
	g.open.sequence = r.sequence
	g.open.records += r.records
	g.open.bytes += r.bytes
	if g.windowEnd != 0 && g.clock.Elapsed() <= g.windowEnd {
		g.returned += r.records
	}
	g.mu.Unlock()
	g.wakeup.send()
}

// close says that no request will follow. The writer calls it.
func (g *groupCommit) close() {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	g.wakeup.send()
}

// next blocks until an fsync should begin. It returns false when the writer has ended and all its requests were returned.
func (g *groupCommit) next() (syncRequest, bool) {
	expected := g.returns.expected(g.released)
	var stopTimer func() bool
	for {
		r, left, closed := g.take(expected)
		if r.segment != nil || closed {
			if stopTimer != nil {
				stopTimer()
			}
			return r, r.segment != nil
		}
		if left > 0 && stopTimer == nil {
			stopTimer = g.clock.AfterFunc(left, g.wakeup.send)
		}
		<-g.wakeup
	}
}

// take removes the open request, unless that should wait until the expected records have returned. left is then the rest of the window.
func (g *groupCommit) take(expected int) (r syncRequest, left time.Duration, closed bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.open.segment == nil {
		return r, 0, g.closed
	}
	if g.clock != nil {
		g.began = g.clock.Elapsed()
	}
	if g.returned < expected && g.began < g.windowEnd && !g.closed {
		return r, g.windowEnd - g.began, false
	}
	r = g.open
	g.open = syncRequest{}
	return r, 0, g.closed
}

// finished is called when the records of r are durable, before their owner learns of it. timed says that the syncer has fsynced for r;
// otherwise an earlier fsync had already covered it. fsynced is the last durable sequence number.
func (g *groupCommit) finished(r syncRequest, timed bool, fsynced uint64) {
	if g.clock == nil {
		return
	}
	now := g.clock.Elapsed()
	if timed {
		g.latency.add(now-g.began, r.bytes)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.windowEnd != 0 {
		g.returns.add(g.released, g.returned)
	}
	g.released = r.records
	if g.open.sequence <= fsynced { // These records were written just before the fsync began.
		g.released += g.open.records
		g.open = syncRequest{}
	}
	g.returned = 0
	g.windowEnd = 0
	if latency := g.latency.estimate; latency >= minGatherLatency {
		g.windowEnd = now + min(latency/windowsPerFsync, maxGatherWindow)
	}
}

// fsyncLatency estimates how long the disk takes for an fsync of little data. A large fsync takes long on any disk, and waiting before it
// would only leave the disk idle. The estimate falls at once and rises slowly, so that a single slow fsync does not change it much.
type fsyncLatency struct {
	estimate time.Duration // 0 before the first small fsync
}

const (
	smallFsyncBytes = 256 << 10
	minLatencyStep  = 50 * time.Microsecond
)

func (l *fsyncLatency) add(took time.Duration, bytes int) {
	ceiling := l.estimate
	if bytes <= smallFsyncBytes {
		ceiling += max(l.estimate/2, minLatencyStep)
	}
	l.estimate = min(took, ceiling)
}

// returnRate tracks which share of the records that an fsync has made durable is followed by a new record within the window.
type returnRate struct {
	last, average float64 // from 0 to 1
}

// minReturnRate is the average from which an fsync waits. Records that arrive independently of the fsyncs give 1/windowsPerFsync.
const minReturnRate = 2.0 / 3

func (r *returnRate) add(released, returned int) {
	if released == 0 {
		return
	}
	r.last = min(float64(returned)/float64(released), 1)
	r.average += (r.last - r.average) / 4
}

// expected returns how many records the next fsync should wait for.
func (r *returnRate) expected(released int) int {
	if r.average < minReturnRate {
		return 0
	}
	return int(math.Round(float64(released) * max(r.last, r.average)))
}
