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
// the job, whether it ends well or ends the process. Of two suspects the one with fewer crashes decides, or an endless job that many
// deploys have killed would stop other queues for a day.
const (
	firstHold = 100 * time.Millisecond
	maxHold   = 24 * time.Hour
)

// maxHoldInPlace is the longest hold for a suspect that keeps its place in its queue, where sound messages wait behind it. A shared crash
// costs each suspect only a retry. So the limit applies until one of them is about to run out of retries.
const maxHoldInPlace = 10 * time.Second

// Case is what a Gate knows about a suspect.
type Case struct {
	Crashes   uint8
	NearLimit bool // a few more crashes would dead-letter it
	InPlace   bool // its queue has no backoff
}

// holdFor returns for how long a running suspect holds back a waiting one.
func holdFor(running, waiting Case) time.Duration {
	limit := maxHold
	if waiting.InPlace && !waiting.NearLimit && !running.NearLimit {
		limit = maxHoldInPlace
	}
	hold := firstHold
	for n := uint8(model.SuspectCrashes); n < min(running.Crashes, waiting.Crashes) && hold < limit; n++ {
		hold *= 10
	}
	return min(hold, limit)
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
type Process interface {
	SuspectGate() *Gate
	// Connected returns false while the process may have ended.
	Connected() bool
}

// Gate admits the suspects of one process. The zero value is ready for concurrent use.
type Gate struct {
	// Probation comes before Enter, for the suspects that may be postponed.
	Probation Probation

	inUse atomic.Bool // running is not empty; stored under mu

	mu      sync.Mutex // guards the fields below; leaf lock
	running []run
	waiting []Delivery
}

type run struct {
	delivery Delivery
	suspect  Case
	since    model.Instant
	shared   bool // its queue knows that it is not alone
}

// Admission is the answer of a Gate.
type Admission struct {
	// Wait is positive if the delivery was refused. The caller tries again after that time at the latest, or at its Wake.
	Wait time.Duration
	// Alone says that a crash is the fault of this suspect. If AloneFor is positive, the caller must call Share after that time.
	Alone    bool
	AloneFor time.Duration
}

// An endless job is a suspect after any two crashes, and would keep every other suspect from ever being alone. So a suspect that joins
// only such long-running jobs is alone for a short time, in which they are unlikely to cause a crash. That time must come long after their
// hold, since the end of a hold is no random moment.
const (
	longRunningHolds = 10  // how many holds a job must outlast to count as long-running
	longRunningShare = 100 // the age of the youngest long-running job, divided by the time for which the new suspect is alone
)

// maxRunning bounds the work of a Gate. While that many suspects run without a crash, it admits all others and does not follow them.
const maxRunning = 64

// Enter admits or refuses d.
func (g *Gate) Enter(d Delivery, c Case, now model.Instant) Admission {
	g.dropEnded()
	a, joined := g.enter(d, c, now)
	for _, other := range joined {
		other.Share()
	}
	return a
}

func (g *Gate) enter(d Delivery, c Case, now model.Instant) (_ Admission, joined []Delivery) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting = slices.DeleteFunc(g.waiting, func(other Delivery) bool { return other == d })
	if len(g.running) == maxRunning {
		return Admission{}, nil
	}
	a := g.admissionLocked(c, now)
	if a.Wait > 0 {
		g.waiting = append(g.waiting, d)
		return a, nil
	}
	for i := range g.running {
		if r := &g.running[i]; !r.shared {
			r.shared = true
			joined = append(joined, r.delivery)
		}
	}
	g.running = append(g.running, run{delivery: d, suspect: c, since: now, shared: !a.Alone})
	g.inUse.Store(true)
	return a, joined
}

// admissionLocked lets the suspects double with each hold that passes without a crash. A loop that acks thousands of messages at once would
// otherwise wait for thousands of holds.
func (g *Gate) admissionLocked(c Case, now model.Instant) Admission {
	a, holding, wait := Admission{Alone: true}, 0, maxHold
	for _, r := range g.running { // from the oldest
		hold, ran := holdFor(r.suspect, c), time.Duration(now-r.since)
		if ran < hold {
			holding++
			wait = min(wait, hold-ran)
		}
		a.Alone = a.Alone && ran >= longRunningHolds*hold
		a.AloneFor = ran / longRunningShare
	}
	switch {
	case holding > 0 && 2*holding >= len(g.running):
		return Admission{Wait: wait}
	case !a.Alone:
		return Admission{}
	}
	return a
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
