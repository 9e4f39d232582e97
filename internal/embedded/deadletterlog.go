package embedded

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// deathLog logs messages that are dead-lettered, parked or dropped. The first few of a wave are logged individually, and the rest as one
// count per minute.
type deathLog struct {
	node      *Node
	noBackoff logging.Once[string] // names of the queues whose missing backoff has been warned about

	mu     sync.Mutex // guards below; leaf lock
	waves  map[wave]*waveCount
	bursts map[model.QueueID][burstDeaths - 1]model.Instant // times of the latest deaths by MaxRetries, in queues without backoff
	due    bool                                             // a flush is scheduled
}

// died logs or counts the death of a message. id is empty if it is no longer known.
func (l *deathLog) died(what string, def model.QueueDef, id string, e *machine.Effect) {
	if !l.node.Log.Enabled(context.Background(), slog.LevelWarn) {
		return
	}
	l.burst(def, e)
	k, now := wave{def.DeclaredName(), e.Reason.String()}, l.node.Now()
	l.mu.Lock()
	t := l.waves[k]
	if t == nil || t.pending == 0 && now-t.last > model.Instant(flushEvery) {
		if l.waves == nil || len(l.waves) >= logging.MostRemembered {
			l.waves = make(map[wave]*waveCount)
		}
		t = new(waveCount)
		l.waves[k] = t
	}
	t.last = now
	alone := t.logged < loggedSingly
	if alone {
		t.logged++
	} else {
		t.pending++
	}
	set := !alone && !l.due
	l.due = l.due || set
	l.mu.Unlock()
	if alone {
		l.node.Log.Warn(what, "queue", k.queue, "id", id, "attempt", e.Failures, "reason", k.reason, "err", e.Note)
	}
	if set {
		l.node.Clock.AfterFunc(flushEvery, l.flush)
	}
}

// flush logs the counts of deaths that were not logged individually. Close calls it a last time.
func (l *deathLog) flush() {
	l.mu.Lock()
	counts := make(map[wave]int)
	for k, t := range l.waves {
		if t.pending > 0 {
			counts[k] = t.pending
			t.pending = 0
		}
	}
	l.due = false
	l.mu.Unlock()
	for k, n := range counts {
		l.node.Log.Warn("more messages died", "queue", k.queue, "reason", k.reason, "count", n)
	}
}

// burst warns about a queue without backoff, in which a short outage uses up all retries of its messages.
func (l *deathLog) burst(def model.QueueDef, e *machine.Effect) {
	pauses := def.Retry.Min > 0 || slices.ContainsFunc(def.Retry.Pauses, func(p time.Duration) bool { return p > 0 })
	if e.Reason != model.DeadLimit || pauses || def.MaxRetries == model.NoRetry {
		return
	}
	l.mu.Lock()
	if l.bursts == nil || len(l.bursts) >= logging.MostRemembered {
		l.bursts = make(map[model.QueueID][burstDeaths - 1]model.Instant)
	}
	before := l.bursts[def.ID]
	l.bursts[def.ID] = [...]model.Instant{before[1], e.At}
	l.mu.Unlock()
	if before[0] != 0 && e.At-before[0] <= burstTime && l.noBackoff.First(def.DeclaredName()) {
		l.node.Log.Warn("a queue loses messages within a second, since it has no retry backoff", "queue", def.Name,
			"cure", "Queue.Retry: bourse.DefaultBackoff")
	}
}

// NoBackoffWarnings returns the names of the queues whose missing retry backoff has been warned about. The Broker warns about single jobs
// and the Node about bursts of deaths. They share this set, so that a queue gets one warning.
func (n *Node) NoBackoffWarnings() *logging.Once[string] { return &n.deaths.noBackoff }

// wave identifies the deaths in one queue for one reason. A wave ends after flushEvery without a death.
type wave struct {
	queue  string
	reason string
}

type waveCount struct {
	last    model.Instant
	logged  int // logged individually
	pending int // left for the next flush
}

const (
	loggedSingly = 10          // deaths of a wave that are logged individually
	flushEvery   = time.Minute // the interval between two counts
	burstDeaths  = 3           // deaths within burstTime that trigger the warning of burst
	burstTime    = model.Instant(time.Second)
)
