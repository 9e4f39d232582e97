// Package suspect lets a process start one suspect at a time. A suspect is a message that was unacked in several crashes in a row; see
// crashes.go in package machine. The queues of a process may be in many logs, so only the process can tell that a suspect runs alone.
package suspect

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// A long suspect must not keep the others waiting for ever, and a thousand sound jobs that two crashes have hit must not run one by one.
// So a suspect has its process to itself for a limited time, which grows tenfold with each crash. After a few crashes that time outlasts
// the job, whether it ends well or ends the process.
const (
	firstHold = 100 * time.Millisecond
	maxHold   = 24 * time.Hour
)

func holdFor(crashes uint8) time.Duration {
	hold := firstHold
	for n := uint8(model.SuspectCrashes); n < crashes && hold < maxHold; n++ {
		hold *= 10
	}
	return min(hold, maxHold)
}

// Delivery is the delivery of a suspect. Its values must be comparable. A Gate holds no lock while it calls them.
type Delivery interface {
	// Over reports whether the delivery is known to have ended.
	Over() bool
	// Share records that another suspect starts while this one runs.
	Share()
	// Wake says that the Gate may now admit this delivery, which it has refused.
	Wake()
}

// Process is implemented by the backend.Listener of a consumer that serves another process, which has a Gate of its own.
type Process interface{ SuspectGate() *Gate }

// Gate admits the suspects of one process. The zero value is ready for concurrent use.
type Gate struct {
	inUse atomic.Bool // running is not empty; stored under mu

	mu      sync.Mutex // guards the fields below; leaf lock
	running []run
	waiting []Delivery
}

type run struct {
	delivery Delivery
	until    model.Instant // no other suspect starts before then
}

// Enter admits d, which has had that many crashes, and reports whether it is the only suspect that runs. If wait is positive, d was
// refused: the caller tries again after that time at the latest, or at its Wake.
func (g *Gate) Enter(d Delivery, crashes uint8, now model.Instant) (alone bool, wait time.Duration) {
	g.dropEnded()
	var joined Delivery
	g.mu.Lock()
	for _, r := range g.running {
		wait = max(wait, time.Duration(r.until-now))
	}
	g.waiting = slices.DeleteFunc(g.waiting, func(other Delivery) bool { return other == d })
	if wait > 0 {
		g.waiting = append(g.waiting, d)
		g.mu.Unlock()
		return false, wait
	}
	if len(g.running) == 1 { // of several, none is alone
		joined = g.running[0].delivery
	}
	alone = len(g.running) == 0
	g.running = append(g.running, run{delivery: d, until: now + model.Instant(holdFor(crashes))})
	g.inUse.Store(true)
	g.mu.Unlock()
	if joined != nil {
		joined.Share()
	}
	return alone, 0
}

// dropEnded forgets the deliveries that have ended without a call of Leave, as with their consumer.
func (g *Gate) dropEnded() {
	g.mu.Lock()
	running := slices.Clone(g.running)
	g.mu.Unlock()
	for _, r := range running {
		if r.delivery.Over() {
			g.Leave(func(d Delivery) bool { return d == r.delivery })
		}
	}
}

// Leave forgets the running deliveries for which ended returns true. ended runs under the lock of g.
func (g *Gate) Leave(ended func(Delivery) bool) {
	g.mu.Lock()
	before := len(g.running)
	g.running = slices.DeleteFunc(g.running, func(r run) bool { return ended(r.delivery) })
	g.inUse.Store(len(g.running) > 0)
	var waiting []Delivery
	if len(g.running) < before {
		waiting = g.waiting
		g.waiting = nil
	}
	g.mu.Unlock()
	for _, d := range waiting {
		d.Wake()
	}
}

// InUse reports whether a suspect may be running. It takes no lock, so that each ack can ask.
func (g *Gate) InUse() bool { return g.inUse.Load() }
