package jobhealth

import (
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/model"
)

const (
	// reviewInterval is the time between two reviews of a kind that has a fault, or has just had one.
	reviewInterval = 30 * time.Second
	// memory is how long a kind is remembered after its last fault.
	memory = time.Hour
	// maxKinds limits the table, since publishers choose the kinds. Further kinds are ignored until there is room.
	maxKinds = 500
	// maxJobs limits the jobs that are told apart for one fault of one kind.
	maxJobs = 1000
	// maxNameBytes limits a kind, and each name in a report.
	maxNameBytes = 255
)

// Job identifies a delivery. The Monitor copies the strings that it keeps.
type Job struct {
	Queue, Kind, ID string
	Attempt         int // failures before this attempt, plus one
	Round           int // deliveries that did not fail, including this one
}

// Env is what a Monitor needs from its broker.
type Env struct {
	Clock *clock.Keeper
	Log   *slog.Logger
	// Settings returns a function that looks up the present settings of a queue.
	Settings func() func(queue string) (model.QueueDef, bool)
	// Report is nil unless the queues are in another process. It is then called when the result of Monitor.Shared may have changed, and
	// must not block. Settings may then wait for that process.
	Report func()
}

// Monitor has the job problems of one broker. It is safe for concurrent use.
type Monitor struct {
	env    Env
	kinds  atomic.Pointer[map[key]*kindState] // replaced as a whole under mu; never nil
	warned logging.Once[warning]

	mu      sync.Mutex // guards below, and the fields of each kindState that are not atomic
	stuck   map[*model.JobProblem]model.Instant
	sources map[*Source]struct{}
	due     model.Instant // of the timer; model.Never if there is none
	stop    func() bool   // stops the timer; may be nil
	closed  bool
}

type key struct{ queue, kind string }

func keyOf(queue, kind string) key { return key{queue, kind[:min(len(kind), maxNameBytes)]} }

// kindState is what is known about one kind in one queue.
type kindState struct {
	key
	log kindLog

	failures failures
	unknown  unknownKind
	options  [optionCount]optionUse
}

// kindLog adds the queue and the kind to each record. Logger.With might call the user's handler, which must not happen under a lock.
type kindLog struct {
	to *slog.Logger
	key
}

func (l kindLog) Warn(text string, attrs ...any) { l.to.Warn(text, l.with(attrs)...) }

func (l kindLog) Info(text string, attrs ...any) { l.to.Info(text, l.with(attrs)...) }

func (l kindLog) with(attrs []any) []any {
	return append([]any{"queue", l.queue, "kind", l.kind}, attrs...)
}

// New returns a Monitor without problems.
func New(env Env) *Monitor {
	m := &Monitor{env: env, due: model.Never, stuck: map[*model.JobProblem]model.Instant{}, sources: map[*Source]struct{}{}}
	m.kinds.Store(&map[key]*kindState{})
	return m
}

// Close stops the timer for good.
func (m *Monitor) Close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	if m.stop != nil {
		m.stop()
	}
}

// find returns the state of a kind, or nil. It takes no lock.
func (m *Monitor) find(queue, kind string) *kindState { return (*m.kinds.Load())[keyOf(queue, kind)] }

// update calls f under mu with the state of a kind, which it adds if there is room, and schedules a review.
func (m *Monitor) update(queue, kind string, f func(k *kindState, now model.Instant)) {
	if m.find(queue, kind) == nil && len(*m.kinds.Load()) >= maxKinds {
		return
	}
	now := m.env.Clock.Own()
	m.mu.Lock()
	defer m.mu.Unlock()
	k := m.find(queue, kind)
	if k == nil {
		k = &kindState{key: keyOf(strings.Clone(queue), kind)}
		k.kind = strings.Clone(k.kind)
		k.log = kindLog{m.env.Log, k.key}
		all := maps.Clone(*m.kinds.Load())
		all[k.key] = k
		m.kinds.Store(&all)
	}
	f(k, now)
	m.reviewByLocked(after(now, reviewInterval), now)
}

// reviewByLocked makes sure that a review takes place no later than due.
func (m *Monitor) reviewByLocked(due, now model.Instant) {
	if due >= m.due || m.closed {
		return
	}
	if m.stop != nil {
		m.stop()
	}
	m.due = due
	m.stop = m.env.Clock.AfterFunc(between(now, due), m.review)
}

// review raises and clears problems, writes the summaries, and forgets the kinds about which there is nothing more to say.
func (m *Monitor) review() {
	m.checkOptions()
	now := m.env.Clock.Own()
	m.mu.Lock()
	m.due = model.Never
	next := model.Never
	kept := map[key]*kindState{}
	for _, k := range *m.kinds.Load() {
		due := min(k.failures.review(k.log, now), k.unknown.review(k.log, now))
		for i := range k.options {
			due = min(due, k.options[i].review(now))
		}
		if due != model.Never {
			kept[k.key] = k
			next = min(next, max(due, after(now, reviewInterval)))
		}
	}
	m.kinds.Store(&kept)
	m.reviewByLocked(next, now)
	m.mu.Unlock()
	m.Changed()
}

// own lists the problems of this process.
func (m *Monitor) own() (all []model.JobProblem) {
	now := m.env.Clock.Own()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, k := range *m.kinds.Load() {
		found := k.unknown.problems(k.failures.problems(nil, k.kind, now), now)
		for i := range k.options {
			found = k.options[i].problems(found, Option(i), now)
		}
		for _, p := range found {
			p.Queue = k.queue
			p.Kind = k.kind
			all = append(all, p)
		}
	}
	for p, since := range m.stuck {
		all = append(all, *p)
		all[len(all)-1].Age = between(since, now)
	}
	return all
}

func after(t model.Instant, d time.Duration) model.Instant { return t + model.Instant(d) }

func between(from, to model.Instant) time.Duration { return time.Duration(to - from) }

// minQuiet is the shortest time without an occurrence after which a recurring fault is over.
const minQuiet = 4 * time.Minute

// recurrence tracks a fault that shows only now and then, such as at each retry. The zero value has never occurred.
type recurrence struct {
	occurred   bool
	last       model.Instant
	longestGap time.Duration
}

func (r *recurrence) note(now model.Instant) {
	if r.occurred {
		r.longestGap = max(r.longestGap, between(r.last, now))
	}
	r.occurred = true
	r.last = now
}

// lasts reports whether the fault can be expected again. It allows for three times the longest gap, since a backoff doubles.
func (r *recurrence) lasts(now model.Instant) bool {
	return r.occurred && between(r.last, now) < min(max(3*r.longestGap, minQuiet), memory)
}

// nextReview returns when the fault must be looked at again, or model.Never if it can be forgotten.
func (r *recurrence) nextReview(now model.Instant) model.Instant {
	switch {
	case r.lasts(now):
		return now
	case r.occurred && between(r.last, now) < memory:
		return after(r.last, memory)
	}
	return model.Never
}
