//go:build linux

package faults

// The faults that try the sessions of package remote, and what must become of running jobs.

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

const (
	// trustPeriod is how long a client without a server keeps its handlers running, at most.
	trustPeriod = lease * 3 / 4
	// requeueLimit is how soon the jobs of a lost client must run elsewhere. A server checks the lease twice.
	requeueLimit = lease * 5 / 4
	// maxRenewals is how many restarts or elections start the lease of a lost client anew.
	maxRenewals = 3
	// longestOutage leaves a server the time to start within half a lease.
	longestOutage = lease/2 - 500*time.Millisecond
	// shortestTokenLife lets no token expire before the lease of a client that has just been cut off.
	shortestTokenLife = 4 * lease
)

// slack is how late a process may report what a timer has done.
func (r *run) slack() time.Duration {
	if r.has(real) {
		return lease / 4
	}
	return pollInterval
}

func (r *run) clients() []*member { return without(r.members, r.brokers()...) }

func (r *run) workers() []*member {
	return filter(r.members, func(m *member) bool { return m.slot != app.NoSlot })
}

// bounceOne is bounce for a fault that the set-up tolerates. If the victim has a server, the sessions there outlive it.
func (r *run) bounceOne(end func(...*member), victim *member, its fate) {
	r.strikes(victim, its)
	dependants := filter(r.members, func(m *member) bool { return m != victim && r.current.fates[m] == "" })
	outage := r.bounce(end, victim)
	for _, m := range dependants {
		switch {
		case r.current.outlasted:
		case r.has(cluster) || r.setUp.role == app.Shared || outage < longestOutage:
			r.current.fates[m] = survives
		case outage > lease || its == noFailure:
			r.current.fates[m] = its
		}
	}
}

// runningJobs returns the timed jobs that some members hold.
func (r *run) runningJobs(members ...*member) []history.Hold {
	return slices.DeleteFunc(history.Holdings(r.observer.events()), func(h history.Hold) bool {
		return !h.Runs() || !slices.ContainsFunc(members, func(m *member) bool { return m.args.Member == h.Start.Member })
	})
}

// awaitBusy returns one of the members as soon as it has a timed job.
func (r *run) awaitBusy(members []*member) (busy *member) {
	r.until("a timed job runs", settleLimit, func() bool {
		for _, m := range members {
			if len(r.runningJobs(m)) > 0 {
				busy = m
			}
		}
		return busy != nil
	})
	return busy
}

// deploy replaces the only server within half a lease, or each node in turn, or the owner of a shared directory. No other process may lose
// a job.
func (r *run) deploy() {
	if !r.oneIn(3) || !r.has(powerCuts) || r.setUp.role == app.Shared {
		r.deployBy(pick(r, r.stop, r.kill))
		return
	}
	r.deployBy(func(victims ...*member) {
		r.current.undoable = time.Now()
		r.awaitService(r.members, time.Now()) // these fsyncs cover all earlier deliveries
		r.killAndCutPower(victims...)
	})
}

func (r *run) deployBy(end func(...*member)) {
	victims := r.some(len(r.brokers()), r.brokers())
	if r.setUp.role == app.Shared {
		victims = []*member{r.owner()}
	}
	victims = victims[:min(3, len(victims))]
	spared := without(r.members, victims...)
	r.current.victims = victims
	r.current.splits = true
	if r.has(cluster) {
		spared = r.clients() // only they are sure to get timed jobs
	}
	for _, m := range spared {
		r.current.fates[m] = survives
	}
	outage := longestOutage
	if r.has(real) { // a process takes seconds to start on a busy computer
		outage /= 2
	}
	r.awaitBusy(spared)
	for _, m := range victims {
		r.untilEach([]*member{m}, "it is safe to stop", settleLimit, func(s *app.Status) bool { return s.Ready && s.SafeToStop })
		r.burst(r.members...)
		end(m)
		r.last(pick(r, r.draw(outage), outage))
		r.start(m)
		r.untilEach([]*member{m}, "it is ready", serveLimit, func(s *app.Status) bool { return s.Ready })
	}
}

// deploys is a scenario with Size deploys, which are graceful and kill -9 in turn.
func (r *run) deploys() {
	r.drawPlan()
	r.begin()
	for i := range r.Size {
		end := []func(...*member){r.stop, r.kill}[i%2]
		r.inflictUntilSpared(i, fault{name: "deploy", alone: true, run: func(r *run) { r.deployBy(end) }})
	}
	r.finish()
}

