package node

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
)

// deathLog reports messages that die to the Logger. The first of a wave are reported one by one, the others once a
// minute as a number.
type deathLog struct {
	node      *Node
	noBackoff logging.Once[machine.QueueID] // queues without a pause between retries that were reported

	mu     sync.Mutex // guards below; a leaf
	waves  map[wave]*waveCount
	bursts map[machine.QueueID][burstDeaths - 1]machine.Instant // times of the last deaths by the retry limit, in queues without a pause
	due    bool                                                 // a call of count is scheduled
}

// died reports the death of the message with that id. The id is empty if it is no longer known.
func (l *deathLog) died(what string, def machine.QueueDef, id string, e *machine.Effect) {
	if !l.node.Log.Enabled(context.Background(), slog.LevelWarn) {
		return
	}
	l.burst(def, e)
	k, now := wave{def.WholeName(), e.Reason.String()}, l.node.Now()
	l.mu.Lock()
	t := l.waves[k]
	if t == nil || t.pending == 0 && now-t.last > machine.Instant(flushEvery) {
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

// flush reports the numbers of deaths that were not reported one by one. Close calls it at the end.
func (l *deathLog) flush() {
	l.mu.Lock()
	counts := make(map[wave]int)
	for k, t := range l.waves {
		if t.pending > 0 {
			counts[k], t.pending = t.pending, 0
		}
	}
	l.due = false
	l.mu.Unlock()
	for k, n := range counts {
		l.node.Log.Warn("more messages died", "queue", k.queue, "reason", k.reason, "count", n)
	}
}

// burst warns of a queue that loses messages to a short outage because it does not pause between retries.
func (l *deathLog) burst(def machine.QueueDef, e *machine.Effect) {
	pauses := def.Retry.Min > 0 || slices.ContainsFunc(def.Retry.Pauses, func(p time.Duration) bool { return p > 0 })
	if e.Reason != machine.DeadLimit || pauses || def.MaxRetries == machine.NoRetry {
		return
	}
	l.mu.Lock()
	if l.bursts == nil || len(l.bursts) >= logging.MostRemembered {
		l.bursts = make(map[machine.QueueID][burstDeaths - 1]machine.Instant)
	}
	before := l.bursts[def.ID]
	l.bursts[def.ID] = [...]machine.Instant{before[1], e.At}
	l.mu.Unlock()
	if before[0] != 0 && e.At-before[0] <= burstTime && l.noBackoff.First(def.ID) {
		l.node.Log.Warn("a queue loses messages within a second, since it does not pause between retries", "queue", def.Name,
			"cure", "Queue.Retry: bourse.DefaultBackoff")
	}
}

// wave is the deaths of one queue for one reason. It ends after countEvery without a death.
type wave struct {
	queue  string
	reason string
}

type waveCount struct {
	last    machine.Instant
	logged  int // reported one by one
	pending int // not reported yet
}

const (
	loggedSingly = 10          // deaths of a wave that are reported one by one
	flushEvery   = time.Minute // between the reports of a number
	burstDeaths  = 3           // deaths within burstTime after which a queue without a pause is reported
	burstTime    = machine.Instant(time.Second)
)
