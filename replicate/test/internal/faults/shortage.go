//go:build linux

package faults

// Shortages of file descriptors and of inodes. They pass, so they must not end a process or fail its broker.

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

// shortestShortage lets the snapshots and the new segments come due.
const shortestShortage = 5 * time.Second

func (r *run) takeDescriptors() { r.deprive(world.Descriptors) }
func (r *run) takeInodes()      { r.deprive(world.Inodes) }

// deprive takes a resource from one broker or from all, and makes them need it: for snapshots, for segments and for new queues.
func (r *run) deprive(of world.Resource) {
	r.withoutChurn(func() {
		resume := r.holdReplicas()
		r.current.stats = r.survey(r.brokers()[0])
		victims := r.brokers()
		if r.setUp.role == app.Shared {
			victims = []*member{r.owner()}
		} else if r.oneIn(2) {
			victims = []*member{r.strike(r.anyBroker())}
		}
		release := r.hinder(victims...)
		// A single process cannot read a segment that is closed, as after a restart, or because its upload has tried to open another.
		if of == world.Descriptors && !r.has(cluster) {
			r.setMode(func(m *app.Mode) { m.Unreadable = true })
			defer r.setMode(func(m *app.Mode) { m.Unreadable = false })
		}
		r.thaw = r.takeResource(of, victims)
		caller := r.anyBroker()
		const segments = 3
		fill := app.Order{Verb: app.Fill, Count: segments * messagesPerSegment, Bytes: r.world.SegmentBytes() / messagesPerSegment}
		fill.Timeout = shortestShortage
		r.send(caller, fill)
		declared := r.send(caller, app.Order{Verb: app.SetFragile, Count: 1})
		r.last(shortestShortage + r.drawDuration())
		r.checkDeprived(victims)
		r.sayf("the %s are back", of)
		r.thaw()
		r.thaw = nil
		release()
		r.until("I48: the queues are declared", serveLimit, func() bool { return len(declared) > 0 })
		r.succeed(caller, app.Order{Verb: app.SetFragile})
		resume()
	})
	r.drainBacklog()
}

func (r *run) takeResource(of world.Resource, victims []*member) (giveBack func()) {
	r.sayf("take the %s of %v", of, victims)
	if w, ok := r.world.(*world.Bubble); ok && of == world.Descriptors && len(victims) == len(r.brokers()) {
		return w.TakeAllDescriptors()
	}
	var all []func()
	for _, m := range victims {
		all = append(all, r.world.Deprive(m.process.Process, of))
	}
	return func() {
		for _, giveBack := range all {
			giveBack()
		}
	}
}

// checkDeprived is called at the end of a shortage. If a process had ended, the supervisor would have failed the run.
func (r *run) checkDeprived(victims []*member) {
	for _, m := range victims {
		if s := r.status(m); !s.Live {
			r.failf("I48: %v fails its liveness probe for a shortage: %s", m, s.WhyNotReady)
		}
	}
	r.awaitProblem("out_of_files", filter(victims, r.storesBacklog)...)
	if others := without(r.brokers(), victims...); r.has(cluster) && !r.has(placed) {
		r.awaitService(others, time.Now())
	}
}

// storesBacklog reports whether a member is a node that stores that queue, so that a snapshot has come due.
func (r *run) storesBacklog(m *member) bool {
	return r.has(cluster) && (!r.has(placed) || slices.Contains(r.nodes(r.queueStats(app.Backlog).Nodes...), m))
}
