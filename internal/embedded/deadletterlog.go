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

// deadLetterLog logs messages that are dead-lettered, parked or dropped. The first few of a series are logged individually, and the rest as
// one count per minute.
type deadLetterLog struct {
	broker    *Broker
	noBackoff logging.Once[string] // names of the queues whose missing backoff has been warned about

	mu     sync.Mutex // guards below; leaf lock
	counts map[series]*seriesCount
	bursts map[model.QueueID][burstDeaths - 1]model.Instant // times of the latest deaths by MaxRetries, in queues without backoff
	due    bool                                             // a flush is scheduled
}

// died logs or counts the death of a message. id is empty if it is no longer known.
func (l *deadLetterLog) died(what string, def model.QueueDef, id string, e *machine.Effect) {
	if !l.broker.Log.Enabled(context.Background(), slog.LevelWarn) {
		return
	}
	l.burst(def, e)
	if k := (series{def.DeclaredName(), e.Reason.String()}); l.count(k) {
		l.broker.Log.Warn(what, "queue", k.queue, "id", id, "attempt", e.Failures, "reason", k.reason, "err", e.Note)
	}
}

// failedAfterConfirm logs or counts a transient message that was confirmed early, and then not stored.
func (l *deadLetterLog) failedAfterConfirm(queue, id string, err error) {
	if l.count(series{queue, "failed after its confirm"}) {
		l.broker.Log.Warn("a transient message has failed after its confirm", "queue", queue, "id", id, "err", err)
	}
}

// count adds a message to a series, and reports whether it is to be logged individually.
func (l *deadLetterLog) count(k series) (alone bool) {
	now := l.broker.Now()
	l.mu.Lock()
	t := l.counts[k]
	if t == nil || t.pending == 0 && now-t.last > model.Instant(flushEvery) {
		if l.counts == nil || len(l.counts) >= logging.MostRemembered {
			l.counts = make(map[series]*seriesCount)
		}
		t = new(seriesCount)
		l.counts[k] = t
	}
	t.last = now
	alone = t.logged < loggedSingly
	if alone {
		t.logged++
	} else {
		t.pending++
	}
	set := !alone && !l.due
	l.due = l.due || set
	l.mu.Unlock()
	if set {
		l.broker.Clock.AfterFunc(flushEvery, l.flush)
	}
	return alone
}

// flush logs the counts of deaths that were not logged individually. Close calls it a last time.
func (l *deadLetterLog) flush() {
	l.mu.Lock()
	counts := make(map[series]int)
	for k, t := range l.counts {
		if t.pending > 0 {
			counts[k] = t.pending
			t.pending = 0
		}
	}
	l.due = false
	l.mu.Unlock()
	for k, n := range counts {
		l.broker.Log.Warn("more messages died", "queue", k.queue, "reason", k.reason, "count", n)
	}
}

// burst warns about a queue without backoff, in which a short outage uses up all retries of its messages.
func (l *deadLetterLog) burst(def model.QueueDef, e *machine.Effect) {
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
		l.broker.Log.Warn("a queue loses messages within a second, since it has no retry backoff", "queue", def.Name,
			"cure", "Queue.Retry: bourse.DefaultBackoff")
	}
}

// NoBackoffWarnings returns the names of the queues whose missing retry backoff has been warned about. The Broker warns about single jobs
// and the Node about bursts of deaths. They share this set, so that a queue gets one warning.
func (b *Broker) NoBackoffWarnings() *logging.Once[string] { return &b.deadLetters.noBackoff }

// series identifies the dead letters of one queue with one reason. A series ends after flushEvery without another.
type series struct {
	queue  string
	reason string
}

type seriesCount struct {
	last    model.Instant
	logged  int // logged individually
	pending int // left for the next flush
}

const (
	loggedSingly = 10          // dead letters of a series that are logged individually
	flushEvery   = time.Minute // the interval between two counts
	burstDeaths  = 3           // deaths within burstTime that trigger the warning of burst
	burstTime    = model.Instant(time.Second)
)
