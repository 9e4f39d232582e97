//go:build linux

package faults

// What must hold while the network between the nodes is broken, and just after its repair. duties.go has the exceptions.
//
// In a fault of 15 s or more, each node publishes canaries: to a queue that only it consumes, to one that all consume, to one with
// SingleActiveConsumer, and to one whose messages become dead letters. A schedule adds more. The harness works out from the broken routes
// which nodes reach each other, directly or through one relay.
//
//   - From 15 s after the break: the nodes are ready, and each canary is confirmed and consumed within 5 s.
//   - If all nodes reach each other: no handler on a node is cancelled and no job fails, also in a shorter fault. Unless a client is cut
//     off, all workloads go on.
//   - Before the repair: a node that needs a relay for a silent or refused link lists broken_link, with both ends and a possible relay. No
//     problem names a link that works.
//   - 5 s after the repair: all nodes are ready, and all canaries have come.
//   - 15 s after it, or 30 s if a link was broken shortly before: the problem is gone, and the link carries connections again.
//
// The last two are skipped if a kill or a cut comes on top.

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

const (
	// rerouteLimit is how soon after the network has broken the nodes serve again.
	rerouteLimit = 15 * time.Second
	// canaryLimit is how long a canary may take from then on. It allows for an election, or for a connection that has to be replaced.
	canaryLimit = 5 * time.Second

	watchInterval = 500 * time.Millisecond
)

// watch judges one fault of the network. Only a fault that outlasts rerouteLimit gets canaries.
type watch struct {
	*run
	duration        time.Duration
	began, repaired time.Time // zero until then
	duties          *duties   // nil without canaries

	read        int                // the events so far
	canaries    map[string]*canary // by name: those that are not judged yet
	lastRun     time.Time          // when the last run of the schedule came
	brokenLinks []link             // by direction
	flaps       bool               // the last repair was within flapWindow
}

// canary is what has become of one.
type canary struct {
	publisher             *member // nil until the event of its publish is read
	queue                 string
	sent, confirmed, came time.Time
}

// newWatch is called just before the network breaks for some time.
func (r *run) newWatch(d time.Duration) *watch {
	w := &watch{run: r, duration: d, read: len(r.observer.events()), canaries: map[string]*canary{}}
	if d < rerouteLimit || d >= replaceAfter || !r.has(cluster) {
		return w
	}
	r.current.canaries = true
	r.succeed(r.brokers()[0], app.Order{Verb: app.SetCanaries, Count: 1})
	r.awaitSettled() // the queues may have new Raft groups
	r.setMode(func(m *app.Mode) { m.Canaries = true })
	r.wait(app.CanaryInterval / 2)
	sent := time.Now()
	r.until("the first canaries have come", serveLimit, func() bool {
		w.readEvents()
		return !w.lastRun.IsZero() && every(slices.Collect(maps.Values(w.canaries)), func(c *canary) bool {
			return c.done() || c.sent.After(sent)
		})
	})
	maps.DeleteFunc(w.canaries, func(_ string, c *canary) bool { return c.done() })
	w.duties = r.newDuties()
	r.burst(r.members...)
	r.wait(r.draw(12 * time.Millisecond))
	return w
}

func (c *canary) done() bool { return !c.confirmed.IsZero() && !c.came.IsZero() }

// last lets the fault last, and returns while it still does.
func (w *watch) last() {
	w.began = time.Now()
	w.flaps = time.Since(w.lastRepair) < flapWindow
	w.spareJobs()
	if w.duties == nil {
		w.run.last(w.duration)
		return
	}
	w.sayf("it lasts %v, under watch", w.duration)
	if !w.reach().whole() { // a node that has a relay is never replaced
		w.mayOutlast(w.duration)
	}
	w.serveUntil(w.began.Add(w.duration))
	w.awaitLinksNamed()
	w.checkNoOtherLinkNamed()
	if w.hidden() {
		since := time.Now()
		w.awaitService(w.members, since)
		w.awaitConsumed(since)
		w.settleTransient()
	}
	w.outcome.Figures["faults under watch"]++
}

// hidden reports whether relays can hide the fault from all members. Clients have no relay.
func (w *watch) hidden() bool {
	n := w.reach()
	return n.whole() && every(w.clients(), func(client *member) bool {
		return every(n.nodes, func(node *member) bool { return n.linked(client, node) })
	})
}

func (w *watch) spareJobs() {
	switch {
	case !w.has(cluster):
	case w.hidden():
		w.allFare(survives)
	case w.reach().whole():
		for _, m := range w.brokers() {
			w.current.fates[m] = survives
		}
	}
}

// end is called after the repair. Trouble must hit the recovery, so the recovery is judged only if there is none.
func (w *watch) end(repaired time.Time) {
	if w.duties == nil {
		return
	}
	w.repaired = repaired
	judged := w.current.trouble == noTrouble && !w.current.outlasted
	if judged {
		w.serveUntil(w.repaired.Add(reconnectLimit))
	}
	w.setMode(func(m *app.Mode) { m.Canaries = false })
	if judged {
		w.awaitDirectPaths()
	}
}

