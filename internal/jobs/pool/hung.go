package pool

import (
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

const (
	// hungAfter is how long a handler must outlive both its context and its ack deadline to count as hung.
	hungAfter = 10 * time.Minute
	// checkHungEvery is how often a pool whose handlers are all hung asks whether jobs are waiting.
	checkHungEvery = 10 * time.Second
)

// hangWatch finds out whether all handlers of a call of Broker.Work are hung while jobs wait for them. Its timer runs only while the
// watchdog has reported all of them as stuck. It has to ask the queues, because they tell a consumer without credit nothing.
type hangWatch struct {
	slots *slots // fixed

	mu      sync.Mutex  // guards below; only the clock's locks are taken under it
	stop    func() bool // nil unless a check is scheduled or running
	starved []Weighted  // the queues in which jobs were waiting at the last check that has found any
	missed  bool        // the last check has found none
}

// hungAt returns when the last handler of w becomes hung, or model.Never unless all are stuck.
func (hw *hangWatch) hungAt(w *Work) (at model.Instant) {
	if w == nil || w.once || w.askedToStop() {
		return model.Never
	}
	stuck := 0
	for _, r := range hw.slots.watchdog.all() {
		ctx := r.current.Load()
		if ctx == nil {
			continue
		}
		ackDeadline := ctx.unacked.LastDeadline() - w.Clock.Skew()
		r.with(ctx, func(n *runNotes) {
			if n.reported {
				stuck++
				at = max(at, n.endLocked(ctx), ackDeadline)
			}
		})
	}
	if stuck < w.Concurrency {
		return model.Never
	}
	return min(at, model.Never-model.Instant(hungAfter)) + model.Instant(hungAfter)
}

// schedule sets the timer if all handlers are stuck. It is called when one has become stuck, and after each check.
func (hw *hangWatch) schedule() {
	w := hw.slots.work.Load()
	at := hw.hungAt(w)
	hw.mu.Lock()
	defer hw.mu.Unlock()
	if at == model.Never || hw.slots.work.Load() == nil {
		hw.starved = nil
		return
	}
	if hw.stop == nil {
		// The wait is limited, since other handlers with earlier deadlines may replace these.
		wait := min(max(time.Duration(at-w.Clock.Own()), checkHungEvery), hungAfter)
		hw.stop = w.Clock.AfterFunc(wait, hw.check)
	}
}

func (hw *hangWatch) check() {
	var starved []Weighted
	w := hw.slots.work.Load()
	if hw.allHung(w) {
		starved = slices.DeleteFunc(slices.Clone(w.Queues), func(q Weighted) bool { return !w.hasBuffered(q.Name) && !w.HasBacklog(q.Name) })
	}
	hw.mu.Lock()
	begins := len(hw.starved) == 0 && len(starved) > 0
	if len(starved) > 0 || hw.missed { // one check can miss prefetched jobs that are on their way back to the queue
		hw.starved = starved
	}
	hw.missed = len(starved) == 0
	hw.stop = nil
	hw.mu.Unlock()
	if begins {
		w.Log.Error("all handlers of a pool are hung while jobs are waiting, so the liveness probe fails", "queue", starved[0].Name,
			"handlers", w.Concurrency, "cure", "restart the process; the warnings about stuck handlers have their stacks")
	}
	hw.schedule()
}

func (hw *hangWatch) allHung(w *Work) bool { return w != nil && hw.hungAt(w) <= w.Clock.Own() }

// starvedQueues returns the result of the last check, unless a handler has returned since.
func (hw *hangWatch) starvedQueues() []Weighted {
	hw.mu.Lock()
	starved := hw.starved
	hw.mu.Unlock()
	if len(starved) == 0 || !hw.allHung(hw.slots.work.Load()) {
		return nil
	}
	return starved
}

// close stops the timer. slots.work must be nil by then.
func (hw *hangWatch) close() {
	hw.mu.Lock()
	defer hw.mu.Unlock()
	if hw.stop != nil {
		hw.stop()
	}
}

// hasBuffered reports whether w has prefetched jobs of a queue.
func (w *Work) hasBuffered(queue string) bool {
	return slices.ContainsFunc(w.subscriptions(), func(sub *subscription) bool {
		_, has := sub.Consumer.Peek()
		return has && sub.name == queue
	})
}

// HungHandlers is bourse.Health.HungHandlers.
func (ws *Workers) HungHandlers() string {
	var names []string
	for _, w := range ws.current() {
		for _, q := range w.slots.hangs.starvedQueues() {
			names = append(names, q.Name)
		}
	}
	slices.Sort(names)
	return describeQueues(slices.Compact(names))
}
