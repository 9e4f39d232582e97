package pool

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/jobs/collect"
	"github.com/boursemq/bourse/internal/model"
)

// newCollector returns the collector of w. No job outlives its session, so a collector need not either.
func (w *Work) newCollector() *collect.Collector {
	host := collect.Host{Clock: w.Clock, Log: w.Log, Warned: &w.warnedMany, Watch: watch}
	if !w.once {
		host.Concurrency = w.Concurrency
	}
	values, clock := w.values, w.Clock
	host.NewContext = func() (context.Context, collect.EndFunc) {
		h := newHandlerContext(values, clock, 0, false)
		h.setDeadline(clock.Time().Add(model.MaxDelay)) // the contexts of the jobs have the real deadlines
		return h, h.endLike
	}
	return collect.New(host)
}

// Collect runs the job of u in a call of h, and returns its outcome.
func (u *Unacked) Collect(h *collect.Handler, j *collect.Job) error {
	if u.sub == nil {
		return h.RunAlone(j)
	}
	j.Delivery = collected{u}
	w := u.sub.w
	if w.step != nil {
		return w.step.Join(w.collector, h, j)
	}
	return w.collector.Join(h, j)
}

// CollectIn makes the job of a WorkOne share its call with those of the other steps of a Stepper. It must precede Collect.
func (u *Unacked) CollectIn(step *collect.Step) { u.sub.w.step = step }

// collected implements collect.Delivery.
type collected struct{ u *Unacked }

func (c collected) Check() error { return c.u.Check() }

func (c collected) Settled() bool { return c.u.state.Load() != stateOpen }

func (c collected) Release(after time.Duration) error {
	return c.u.Settle(model.SettleRelease, after, model.Unsent)
}

func (c collected) Deadline() (time.Time, bool) { return c.u.ctx.ownDeadline(), true }

func (c collected) TTLLeft() (left time.Duration, ok bool) {
	h := c.u.ctx
	var staleAt model.Instant
	h.runner.with(h, func(*runNotes) { staleAt = h.runner.job.taken[0].StaleAt })
	if staleAt == 0 {
		return 0, false
	}
	return time.Duration(staleAt - h.clock.Now()), true
}

func (c collected) Settings() model.QueueDef { return c.u.Consumer.Settings() }

func (c collected) GroupsBlocked() bool {
	b, ok := c.u.Consumer.Backlog(c.u.Ticket.Overlay)
	return ok && b.Grouped
}

func (c collected) RunsOn(goroutine uint64) {
	h := c.u.ctx
	h.runner.with(h, func(n *runNotes) { n.goroutine = goroutine })
}
