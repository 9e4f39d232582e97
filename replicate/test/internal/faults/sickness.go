//go:build linux

package faults

// The faults of a node that is sick but alive. The healthy majority must go on as before, and must name the node.

import (
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

// recoveryLimit is how soon after a node has fallen sick the confirms through the others take at most twice their usual time.
const recoveryLimit = time.Minute

// ward is the state of one such fault.
type ward struct {
	*run
	victim  *member
	node    uint64 // of the victim
	healthy []*member
	usual   time.Duration // of a confirm through the slowest of the healthy nodes
	began   time.Time
}

// withSickNode declares the queues of app.Fragile, chooses a victim and calls f. The victim stores that queue, and mostly leads it.
func (r *run) withSickNode(prefer func(hosts []*member) []*member, f func(*ward)) {
	r.withoutChurn(func() {
		r.succeed(r.brokers()[0], app.Order{Verb: app.SetFragile, Count: 1})
		r.awaitNoMoves()
		r.until("the queue has a leader", settleLimit, func() bool {
			r.current.stats = r.survey(r.brokers()[0])
			return r.queueStats(app.Fragile).Leader != 0
		})
		queue := r.queueStats(app.Fragile)
		hosts := r.brokers()
		if len(queue.Nodes) > 0 {
			hosts = r.nodes(queue.Nodes...)
		}
		victim := pick(r, hosts...)
		if r.OnlyCopy {
			prefer = func([]*member) []*member { return r.withOnlyCopies(r.brokers()) }
		}
		preferred := filter(prefer(hosts), func(m *member) bool { return r.OnlyCopy || slices.Contains(hosts, m) })
		if len(preferred) > 0 {
			victim = pick(r, preferred...)
		}
		r.strike(victim)
		f(&ward{run: r, victim: victim, node: r.current.statuses[victim].Node, healthy: without(r.brokers(), victim)})
		r.succeed(without(r.brokers(), victim)[0], app.Order{Verb: app.SetFragile})
	})
}

// mostlyTheLeader prefers the leader of app.Fragile, and always does in the first fault of a run. The leader of the metadata group comes
// next, since all leases depend on it.
func (r *run) mostlyTheLeader([]*member) []*member {
	leader := r.queueStats(app.Fragile).Leader
	if len(r.outcome.Faults) > 0 {
		leader = pick(r, leader, leader, r.current.stats.Cluster.Leader, 0)
	}
	return r.nodes(leader)
}

// withOnlyCopies returns those of the nodes that alone store some queue. An exclusive queue in the memory of its node does not count.
func (r *run) withOnlyCopies(nodes []*member) []*member {
	var holders []uint64
	for _, q := range r.current.stats.Queues {
		if app.IsInbox(q.Name) {
			continue
		}
		for _, part := range append(slices.Clone(q.Shards), q) {
			if len(part.Nodes) == 1 {
				holders = append(holders, part.Nodes[0])
			}
		}
	}
	return filter(nodes, func(m *member) bool { return slices.Contains(holders, r.current.statuses[m].Node) })
}

// slowestConfirm returns the usual time of a confirm through the slowest of the healthy nodes.
func (w *ward) slowestConfirm() (slowest time.Duration) {
	for _, m := range w.healthy {
		reply := w.call(m, app.Order{Verb: app.TimeConfirms, Timeout: lease})
		if reply.Err != "" {
			return lease
		}
		slowest = max(slowest, time.Duration(reply.Count))
	}
	return slowest
}

// fallSick is called just before the sickness begins.
func (w *ward) fallSick(what string) {
	w.usual = w.slowestConfirm()
	w.sayf("%v gets %s; a confirm takes %v", w.victim, what, w.usual)
	w.began = time.Now()
}

// awaitRecovery waits until the healthy nodes name the victim in a problem, and confirm as quickly as before.
func (w *ward) awaitRecovery(kind string) {
	w.awaitNamed(kind, w.node)
	var took time.Duration
	if !w.within(w.limit(recoveryLimit)-time.Since(w.began), func() bool { took = w.slowestConfirm(); return took <= 2*w.usual }) {
		w.hangf("I41: a confirm through a healthy node takes %v, and took %v before", took, w.usual)
	}
	w.outcome.noteMost("slowest recovery, s", time.Since(w.began).Seconds())
}

func (w *ward) awaitNamed(kind string, node uint64) {
	w.untilEach(w.healthy, fmt.Sprintf("I41: it names node %d in the problem %s", node, kind), recoveryLimit, func(s *app.Status) bool {
		return hasProblem(s, kind, node)
	})
}

func hasProblem(s *app.Status, kind string, node uint64) bool {
	return slices.ContainsFunc(s.Cluster.Problems, func(p engine.Problem) bool { return p.Kind == kind && p.Node == node })
}

// lastAndStay lets a sickness last that is no reason to replace the node.
func (w *ward) lastAndStay() {
	w.last(w.drawOutage())
	if !w.isMember() {
		w.failf("I41: %v was replaced", w.victim)
	}
}

// lastAndGo lets a sickness last for which the node is replaced, if it lasts long enough and the cluster can do without the node.
func (w *ward) lastAndGo() {
	d := w.drawOutage()
	w.last(d)
	switch onlyCopy := len(w.withOnlyCopies([]*member{w.victim})) > 0; {
	case onlyCopy && !w.isMember():
		w.failf("I41: %v was replaced, although it has the only copy of a queue", w.victim)
	case !onlyCopy && w.has(joined) && w.hasNodeToSpare() && d > w.replaceAfter():
		w.until(fmt.Sprintf("I41: %v is replaced", w.victim), settleLimit, func() bool { return !w.isMember() })
		w.outcome.Figures["sick nodes replaced"]++
	case onlyCopy && d > w.replaceAfter():
		w.outcome.Figures["sick nodes kept for an only copy"]++
	}
}

// hasNodeToSpare reports whether the other nodes can take the victim's vote and its replicas. A placed queue that has a replica on every
// node leaves no node to rebuild one on.
func (w *ward) hasNodeToSpare() bool {
	needed := w.voters
	if w.plan.Placed {
		for _, q := range w.plan.Queues {
			needed = max(needed, q.Replicas)
		}
	}
	return len(w.brokers()) > needed
}

func (w *ward) isMember() bool {
	return slices.ContainsFunc(w.status(w.healthy[0]).Cluster.Members, func(m engine.MemberStats) bool { return m.Node == w.node })
}

// sicken gives the victim's disk a sickness, until the result is called or the process ends.
func (w *ward) sicken(s world.Sickness) (cure func()) {
	release := w.hinder(w.victim)
	w.thaw = w.world.Sicken(w.victim.process.Process, s)
	return func() {
		w.sayf("the disk of %v works again", w.victim)
		w.thaw()
		w.thaw = nil
		release()
	}
}

func (r *run) slowFsyncs() {
	r.withSickNode(r.mostlyTheLeader, func(w *ward) {
		sickness := pick(r,
			world.Sickness{Fsync: 40 * time.Millisecond},
			world.Sickness{Fsync: 400 * time.Millisecond},
			world.Sickness{Fsync: 400 * time.Millisecond, Stutters: true})
		if r.has(real) || len(r.outcome.Faults) == 0 { // on a busy computer an ordinary fsync takes milliseconds too
			sickness = world.Sickness{Fsync: 150 * time.Millisecond}
		}
		resume := r.holdReplicas()
		w.fallSick(fmt.Sprintf("slow fsyncs: %+v", sickness))
		cure := w.sicken(sickness)
		w.awaitRecovery("disk_slow")
		w.lastAndStay()
		if s := r.status(w.victim); !s.Live || r.has(virtual) && !s.Ready {
			r.failf("I41: %v fails a probe for a slow disk: %s", w.victim, s.WhyNotReady)
		}
		cure()
		resume()
	})
}

func (r *run) hungDisk() {
	r.withSickNode(r.mostlyTheLeader, func(w *ward) {
		w.fallSick("a disk that hangs")
		cure := w.sicken(world.Sickness{Fsync: world.Never})
		w.awaitRecovery("disk_hung")
		if s := r.status(w.victim); s.Live || s.Ready {
			r.failf("I41: %v passes a probe with a disk that hangs", w.victim)
		}
		if r.has(joined) {
			r.succeed(w.victim, app.Order{Verb: app.ReserveStop, Timeout: r.limit(lease)})
		}
		w.lastAndGo()
		if len(r.outcome.Faults) > 0 && r.oneIn(2) {
			cure()
			return
		}
		r.sendStop(w.victim, pick(r, stopMethods...))
		r.until(fmt.Sprintf("I41: %v has ended", w.victim), shutdownLimit, func() bool { return !w.victim.alive() })
		r.ended(w.victim)
		cure()
		r.start(w.victim)
	})
}

// restartCold stores jobs in app.Fragile, and restarts the victim, so that it has them only on its disk.
func (w *ward) restartCold() {
	w.succeed(w.healthy[0], app.Order{Verb: app.FillFragile})
	w.awaitService([]*member{w.victim}, time.Now())
	w.victim.args.NoReadAhead = true
	w.stopBy(app.Close, w.victim) // Shutdown would hand all its replicas over, if one is an only copy
	w.start(w.victim)
	w.victim.args.NoReadAhead = false
	w.untilEach(w.members, "it is ready", serveLimit, func(s *app.Status) bool { return s.Ready })
	w.awaitSettled()
	w.setMode(func(m *app.Mode) { m.Unreadable = true })
}

// workAtVictim lets only the victim work on the jobs of app.Fragile. All must be done at their first attempt.
func (w *ward) workAtVictim() {
	if reply := w.call(w.victim, app.Order{Verb: app.WorkFragile, Timeout: w.limit(recoveryLimit)}); reply.Err != "" {
		w.failf("I41: %v has done %d of %d jobs that other nodes can read: %s", w.victim, reply.Count, app.FragileJobs, reply.Err)
	}
}

// endUnreadable restarts the victim, which may still know of segments that it could not compact.
func (w *ward) endUnreadable() {
	w.untilEach(w.members, "it is ready", serveLimit, func(s *app.Status) bool { return s.Ready })
	w.stop(w.victim)
	w.start(w.victim)
	w.setMode(func(m *app.Mode) { m.Unreadable = false })
}

func (r *run) readErrors() {
	r.withSickNode(r.mostlyTheLeader, func(w *ward) {
		w.restartCold()
		w.fallSick("read errors")
		cure := w.sicken(world.Sickness{ReadErrors: true})
		w.workAtVictim()
		r.until("I41: the node is live, and not ready", serveLimit, func() bool { s := r.status(w.victim); return s.Live && !s.Ready })
		w.awaitRecovery("disk_errors")
		w.lastAndGo()
		cure()
		w.endUnreadable()
	})
}

// flipBit corrupts a job on a node that keeps running with corrupt data. Any other node ends its process and rejoins; see corrupt.
func (r *run) flipBit() {
	r.withSickNode(r.withOnlyCopies, func(w *ward) {
		flipped := []byte(app.FragileMark)
		flipped[0] ^= 1
		w.workOnFlipped(flipped)
		// A node that has rewritten the jobs since its restart, as compaction does, has them in its cache and never reads the bit.
		if !w.within(2*lease, func() bool { return hasProblem(r.status(w.victim), "disk_errors", w.node) }) {
			w.sayf("%v has not read the flipped bit", w.victim)
			world.ReplaceInLog(w.victim.volume, flipped, []byte(app.FragileMark))
			w.workOnFlipped(flipped)
		}
		w.awaitRecovery("disk_errors")
		w.lastAndStay()
		world.ReplaceInLog(w.victim.volume, flipped, []byte(app.FragileMark))
		w.endUnreadable()
	})
}

// workOnFlipped lets the victim work on new jobs, whose mark is replaced on its disk.
func (w *ward) workOnFlipped(flipped []byte) {
	w.victim.args.Config.KeepDamaged = len(w.withOnlyCopies([]*member{w.victim})) == 0
	w.restartCold()
	w.victim.args.Config.KeepDamaged = false
	w.fallSick("a flipped bit")
	if world.ReplaceInLog(w.victim.volume, []byte(app.FragileMark), flipped) == 0 {
		w.missf("the log of %v has no job of the queue %s", w.victim, app.Fragile)
	}
	w.workAtVictim()
}

// wrongClocks sets the clocks of a minority. They stay wrong through restarts of all nodes.
func (r *run) wrongClocks() {
	r.withSickNode(r.mostlyTheLeader, func(w *ward) {
		by := pick(r, 8*time.Hour, 8*time.Hour, -8*time.Hour, 400*24*time.Hour, 7*time.Second)
		restarts := pick(r, 0, 1, 2)
		if len(r.outcome.Faults) == 0 {
			by = 8 * time.Hour
			restarts = 3 // so that the victim is likely to be the first leader once
		}
		wrong := append(r.some(r.random.IntN((len(r.brokers())-1)/2), w.healthy), w.victim)
		w.healthy = without(w.healthy, wrong...)
		r.succeed(w.healthy[0], app.Order{Verb: app.FillFragile, Duration: 7 * time.Hour})
		w.fallSick(fmt.Sprintf("a clock that is wrong by %v, with %v", by, wrong))
		w.setClocks(wrong, by)
		r.wait(2 * lease)
		w.checkTimers()
		w.awaitRecovery("clock_skew")
		for _, m := range wrong {
			w.awaitNamed("clock_skew", r.current.statuses[m].Node)
		}
		w.lastAndStay()
		for range restarts {
			r.kill(r.brokers()...)
			r.wait(r.draw(2 * lease))
			r.startShuffled(r.brokers())
			r.untilEach(r.brokers(), "it is ready", serveLimit, func(s *app.Status) bool { return s.Ready })
			w.checkTimers()
		}
		w.setClocks(wrong, 0)
	})
}

func (w *ward) setClocks(members []*member, wrongBy time.Duration) {
	for _, m := range members {
		m.process.Send(app.Order{Verb: app.StepClock, Duration: wrongBy - m.args.ClockError})
		m.args.ClockError = wrongBy
	}
}

// checkTimers checks that no job of app.Fragile is due, and that none of app.Perishable has expired.
func (w *ward) checkTimers() {
	var due, perishable bourse.QueueStats
	w.until("the statistics are current", serveLimit, func() bool {
		w.current.stats = w.survey(w.healthy[0])
		due = w.queueStats(app.Fragile)
		perishable = w.queueStats(app.Perishable)
		return !due.Stale && !perishable.Stale
	})
	if due.Delayed != app.FragileJobs || perishable.Ready != app.FragileJobs {
		w.failf("I12: of %d jobs each, %d still wait for their time of day, and %d have not expired", app.FragileJobs, due.Delayed,
			perishable.Ready)
	}
}
