package boursetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobs/collect"
	"github.com/boursemq/bourse/internal/jobs/pool"
)

// MaxRuns limits the handler calls in one RunAll or RunFor. Exceeding it fails the test.
const MaxRuns = 10_000

// Run records one handler call, or one job of a call of Kind.HandleMany.
type Run struct {
	bourse.Message // as it was delivered

	Queue   string
	Attempt int       // from 1
	At      time.Time // the Clock's time when the call began
	Err     error     // what the handler and its middleware returned; a panic is an error too

	Suspended bool // a durable job has begun to sleep, or to wait for a signal; Err is nil

	unacked string // what has happened instead of an ack, if Err is nil
}

// String describes r in one line.
func (r Run) String() string {
	result := cmp.Or(r.unacked, "done")
	if r.Suspended {
		result = "suspended"
	}
	if r.Err != nil {
		result = fmt.Sprintf("%.200v", r.Err)
	}
	return fmt.Sprintf("%s in %q at %s, attempt %d: %s", describe(&r.Message), r.Queue, timeText(r.At), r.Attempt, result)
}

// handler is the handler of one queue.
type handler struct {
	queue   string
	h       bourse.Handler // wrapped in its middleware
	opts    bourse.WorkOptions
	stepper *collect.Stepper
}

// Handle registers a queue's handler for RunAll and RunFor, replacing any earlier one. It takes the same arguments as Work, and runs
// nothing.
func (b *Broker) Handle(queue string, h bourse.Handler, opts bourse.WorkOptions) {
	b.t.Helper()
	b.stats(queue)
	h = opts.Middleware.Wrap(h)
	if h == nil {
		b.t.Fatalf("boursetest: the handler of %q, or one of its middleware, is nil", queue)
	}
	opts.Middleware = nil
	b.handlers = slices.DeleteFunc(b.handlers, func(other *handler) bool { return other.queue == queue })
	b.handlers = append(b.handlers, &handler{queue, h, opts, collect.NewStepper(opts.Concurrency)})
}

// RunAll processes the queues that have a handler until no job is left, and returns the handler calls. Handlers run one at a time, and
// queues are served round-robin. When no job is ready, RunAll advances the Clock to the next one that is due after a delay, a retry
// backoff, a Queue.Rate limit, or a TTL that dead-letters it to one of these queues. A failed or dead-lettered job does not fail the
// test; use RequireEmpty for that.
//
// Durable jobs sleep without delay, and each of their waits times out. Use RunUntilAwait to send a signal in between.
//
// Schedules run as the clock passes their times, but RunAll does not advance the clock just for a schedule; RunFor does. The test fails
// if the jobs need more than MaxRuns calls, or if a Mux does not know a job's kind.
//
// A handler of Kind.HandleMany gets the jobs that are ready, up to Many.Size and WorkOptions.Concurrency, without waiting for more. Each
// job has a Run. A queue with SingleActiveConsumer has calls of one job.
//
// The Clock does not move while a handler runs. To simulate a slow handler or a timeout, call Clock.Advance in the handler.
func (b *Broker) RunAll() []Run {
	b.t.Helper()
	runs, _ := b.runUntil(func() bool { return false })
	return runs
}

// runUntil is RunAll, but stops if reached returns true while no job is ready, and reports whether it has.
func (b *Broker) runUntil(reached func() bool) (runs []Run, _ bool) {
	b.t.Helper()
	for moves := 0; ; moves++ {
		runs = b.runReady(runs, true)
		if reached() {
			return runs, true
		}
		next, ok := b.nextJob()
		if !ok {
			return runs, false
		}
		if moves > 10*MaxRuns {
			b.t.Fatalf("boursetest: jobs are still pending after the clock was advanced %d times; use RunFor to limit the time%s",
				moves, b.contents(nil))
		}
		b.moveTo(b.nextScheduleRun(next))
	}
}

// RunFor is like RunAll, but runs until the Clock has advanced by d, whether or not jobs are left. Use it for schedules, for jobs that
// never finish, and to inspect a queue between retries. RunFor(0) runs the jobs that are ready now. A job of an unknown kind is requeued.
func (b *Broker) RunFor(d time.Duration) []Run {
	b.t.Helper()
	var runs []Run
	for end := b.Clock.Now().Add(d); ; {
		runs = b.runReady(runs, false)
		if !b.Clock.Now().Before(end) {
			return runs
		}
		next, ok := b.nextJob()
		if !ok || next.After(end) {
			next = end
		}
		b.moveTo(b.nextScheduleRun(next))
	}
}

// moveTo moves the clock forward to at, and at least by a nanosecond.
func (b *Broker) moveTo(at time.Time) { b.advanceTo(b.Clock.Now().Add(max(at.Sub(b.Clock.Now()), 1))) }

