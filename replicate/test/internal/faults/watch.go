//go:build linux

package faults

// What must hold while the network between the nodes is broken, and just after its repair.
//
// In a fault of 15 s or more, each node publishes canaries: to a queue that only it consumes, to one that all consume, to one with
// SingleActiveConsumer, and to one whose messages become dead letters. A schedule adds more.
//
//   - A node that has been entitled to service for 15 s is ready, and each of its canaries is confirmed and consumed within 5 s.
//   - If all members are entitled to service, since relays can hide the fault, all workloads go on.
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

	read        int                // the events so far
	canaries    map[string]*canary // by name: those that are not judged yet
	lastRun     time.Time          // when the last run of the schedule came
	brokenLinks []link             // by direction
	flaps       bool               // the last repair was within flapWindow
}

// canary is what has become of one.
type canary struct {
	publisher             *member // nil until the event of its publish is read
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
	r.burst(r.members...)
	r.wait(r.draw(12 * time.Millisecond))
	return w
}

func (c *canary) done() bool { return !c.confirmed.IsZero() && !c.came.IsZero() }

// last lets the fault last, and returns while it still does.
func (w *watch) last() {
	w.began = time.Now()
	w.flaps = time.Since(w.lastRepair) < flapWindow
	if !w.current.canaries {
		w.run.last(w.duration)
		return
	}
	w.sayf("it lasts %v, under watch", w.duration)
	if !w.network().Whole() { // a node that has a relay is never replaced
		w.mayOutlast(w.duration)
	}
	w.serveUntil(w.began.Add(w.duration))
	w.awaitLinksNamed()
	w.checkNoOtherLinkNamed()
	if every(w.members, func(m *member) bool { return w.observer.serves(m.process, w.began) }) {
		since := time.Now()
		w.awaitService(w.members, since)
		w.awaitConsumed(since)
		w.settleTransient()
	}
	w.outcome.Figures["faults under watch"]++
}

// end is called after the repair. Trouble must hit the recovery, so the recovery is judged only if there is none.
func (w *watch) end(repaired time.Time) {
	if !w.current.canaries {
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
		w.readEvents()
		ready := w.judgeReadiness()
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
		c.sent = e.At
	case e.Kind == history.CanaryConfirmed:
		c.confirmed = e.At
	case c.came.IsZero():
		c.came = e.At
	}
}

// owes reports whether a node must serve, and whether its time for that is up.
func (w *watch) owes(m *member) (must, due bool) {
	changed, limit := w.began, rerouteLimit
	switch {
	case !w.repaired.IsZero():
		changed = w.repaired
		limit = reconnectLimit
	case !w.network().Whole() && slices.ContainsFunc(slices.Collect(maps.Values(w.broken)), losesLarge):
		// A node without a relay renews its lease until a large packet has blocked that connection too. It holds its deliveries meanwhile.
		limit += lease
	}
	since := time.Now().Add(-w.limit(limit))
	return w.observer.serves(m.process, time.Now()), since.After(changed) && w.observer.serves(m.process, since)
}

func losesLarge(d history.Defect) bool { return d == history.DropsLarge || d == history.DropsJumbo }

func (w *watch) unservedf(format string, args ...any) {
	when := fmt.Sprintf("%v after the network has broken", time.Since(w.began).Round(pollInterval))
	if !w.repaired.IsZero() {
		when = fmt.Sprintf("%v after the repair", time.Since(w.repaired).Round(pollInterval))
	}
	w.hangf("I50 %s, %s", fmt.Sprintf(format, args...), when)
}

// judgeReadiness reports whether all nodes are ready that must be.
func (w *watch) judgeReadiness() bool {
	return every(w.brokers(), func(m *member) bool {
		status := w.status(m)
		must, due := w.owes(m)
		if due && !status.Ready {
			w.unservedf("%v is not ready (%s)", m, status.WhyNotReady)
		}
		return !must || status.Ready
	})
}

// judgeSchedule reports whether the schedule runs, or need not.
func (w *watch) judgeSchedule() bool {
	pause := time.Since(w.lastRun) - app.CanaryInterval
	return every(w.brokers(), func(m *member) bool {
		must, due := w.owes(m)
		if due && pause > w.limit(canaryLimit) {
			w.unservedf("no run of a schedule has come for %v", time.Since(w.lastRun).Round(pollInterval))
		}
		return !must || pause < canaryLimit
	})
}

// judgeCanaries reports whether all have come that were sent before a moment, and must come.
func (w *watch) judgeCanaries(before time.Time) (complete bool) {
	complete = true
	for _, name := range slices.Sorted(maps.Keys(w.canaries)) {
		c := w.canaries[name]
		if c.publisher == nil {
			continue
		}
		must, due := w.owes(c.publisher)
		late := due && time.Since(c.sent) > w.limit(canaryLimit)
		switch {
		case c.done():
			delete(w.canaries, name)
		case late && c.confirmed.IsZero():
			w.unservedf("%v has no confirm for %s", c.publisher, name)
		case late:
			w.unservedf("%s of %v is confirmed and has reached no consumer", name, c.publisher)
		case must && c.sent.Before(before):
			complete = false
			w.outcome.noteMost("slowest canary of an entitled node, s", time.Since(c.sent).Seconds())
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