// loseClient kills a busy client, cuts it off or suspends it, and may restart the servers meanwhile. Its handlers must end in time, and its
// jobs must start elsewhere.
func (r *run) loseClient() {
	m := r.awaitBusy(r.clients())
	r.strikes(m, "")
	r.current.splits = true
	var restore func()
	way := r.random.IntN(3)
	suspended := way == 0 && r.has(real)
	switch {
	case suspended:
		restore = r.freeze(m)
	case way == 1:
		r.kill(m)
		restore = func() { r.start(m) }
	default:
		restore = r.cutOff([]*member{m}, r.members)
	}
	lost := time.Now()
	jobs := r.jobsAt(m, lost)
	leaseBegan := func() time.Time { return lost }
	if r.oneIn(2) {
		r.restartBrokersBeside(m)
		started := time.Now()
		leaseBegan = func() time.Time { return r.lastRenewal(started) }
	}
	r.wait(time.Until(lost.Add(trustPeriod + r.slack())))
	if running := r.runningJobs(m); len(running) > 0 && !suspended {
		r.failf("I34 %v still runs %s, %v after it was cut off", m, running[0].Start.Name, time.Since(lost))
	}
	for _, job := range jobs {
		startedElsewhere := func(h history.Hold) bool {
			return h.Start.Name == job && h.Start.At.After(lost) && h.Start.Member != m.args.Member
		}
		for !slices.ContainsFunc(history.Holdings(r.observer.events()), startedElsewhere) {
			if time.Since(leaseBegan()) > r.limit(requeueLimit) && !r.suspectBlocksJobs(m) {
				r.failf("I35 the job %s of %v has not come back, %v after its lease began", job, m, time.Since(leaseBegan()))
			}
			r.wait(pollInterval)
		}
	}
	restore()
}

// suspectBlocksJobs reports whether a timed or long job that is suspected of crashes has the process of a surviving member to itself. The
// next suspect waits meanwhile, and so do the jobs behind it.
func (r *run) suspectBlocksJobs(lost *member) bool {
	events := r.observer.events()
	jobs := history.Holdings(events)
	for _, e := range events {
		if e.Kind == history.Holds {
			jobs = append(jobs, history.Hold{Start: e})
		}
	}
	return slices.ContainsFunc(jobs, func(h history.Hold) bool {
		alone := timeAlone(h.Start.Failures) // these jobs fail only by crashes
		if alone == 0 || h.Start.Member == lost.args.Member {
			return false
		}
		if !h.Runs() {
			alone = min(alone, h.End.At.Sub(h.Start.At))
		}
		return time.Since(h.Start.At) <= alone+r.slack()
	})
}

// timeAlone returns how long a job of a queue without a backoff may keep a suspect waiting, according to Queue.MaxCrashes.
func timeAlone(crashes int) time.Duration {
	times := []time.Duration{0, 0, 100 * time.Millisecond, time.Second, 10 * time.Second}
	return times[min(crashes, len(times)-1)]
}

// jobsAt returns the timed jobs that a member was running at a moment.
func (r *run) jobsAt(m *member, at time.Time) (jobs []string) {
	r.wait(pollInterval) // the output of a real process is on its way
	for _, h := range history.Holdings(r.observer.events()) {
		killed := h.End.Kind == history.Ended
		if h.Start.Process == m.process.args.Process && !h.Start.At.After(at) && (h.Runs() || killed || h.End.At.After(at)) {
			jobs = append(jobs, h.Start.Name)
		}
	}
	return jobs
}

// lastRenewal returns when the brokers, which were ready at some time, have last started the lease of a lost client anew. In a cluster, the
// first elections of a queue's leader do that too.
func (r *run) lastRenewal(ready time.Time) time.Time {
	last, renewals := ready, 0
	group := fmt.Sprint(r.queueStats(app.TimedQueue).Shard, "/")
	for _, e := range r.observer.events()[r.current.events:] {
		if e.Kind == history.Leads && strings.HasPrefix(e.Name, group) && e.At.After(last) && renewals < maxRenewals {
			last = e.At
			renewals++
		}
	}
	return last
}

// restartBrokersBeside returns when all members but a lost client are ready again.
func (r *run) restartBrokersBeside(lost *member) {
	clear(r.current.fates)
	r.wait(r.draw(lease / 2))
	pick(r, r.kill, r.stop)(r.brokers()...)
	r.startShuffled(r.brokers())
	r.untilEach(without(r.members, lost), "it is ready", serveLimit, func(s *app.Status) bool { return s.Ready })
}

