//go:build linux

package faults

// The faults that come from what applications do.

import (
	"time"

	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
)

// anyWorker returns a member with workloads, and a client if there is one.
func (r *run) anyWorker() *member {
	if r.has(clients) {
		return r.anyClient()
	}
	return r.anyMember()
}

// holdBatchOpen keeps a batch open for longer than flow.OpenTimeout: by downtime, or by adding its jobs slowly. Virtual hours of a
// running cluster cost too much.
func (r *run) holdBatchOpen() {
	long := r.skippable(flow.OpenTimeout * 5 / 4)
	r.numbering.batch++
	order := app.Order{Verb: app.OpenBatch, Count: r.numbering.batch}
	if !r.has(cluster) && r.oneIn(4) {
		order.Duration = long
		order.Timeout = long + settleLimit
		r.setMode(func(m *app.Mode) { m.Calm = true })
		r.succeed(r.anyWorker(), order)
		r.setMode(func(m *app.Mode) { m.Calm = false })
	} else {
		r.succeed(r.anyWorker(), order)
		r.allDownFor(long)
	}
	r.disturb()
	r.succeed(r.anyWorker(), app.Order{Verb: app.CloseBatch, Count: order.Count})
}

// stickBatch leaves a batch running whose done steps exceed the memory limit. All processes must go on publishing beside it.
func (r *run) stickBatch() {
	r.numbering.batch++
	r.succeed(r.anyWorker(), app.Order{Verb: app.StickBatch, Count: r.numbering.batch})
	r.disturb()
	r.awaitService(r.members, time.Now())
	for _, m := range r.brokers() {
		r.survey(m)
	}
	r.succeed(r.anyWorker(), app.Order{Verb: app.CancelBatch, Count: r.numbering.batch})
}

// fanOutWidely delivers one large message to many consumers, which must not disturb the others.
func (r *run) fanOutWidely() {
	r.succeed(r.anyWorker(), app.Order{Verb: app.FanOut})
}

// maxSkipped is how much time a run with flows may skip. The oracle must still find the flows that ended at the beginning.
const maxSkipped = flow.DefaultRetention * 3 / 4

// skippable returns d, or a short time once the run has skipped as much as its flows allow.
func (r *run) skippable(d time.Duration) time.Duration {
	if r.has(flows) && r.skipped+d.Abs() > maxSkipped {
		d = min(max(d, -lease), lease)
	}
	r.skipped += d.Abs()
	return d
}