// runReady runs jobs until none is ready, and appends them to runs. If known is set, a job of an unknown kind fails the test.
func (b *Broker) runReady(runs []Run, known bool) []Run {
	b.t.Helper()
	if len(b.handlers) == 0 {
		b.t.Fatalf("boursetest: no queue has a handler: call Handle first%s", b.contents(nil))
	}
	b.updateHistory()
	for more := true; more; {
		more = false
		for _, h := range b.handlers {
			for _, r := range b.runNext(h) {
				runs = append(runs, r)
				more = true
				switch {
				case known && errors.Is(r.Err, bourse.ErrUnknownKind):
					b.t.Fatalf("boursetest: the handler of %q does not know the kind %q, so this job would never end:\n\t%v",
						r.Queue, r.Kind(), r)
				case len(runs) > MaxRuns:
					b.t.Fatalf("boursetest: the jobs did not finish within %d runs; use RunFor to limit the time. The last runs:%s",
						MaxRuns, lines(runs[len(runs)-5:], Run.String))
				}
			}
		}
	}
	return runs
}

// errNoReturn is the Run.Err of a handler that did not return. The broker logs a panic with its stack.
var errNoReturn = errors.New("the handler panicked, or ended its goroutine")

// runNext runs the next job of a queue, if there is one. While jobs wait for a call of Kind.HandleMany, it goes on with the following ones.
func (b *Broker) runNext(h *handler) (runs []Run) {
	b.t.Helper()
	var all []*attempt
	for {
		empty := !b.hasReady(h.queue)
		if empty && len(all) == 0 {
			return nil
		}
		if !empty {
			a := new(attempt)
			all = append(all, a)
			ended := h.stepper.Go(func(step *collect.Step) { b.runOne(h, step, a) })
			empty = ended && a.err != nil
		}
		if empty || len(all) > MaxRuns {
			h.stepper.Flush()
		}
		h.stepper.RunDue()
		b.updateHistory()
		if h.stepper.Idle() {
			break
		}
	}
	for _, a := range all {
		if !errors.Is(a.err, bourse.ErrEmpty) {
			b.check(a.err)
			runs = append(runs, a.run)
		}
	}
	return runs
}

func (b *Broker) hasReady(queue string) bool {
	b.t.Helper()
	s, ok := b.queueStats(queue)
	if !ok {
		b.t.Fatalf("boursetest: the queue %q has a handler but was deleted with its jobs: it has no consumer between jobs, "+
			"so AutoDelete and Expires delete it", queue)
	}
	return s.Ready > 0
}

// attempt is the result of one WorkOne.
type attempt struct {
	run Run
	err error
}

// runOne runs one job of a queue, as a step of its Stepper.
func (b *Broker) runOne(h *handler, step *collect.Step, a *attempt) {
	r := &a.run
	a.err = b.WorkOne(b.ctx, h.queue, func(ctx context.Context, d *bourse.Delivery) error {
		unacked, _, _ := pool.UnackedOf(d)
		unacked.CollectIn(step)
		*r = Run{Message: clone(d.Message), Queue: d.Queue, Attempt: d.Failures + 1, At: b.Clock.Now(), Err: errNoReturn}
		r.Err = h.h(ctx, d)
		r.Suspended = d.Suspended()
		switch end, _ := unacked.Outcome(nil); end { // the handler may have settled the delivery itself
		case pool.EndFailed, pool.EndRejected:
			r.unacked = "failed"
		case pool.EndReleased:
			r.unacked = "released"
		case pool.EndDone, pool.EndAborted, pool.EndUnknownKind, pool.EndSuspended:
		}
		return r.Err
	}, h.opts)
}

func clone(m bourse.Message) bourse.Message {
	backend.MessageOf(&m).CloneContent()
	return m
}

// nextJob returns the earliest time at which one of the current messages may become ready in a queue that has a handler.
func (b *Broker) nextJob() (next time.Time, ok bool) {
	b.t.Helper()
	due := func(at time.Time) {
		if !at.IsZero() && (!ok || at.Before(next)) {
			next = at
			ok = true
		}
	}
	sources, err := b.DeadLetterQueuesContext(b.ctx)
	b.check(err)
	for _, h := range b.handlers {
		s, exists := b.queueStats(h.queue)
		if !exists || s.Paused {
			continue
		}
		for _, part := range append(s.Shards, s) {
			if part.Ready > 0 {
				due(part.HeldUntil)
			}
		}
		first := bourse.BrowseOptions{States: []bourse.State{bourse.StateDelayed}, Limit: 1}
		if s.Transient > 0 || len(s.Shards) > 0 { // transient messages and shards are each sorted separately
			first.Limit = 0
		}
		for _, m := range b.browse(h.queue, first) {
			due(m.ReadyAt)
		}
		for _, source := range sources[h.queue] {
			for _, m := range b.browse(source, bourse.BrowseOptions{}) {
				due(m.ExpiresAt)
			}
		}
	}
	return next, ok
}

// nextScheduleRun returns the time of the next run of any schedule, or limit if that is earlier.
func (b *Broker) nextScheduleRun(limit time.Time) time.Time {
	for _, s := range b.allStats().Schedules {
		if s.Next.After(b.Clock.Now()) && s.Next.Before(limit) {
			limit = s.Next
		}
	}
	return limit
}
