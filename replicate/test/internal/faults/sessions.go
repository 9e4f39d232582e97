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
	end := r.killAndCutPower
	if !r.oneIn(3) || !r.has(powerCuts) || r.setUp.role == app.Shared {
		end = pick(r, r.stop, r.kill)
	}
	victims := r.some(len(r.brokers()), r.brokers())
	if r.setUp.role == app.Shared {
		victims = []*member{r.owner()}
	}
	victims = victims[:min(3, len(victims))]
	spared := without(r.members, victims...)
	r.current.victims = victims
	if r.has(cluster) {
		spared = r.clients() // only they are sure to get timed jobs
	}
	outage := longestOutage
	if r.has(real) { // a process takes seconds to start on a busy computer
		outage /= 2
	}
	r.awaitBusy(spared)
	for _, m := range victims {
		r.awaitSafeToStop(m)
		r.burst(r.members...)
		end(m)
		r.last(pick(r, r.draw(outage), outage))
		r.startUntilReady(m)
	}
}

// loseClient kills a busy client, cuts it off or suspends it, and may restart the servers meanwhile. Its handlers must end in time, and its
// jobs must start elsewhere.
func (r *run) loseClient() {
	m := r.strike(r.awaitBusy(r.clients()))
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
	r.wait(time.Until(lost.Add(history.TrustPeriod + r.slack())))
	if running := r.runningJobs(m); len(running) > 0 && !suspended {
		r.latef("I34 %v still runs %s, %v after it was cut off", m, running[0].Start.Name, time.Since(lost))
	}
	for _, job := range jobs {
		startedElsewhere := func(h history.Hold) bool {
			return h.Start.Name == job && h.Start.At.After(lost) && h.Start.Member != m.args.Member
		}
		for !slices.ContainsFunc(history.Holdings(r.observer.events()), startedElsewhere) {
			over := time.Since(leaseBegan()) - r.limit(requeueLimit)
			if over > 0 && over > history.SuspectsDelay(r.observer.events(), r.rules, app.TimedQueue) {
				r.hangf("I35 the job %s of %v has not come back, %v after its lease began", job, m, time.Since(leaseBegan()))
			}
			r.wait(pollInterval)
		}
	}
	r.outcome.noteMost("slowest return of a lost client's job, s", time.Since(leaseBegan()).Seconds())
	restore()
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
	group := int(r.queueStats(app.TimedQueue).Shard)
	for _, e := range r.observer.events()[r.current.events:] {
		if e.Kind == history.Leads && e.Group == group && e.At.After(last) && renewals < maxRenewals {
			last = e.At
			renewals++
		}
	}
	return last
}

// restartBrokersBeside returns when all members but a lost client are ready again.
func (r *run) restartBrokersBeside(lost *member) {
	r.wait(r.draw(lease / 2))
	pick(r, r.kill, r.stop)(r.brokers()...)
	r.startShuffled(r.brokers())
	r.untilEach(without(r.members, lost), "it is ready", serveLimit, func(s *app.Status) bool { return s.Ready })
}

// slowLink sends a client a job whose transfer takes longer than a lease.
func (r *run) slowLink() {
	r.succeed(r.anyClient(), app.Order{Verb: app.ReceiveSlowly})
}

// expireTokens denies the clients new tokens until their sessions have ended.
func (r *run) expireTokens() {
	defer r.hinder(r.clients()...)()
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
