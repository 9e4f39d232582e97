package collect

import (
	"cmp"
	"context"
	"errors"
	"runtime/debug"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/guard"
)

// call is one call of a Handler. Collector.mu guards the fields that change, and jobs is fixed once end is set.
type call struct {
	key
	number  uint64
	size    int           // it starts with so many jobs,
	wait    time.Duration // or so long after the first one
	startAt time.Time
	stop    func() bool // stops the timer for startAt; may be nil
	starved bool        // it has started because no more jobs came
	crowded bool        // it is one of many small calls of its group, see crowding

	jobs []*Job
	end  EndFunc // ends its context; nil until it is running
	live int     // the jobs of a running call that have not ended
}

func olderFirst(a, b *call) int { return cmp.Compare(a.number, b.number) }

func (to *call) stopTimer() {
	if to.stop != nil {
		to.stop()
	}
}

var errGoexit = errors.New("the handler called runtime.Goexit")

// run calls the handler with the jobs of a due call, and gives each its outcome, even if the handler panics or calls runtime.Goexit.
func (c *Collector) run(to *call) {
	ctx, end := c.host.NewContext()
	defer end(context.Canceled, nil)
	jobs := c.begin(to, end)
	if len(jobs) == 0 {
		return
	}
	goroutine := guard.Goroutine()
	for _, j := range jobs {
		j.Delivery.RunsOn(goroutine)
	}
	if to.starved {
		c.explain(to.handler, jobs)
	}
	if to.crowded {
		c.explainCrowding(to.handler, jobs)
	}
	err, returned := errGoexit, false
	defer func() {
		attrs := []any{"queue", to.queue, "kind", to.handler.Kind, "id", jobs[0].ID, "jobs", len(jobs), "attempt", to.failures + 1}
		if p := recover(); p != nil {
			err = errors.New(guard.Panicked(guard.Printed(p)))
			c.host.Log.Error("a handler panicked", append(attrs, "err", err.Error(), "stack", string(debug.Stack()))...)
		} else if !returned {
			c.host.Log.Error("a handler ended its goroutine", append(attrs, "stack", string(debug.Stack()))...)
		}
		c.finish(to, err, ctx.Err() != nil)
	}()
	err = to.handler.Run(callContext{ctx, jobs}, jobs)
	returned = true
}

// begin makes a due call a running one, and returns its jobs in the order of their delivery. It leaves out those whose delivery has ended
// without a word to their context, as by Broker.Cancel. A job that its middleware has acked in advance must still run.
func (c *Collector) begin(to *call, end EndFunc) []*Job {
	c.mu.Lock()
	jobs := slices.Clone(to.jobs)
	c.mu.Unlock()
	for _, j := range jobs {
		if err := j.Delivery.Check(); err != nil && !j.Delivery.Settled() {
			c.end(j, err, err)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	to.end = end
	to.live = len(to.jobs)
	slices.SortStableFunc(to.jobs, func(a, b *Job) int { return cmp.Compare(a.Tag, b.Tag) })
	return to.jobs
}

// finish ends a call that has returned err. late says that its context had ended by then.
func (c *Collector) finish(to *call, err error, late bool) {
	now := c.host.Clock.Time()
	c.mu.Lock()
	defer c.mu.Unlock()
	failed := 0
	for _, j := range to.jobs {
		j.result = j.outcome(err)
		if j.result != nil {
			failed++
		}
	}
	switch n := len(to.jobs); {
	case err != nil || late || failed == n:
		c.retries.failed(to.level, n, c.handlers, now)
	case failed > 0:
		c.retries.expect(to.next())
		fallthrough
	default:
		c.retries.succeeded(to.level, n, c.handlers, now)
	}
	for _, j := range to.jobs {
		c.wakeLocked(j)
	}
}

// callContext is the context of a call. It has no values of any job, since each job's middleware has added its own.
type callContext struct {
	context.Context
	jobs []*Job
}

// Deadline returns the earliest deadline of the jobs that still need the call, or else the latest of all.
func (c callContext) Deadline() (time.Time, bool) {
	var earliest, latest time.Time
	for _, j := range c.jobs {
		at, ok := j.Context.Deadline()
		if !ok {
			continue
		}
		if at.After(latest) {
			latest = at
		}
		needs := !j.Delivery.Settled() && !errors.Is(j.Context.Err(), context.Canceled)
		if needs && (earliest.IsZero() || at.Before(earliest)) {
			earliest = at
		}
	}
	if earliest.IsZero() {
		return latest, !latest.IsZero()
	}
	return earliest, true
}
