package suspect

import (
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// Nothing can tell afterwards whether a job or the release has ended a process. So a process starts a suspect only when it has shown that
// it can live, and a release that crashes by itself in its first seconds costs each job at most two crashes.
//
// A worker that always stops sooner, as under cron, would then never start a suspect. So a brief run that ends in order earns a waiver for
// the next run of that worker. The absence of a known crash does not earn one: a server misses the crashes that its clients have at other
// nodes or before its own restart, and the old release shuts down in order while the new one crashes under the same name.
const (
	// probationTime is counted from the first consumer, since a program may take long to get there.
	probationTime = 30 * time.Second
	// briefRun is longer than probationTime, because a postponed suspect takes up to 15 seconds to come back.
	briefRun = time.Minute
	// earlyReturn is less than the shortest postponement of a message that is not about to expire.
	earlyReturn = 4 * time.Second
	// maxPostponed bounds the messages that a Probation remembers.
	maxPostponed = 4096
)

// Message identifies the message of a suspect across its deliveries.
type Message struct {
	Queue   model.QueueID
	Ref     logapi.Ref
	Part    uint8
	Overlay bool
}

// Probation is the time in which a process starts no suspect that may be postponed. The zero value is ready for concurrent use.
type Probation struct {
	mu        sync.Mutex // guards the fields below; leaf lock
	begun     bool
	since     model.Instant
	waived    bool
	crashed   bool
	postponed map[Message]model.Instant // nil until the first one
}

// Waive is called at the start of a process whose previous run has earned a waiver.
func (p *Probation) Waive() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waived = true
}

// Begin is called for each new consumer of the process. own is the broker's own time, which the cluster time does not move.
func (p *Probation) Begin(own model.Instant) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.begun {
		p.begun = true
		p.since = own
	}
}

// Postpones reports whether the suspect m must be postponed. now is the time by which queues count delays.
//
// A message that comes back early is not postponed again. Its queue has shortened the wait because it is about to expire, or an operator
// has promoted it.
func (p *Probation) Postpones(m Message, own, now model.Instant) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waived || time.Duration(own-p.since) >= probationTime {
		return false
	}
	at, before := p.postponed[m]
	return !before || time.Duration(now-at) >= earlyReturn
}

// NotePostponed records that the queue has postponed m, as it was asked to at that time.
func (p *Probation) NotePostponed(m Message, asked model.Instant) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.postponed == nil || len(p.postponed) == maxPostponed {
		p.postponed = map[Message]model.Instant{}
	}
	p.postponed[m] = asked
}

// NoteCrash records that a consumer has ended in a crash. The process may still close in order, as with a deferred call during a panic.
func (p *Probation) NoteCrash() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.crashed = true
}

// EarnsWaiver reports whether a process that ends in order now earns a waiver for its next run. A run without a consumer shows nothing, so
// it passes on the waiver that it was given.
func (p *Probation) EarnsWaiver(own model.Instant) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.begun {
		return p.waived
	}
	return !p.crashed && time.Duration(own-p.since) < briefRun
}

// NeedsWaiver is EarnsWaiver for a worker that has had to postpone a suspect, in this run or in one whose waiver has been passed on since.
// It is for waivers that cost something to keep.
func (p *Probation) NeedsWaiver(own model.Instant) bool {
	p.mu.Lock()
	needed := p.waived || p.postponed != nil
	p.mu.Unlock()
	return needed && p.EarnsWaiver(own)
}