// slowLink sends a client a job whose transfer takes longer than a lease.
func (r *run) slowLink() {
	r.allFare(survives)
	r.succeed(r.anyClient(), app.Order{Verb: app.ReceiveSlowly})
}

// expireTokens denies the clients new tokens until their sessions have ended.
func (r *run) expireTokens() {
	for _, m := range r.clients() {
		r.current.fates[m] = noFailure
	}
	r.setMode(func(m *app.Mode) { m.NoTokens = true })
	for _, m := range r.clients() {
		cancelled := func() bool { return !r.observer.job(m.process).runs() }
		r.until(fmt.Sprint("the token of ", m, " expires"), r.plan.TokenLife+time.Second, cancelled)
	}
	r.last(r.draw(3 * time.Second))
	r.setMode(func(m *app.Mode) { m.NoTokens = false })
}

// declareAndDelete lets the queue exist for which all workers wait. Its end must not disturb their other queue.
func (r *run) declareAndDelete() {
	awaitWorkers := func(waiting bool) {
		r.untilEach(r.workers(), fmt.Sprint("it waits for a queue: ", waiting), serveLimit, func(s *app.Status) bool {
			return s.Ready && strings.Contains(s.WaitingFor, app.Fleeting) == waiting
		})
	}
	r.allFare(survives)
	awaitWorkers(true)
	r.succeed(r.anyMember(), app.Order{Verb: app.SetFleeting, Count: 1})
	r.disturb()
	awaitWorkers(false)
	judge := r.anyMember()
	r.until("a job is published", settleLimit, func() bool {
		return r.call(judge, app.Order{Verb: app.Publish, Queue: app.Fleeting}).Err == ""
	})
	r.awaitCount(judge, app.Fleeting, 0)
	r.succeed(judge, app.Order{Verb: app.SetFleeting})
	awaitWorkers(true)
}

// replaceBroker is a scenario in which the only server comes back at once, first with an earlier copy of its directory and then with none.
// Confirmed messages are lost, so only the clients are judged.
func (r *run) replaceBroker() {
	r.plan = app.Plan{Seed: r.Seed, Slots: r.setUp.clients, Servers: []string{serverName(0)}, Timed: true, Pace: time.Second}
	r.mode.OtherData = true
	r.begin()
	server := r.brokers()[0]
	old := r.copyOf(server)
	for _, replace := range []func(){func() { old.CopyTo(server.volume) }, func() { r.empty(server) }} {
		r.wait(lease) // more jobs become durable, and the clients hear of that
		r.awaitBusy(r.clients())
		r.current = r.newEpisode(fault{alone: true})
		r.kill(server)
		replaced := time.Now()
		replace()
		r.start(server)
		r.succeed(server, app.Order{Verb: app.Declare})
		for _, m := range r.clients() {
			before := r.current.statuses[m].BrokerChanged
			r.untilEach([]*member{m}, "it notices the other broker", lease/4, func(s *app.Status) bool { return s.BrokerChanged != before })
		}
		r.wait(r.slack())
		for _, h := range r.runningJobs(r.members...) {
			if h.Start.At.Before(replaced) {
				r.failf("I34 a job of the earlier data still runs: %v", h.Start)
			}
		}
		r.heal()
	}
	r.stopAll()
}

// checkSameBroker checks that no client takes a restart, a power cut or the loss of one node's data for another broker.
func (r *run) checkSameBroker() {
	for _, m := range r.members {
		if change := r.status(m).BrokerChanged; change != "" {
			r.failf("%v has not recognized its broker: %s", m, change)
		}
	}
}

// checkTimedJobs returns what has happened in the episode to a timed job of a member that was to be spared, or "".
func (r *run) checkTimedJobs() string {
	e := &r.current
	spared := map[string]history.Hold{} // by job
	for _, h := range history.Holdings(r.observer.events()) {
		if first, ok := spared[h.Start.Name]; ok {
			return fmt.Sprintf("I36 a job of a member that was spared has run twice: %v, and %v", first.Start, h.Start)
		}
		survivor := slices.ContainsFunc(r.members, func(m *member) bool {
			return m.process.args.Process == h.Start.Process && e.fates[m] == survives
		})
		undoable := !e.undoable.IsZero() && !r.has(cluster) && !h.Start.At.Before(e.undoable)
		if !survivor || undoable || !h.Runs() && !h.End.At.After(e.began) {
			continue
		}
		if h.End.Kind == history.Loses {
			return fmt.Sprint("I36 a handler of a member that was spared is cancelled: ", h.End)
		}
		spared[h.Start.Name] = h
	}
	return ""
}
