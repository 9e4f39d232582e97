//go:build linux

package faults

// The faults that strike processes.

import (
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate/internal/seam"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

// bounce ends some members, and starts them again after an outage.
func (r *run) bounce(end func(...*member), members ...*member) {
	r.current.victims = members
	end(members...)
	r.last(r.drawOutage())
	r.startShuffled(members)
}

func (r *run) killOne()    { r.bounce(r.kill, r.anyMember()) }
func (r *run) killLeader() { r.bounce(r.kill, r.anyLeader()) }
func (r *run) killZone()   { r.bounce(r.kill, r.outvote(r.anyZone())...) }

func (r *run) killAll() {
	r.kill(r.brokers()...)
	r.last(r.draw(2 * time.Second))
	r.startShuffled(r.brokers())
}

func (r *run) stopOne()    { r.bounce(r.stop, r.anyMember()) }
func (r *run) stopServer() { r.bounce(r.stop, r.anyBroker()) }

// restartInTurn is a deploy: each node goes as soon as it says that this is safe.
func (r *run) restartInTurn() {
	for _, m := range r.some(3, r.brokers()) {
		r.awaitSafeToStop(m)
		r.stop(m)
		r.startUntilReady(m)
	}
}

// awaitSafeToStop ends the effects of the last restart, since the cluster has promised to bear the next one.
func (r *run) awaitSafeToStop(m *member) {
	r.untilEach([]*member{m}, "it is safe to stop", settleLimit, func(s *app.Status) bool { return s.Ready && s.SafeToStop })
	r.observer.note(nil, history.Event{Kind: history.Healed})
}

// downtime ends all processes. In virtual time days can then pass at no cost.
func (r *run) downtime() {
	longest := pick(r, 2*lease, 2*replaceAfter, 2*time.Hour, 48*time.Hour)
	if r.has(real) {
		longest = 2 * lease
	}
	r.allDownFor(r.skippable(longest/2 + r.draw(longest/2)))
}

func (r *run) allDownFor(d time.Duration) {
	if r.oneIn(2) {
		r.kill(r.members...)
	} else {
		r.stopAll()
	}
	r.last(d)
	r.startShuffled(r.members)
}

func (r *run) cutPower(members ...*member) {
	if r.setUp.role == app.Shared {
		members = r.members
	}
	r.current.victims = members
	r.killAndCutPower(members...)
	r.last(r.draw(3 * time.Second))
	r.startShuffled(members)
}

func (r *run) killAndCutPower(members ...*member) {
	r.kill(members...)
	for _, m := range members {
		r.note(history.PowerFails, m)
		m.volume.CutPower()
		if r.plan.Wait && r.oneIn(2) {
			r.sayf("%v loses its disk", m)
			m.volume = r.world.NewVolume()
		}
	}
}

func (r *run) cutPowerOfOne() { r.cutPower(r.anyBroker()) }
func (r *run) cutPowerOfAll() { r.cutPower(r.brokers()...) }

// cutPowerOnSlowDisks strikes while fsyncs are under way, and while the nodes pace their proposals. Those that survive stay slow until the
// others have started again.
func (r *run) cutPowerOnSlowDisks() {
	w, _ := r.world.(*world.Bubble)
	r.withoutChurn(func() {
		resume := r.holdReplicas()
		usual := pick(r, 2*time.Millisecond, 5*time.Millisecond)
		for _, m := range r.brokers() {
			takes := pick(r, usual, usual, usual, usual, 4*usual)
			r.sayf("an fsync of %v takes %v", m, takes)
			w.DelayFsync(m.process.Process, takes)
		}
		for range 6 + r.random.IntN(6) {
			r.wait(r.draw(300 * time.Millisecond))
			r.burst(r.members...)
		}
		r.wait(r.draw(4 * usual))
		r.cutPower(pick(r, r.brokers(), []*member{r.anyBroker()})...)
		for _, m := range r.brokers() {
			w.DelayFsync(m.process.Process, 0)
		}
		resume()
	})
}

func (r *run) loseMajority() {
	voters := r.voterNodes()
	r.bounce(pick(r, r.kill, r.stop), r.some(len(voters)/2+1, voters)...)
}

// stopQueue takes the majority from one queue. The queues that keep theirs must go on, as long as the voters keep theirs too.
func (r *run) stopQueue() {
	r.withoutChurn(func() {
		r.current.stats = r.survey(r.brokers()[0])
		hosts := r.nodes(r.anyDrawnQueue().Nodes...)
		victims := r.some(len(hosts)/2+1, hosts)
		r.current.victims = victims
		pick(r, r.kill, r.stop)(victims...)
		r.last(r.drawOutage())
		if witnesses := without(r.brokers(), victims...); len(witnesses) > 0 {
			r.publishElsewhere(pick(r, witnesses...), victims)
		}
		r.startShuffled(victims)
	})
}

func (r *run) publishElsewhere(witness *member, down []*member) {
	status := r.status(witness)
	serves := func(group uint64) bool {
		i := slices.IndexFunc(status.Inside.Groups, func(g seam.Group) bool { return g.ID == group })
		moves := slices.ContainsFunc(status.Cluster.Moves, func(m engine.Move) bool { return m.Group == group })
		return i >= 0 && !moves && r.keepsMajority(status.Inside.Groups[i], down)
	}
	for _, q := range r.current.stats.Queues {
		takesAny := q.Name == app.DeadLetters || strings.HasPrefix(q.Name, app.DrawnPrefix)
		if takesAny && q.MaxMessages == 0 && serves(1) && serves(q.Shard) {
			r.succeed(witness, app.Order{Verb: app.Publish, Queue: q.Name, Timeout: r.limit(serveLimit)})
		}
	}
}

// outvote returns the victims of a fault that is about to begin. If the groups can do without them all, the history learns of that.
func (r *run) outvote(victims []*member) []*member {
	status := r.status(r.brokers()[0])
	bears := func(g seam.Group) bool { return len(g.Voters) == 1 || r.keepsMajority(g, victims) }
	if len(victims) > 1 && r.has(joined) && !r.churns && len(status.Cluster.Moves) == 0 && every(status.Inside.Groups, bears) {
		r.note(history.Outvoted, victims...)
		r.outcome.Figures["outvoted minorities"]++
	}
	return victims
}

func (r *run) keepsMajority(g seam.Group, lost []*member) bool {
	return g.Intact && 2*len(without(r.nodes(g.Voters...), lost...)) > len(g.Voters)
}

// withoutChurn calls f once the replicas have come to rest.
func (r *run) withoutChurn(f func()) {
	r.setMode(func(m *app.Mode) { m.Churn = false })
	if r.churns {
		r.wait(time.Second) // for the moves that were planned before
	}
	r.awaitNoMoves()
	f()
	r.setMode(func(m *app.Mode) { m.Churn = r.churns })
}

// holdReplicas keeps replicas from being started or deleted until resume is called, which Bubble.DelayFsync needs.
func (r *run) holdReplicas() (resume func()) {
	if !r.has(virtual) || !r.has(placed) {
		return func() {}
	}
	r.pauseMoves(1)
	r.awaitNoMoves()
	r.wait(time.Second) // a node deletes its replica after the move has ended
	return func() { r.pauseMoves(0) }
}

func (r *run) awaitNoMoves() {
	r.untilEach(r.brokers(), "no replica moves", settleLimit, func(s *app.Status) bool { return len(s.Cluster.Moves) == 0 })
}

// realProcess is for faults that need the trait real.
func (m *member) realProcess() *world.RealProcess {
	p, _ := m.process.Process.(*world.RealProcess)
	return p
}

func (r *run) pause()       { r.suspend(r.anyMember()) }
func (r *run) pauseClient() { r.suspend(r.anyClient()) }

// suspend stops a process for much less or much more than a lease. One that has lost its job acks it as soon as it runs again.
func (r *run) suspend(m *member) {
	long := r.oneIn(2)
	// In a shared directory the others know that no network has failed, so they wait for the owner.
	owns := m.args.Role == app.Shared && r.observer.owns(m.process) || r.setUp.name == "single"
	held := r.observer.job(m.process).deliveries
	resume := r.freeze(m)
	if long {
		r.last(max(lease, remote.DefaultLease) * 3 / 2)
	} else {
		r.last(r.draw(lease / 4))
	}
	if long && !owns && m.args.Role != app.Node && m.slot != app.NoSlot {
		m.process.Send(app.Order{Verb: app.AckLate, Count: held})
	}
	resume()
}

func (r *run) freeze(m *member) (resume func()) {
	r.sayf("pause %v", m)
	r.note(history.Suspends, m)
	m.realProcess().Pause()
	return func() {
		m.realProcess().Resume()
		r.note(history.Resumes, m)
	}
}

// stepClock sets the wall clock of a broker until its next start.
func (r *run) stepClock() {
	step := r.skippable(pick(r, 7*time.Second, time.Hour, -time.Hour, 24*time.Hour)) // at the next start it may count as downtime
	m := r.strike(r.anyBroker())
	r.sayf("step the clock of %v by %v", m, step)
	if !r.has(cluster) { // a cluster must not notice
		r.note(history.StepsClock, m)
	}
	m.process.Send(app.Order{Verb: app.StepClock, Duration: step})
	r.last(r.draw(3 * time.Second))
	if r.has(cluster) { // or its problem would last
		m.process.Send(app.Order{Verb: app.StepClock, Duration: -step})
	}
}

// poison publishes a job that kills each process that works on it. It must be dead-lettered after its last retry, wherever it ran.
func (r *run) poison() {
	judge := r.brokers()[0]
	before := r.succeed(judge, app.Order{Verb: app.CountLeft, Queue: app.PoisonDead}).Count
	r.call(judge, app.Order{Verb: app.Publish, Queue: app.Poison}) // the job may kill the process before it has its confirm
	r.awaitCount(judge, app.PoisonDead, before+1)
	r.supervise()
	// A delivery also counts a failure if it goes to the session of a process that has died a moment before.
	if deaths := r.current.poisonings; deaths == 0 || deaths > app.PoisonRetries+1 {
		r.failf("I7: the job has killed %d processes, with a retry limit of %d", deaths, app.PoisonRetries)
	}
	r.awaitCount(judge, app.Poison, 0)
}
