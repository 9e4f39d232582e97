package jobhealth

import (
	"sync/atomic"

	"github.com/boursemq/bourse/internal/model"
)

// Option is an option of a job that does nothing unless its queue has a certain setting.
type Option byte

// The values of Option.
const (
	Priority Option = iota
	optionCount
)

var options = [optionCount]struct {
	name, setting, warning string
	works                  func(*model.QueueDef) bool
}{
	Priority: {
		"Message.Priority", "Queue.Priorities", "the priority of jobs is ignored, since their queue has no Priorities",
		func(q *model.QueueDef) bool { return q.Priorities > 1 },
	},
}

// optionUse tracks the jobs of a kind that have an option. The queue's settings are read for the first job and at each review, so that the
// other jobs only read two flags.
type optionUse struct {
	justUsed atomic.Bool  // since the last review; set under Monitor.mu
	ignored  atomic.Bool  // the queue lacked the setting at the last check; set under Monitor.mu
	jobs     atomic.Int64 // published since the option was found to be ignored

	recurrence
	since model.Instant
}

// Published notes a job with an option that this process publishes.
func (m *Monitor) Published(queue, kind string, o Option) {
	if u := m.use(queue, kind, o); u != nil && u.ignored.Load() {
		u.jobs.Add(1)
	}
}

// Received notes a job with an option that this process runs. Its publisher may have exited, or may not have known the queue.
func (m *Monitor) Received(queue, kind string, o Option) { m.use(queue, kind, o) }

// use returns nil if the table is full.
func (m *Monitor) use(queue, kind string, o Option) (u *optionUse) {
	if k := m.find(queue, kind); k != nil && k.options[o].justUsed.Load() {
		return &k.options[o]
	}
	first := false
	m.update(queue, kind, func(k *kindState, now model.Instant) {
		u = &k.options[o]
		first = !u.lasts(now)
		u.note(now)
		u.justUsed.Store(true)
	})
	switch {
	case !first:
	case m.env.Report == nil:
		m.checkOptions()
	default: // the caller must not wait for the server
		m.env.Clock.AfterFunc(0, func() {
			m.checkOptions()
			m.Changed()
		})
	}
	return u
}

// checkOptions compares the options that are in use with the settings of their queues.
func (m *Monitor) checkOptions() {
	type use struct {
		k *kindState
		o Option
	}
	var uses []use
	now := m.env.Clock.Own()
	m.mu.Lock()
	for _, k := range *m.kinds.Load() {
		for o := range optionCount {
			if k.options[o].lasts(now) && !m.closed {
				uses = append(uses, use{k, o})
			}
		}
	}
	m.mu.Unlock()
	if len(uses) == 0 {
		return
	}
	settingsOf := m.env.Settings()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, use := range uses {
		u, option := &use.k.options[use.o], &options[use.o]
		def, exists := settingsOf(use.k.queue)
		ignored := exists && !option.works(&def)
		if ignored && !u.ignored.Load() {
			u.since = now
			u.jobs.Store(0)
		}
		u.ignored.Store(ignored)
		if ignored && m.warned.First(warning{use.k.key, option.warning}) {
			use.k.log.Warn(option.warning, "cure", option.setting)
		}
	}
}

// review returns the time of the next review, or model.Never.
func (u *optionUse) review(now model.Instant) model.Instant {
	u.justUsed.Store(false)
	if !u.lasts(now) {
		u.ignored.Store(false)
	}
	next := u.nextReview(now)
	if next == model.Never {
		u.recurrence = recurrence{}
	}
	return next
}

func (u *optionUse) problems(to []model.JobProblem, o Option, now model.Instant) []model.JobProblem {
	if !u.ignored.Load() {
		return to
	}
	return append(to, model.JobProblem{
		Reason: model.ProblemOptionIgnored, Detail: options[o].name + " needs " + options[o].setting,
		Count: int(max(u.jobs.Load(), 1)), Age: between(u.since, now),
	})
}