// serveUntil judges the nodes until a moment, and then until they are ready and the canaries from before that moment have come.
func (w *watch) serveUntil(end time.Time) {
	for {
		statuses := map[*member]*app.Status{}
		for _, m := range w.brokers() {
			statuses[m] = w.status(m)
		}
		w.duties.noteVoters(statuses)
		w.readEvents()
		ready := w.judgeReadiness(statuses)
		scheduled := w.judgeSchedule()
		if w.judgeCanaries(end) && ready && scheduled && !time.Now().Before(end) {
			return
		}
		w.wait(watchInterval)
	}
}

func (w *watch) readEvents() {
	events := w.observer.events()
	for _, e := range events[w.read:] {
		switch {
		case e.Kind == history.Leads && w.duties != nil:
			w.duties.noteLeader(e)
		case e.Kind == history.CanaryCame && e.Queue == app.ScheduledCanaries:
			w.lastRun = e.At
		case e.Kind == history.CanarySent || e.Kind == history.CanaryConfirmed || e.Kind == history.CanaryCame:
			w.noteCanary(e)
		}
	}
	w.read = len(events)
}

// noteCanary takes the events of a canary in any order, since those of real processes overtake each other.
func (w *watch) noteCanary(e history.Event) {
	if w.canaries[e.Name] == nil {
		w.canaries[e.Name] = &canary{}
	}
	switch c := w.canaries[e.Name]; {
	case e.Kind == history.CanarySent:
		c.publisher = w.members[slices.IndexFunc(w.members, func(m *member) bool { return m.args.Member == e.Member })]
		c.queue = e.Queue
		c.sent = e.At
	case e.Kind == history.CanaryConfirmed:
		c.confirmed = e.At
	case c.came.IsZero():
		c.came = e.At
	}
}

// due returns when the nodes must serve some queues again.
func (w *watch) due(queues ...string) time.Time {
	if !w.repaired.IsZero() {
		return w.repaired.Add(w.limit(reconnectLimit))
	}
	return later(w.began, w.duties.lastHarmfulElection(queues)).Add(w.limit(rerouteLimit + w.duties.heldLonger(queues)))
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func (w *watch) failAt(at time.Time, format string, args ...any) {
	when := fmt.Sprintf("%v after the network has broken", at.Sub(w.began).Round(pollInterval))
	if !w.repaired.IsZero() {
		when = fmt.Sprintf("%v after the repair", at.Sub(w.repaired).Round(pollInterval))
	}
	w.failf("I50 %s, %s", fmt.Sprintf(format, args...), when)
}

// judgeReadiness reports whether all nodes are ready that must be.
func (w *watch) judgeReadiness(statuses map[*member]*app.Status) bool {
	unready := filter(w.brokers(), func(m *member) bool { return !statuses[m].Ready && w.duties.mustBeReady(m) })
	if len(unready) > 0 && time.Now().After(w.due()) {
		w.failAt(time.Now(), "%v is not ready (%s)", unready[0], statuses[unready[0]].WhyNotReady)
	}
	return len(unready) == 0
}

// judgeSchedule reports whether the schedule runs, or need not.
func (w *watch) judgeSchedule() bool {
	if !slices.ContainsFunc(w.brokers(), func(m *member) bool { return w.duties.mustServe(m, app.ScheduledCanaries) }) {
		return true
	}
	if time.Now().After(later(w.due(app.ScheduledCanaries), w.lastRun.Add(app.CanaryInterval+w.limit(canaryLimit)))) {
		w.failAt(time.Now(), "no run of a schedule has come for %v", time.Since(w.lastRun).Round(pollInterval))
	}
	return time.Since(w.lastRun) < app.CanaryInterval+canaryLimit
}

// judgeCanaries reports whether all have come that were sent before a moment, and must come.
func (w *watch) judgeCanaries(before time.Time) (complete bool) {
	complete = true
	for _, name := range slices.Sorted(maps.Keys(w.canaries)) {
		c := w.canaries[name]
		queues := []string{c.queue}
		if c.queue == app.DyingCanaries {
			queues = append(queues, app.DeadCanaries)
		}
		if c.publisher == nil || !w.duties.mustServe(c.publisher, queues...) {
			continue
		}
		due := later(w.due(queues...), c.sent.Add(w.limit(canaryLimit)))
		late := func(at time.Time) bool { return at.After(due) || at.IsZero() && time.Now().After(due) }
		switch {
		case late(c.confirmed):
			w.failAt(due, "%v has no confirm for %s", c.publisher, name)
		case late(c.came):
			w.failAt(due, "%s of %v is confirmed and has reached no consumer", name, c.publisher)
		case c.done():
			delete(w.canaries, name)
		case c.sent.Before(before):
			complete = false
		}
	}
	return complete
}

// removeCanaries is called when all has healed.
func (r *run) removeCanaries() {
	if r.current.canaries {
		r.succeed(r.brokers()[0], app.Order{Verb: app.SetCanaries})
	}
}
