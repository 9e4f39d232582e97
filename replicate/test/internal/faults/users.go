//go:build linux

package faults

// The faults of users' own code. No sound job may die or starve of them, and the problem list and the log must name each while it lasts.

import (
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

const (
	// problemLimit is how soon a problem must appear after the effect of a fault, and go after its end.
	problemLimit = 5 * time.Minute
	// soundJobs is how many sound jobs are enqueued at a time. They outnumber the handlers of a process.
	soundJobs = 10
)

// userFault carries out a fault that leaves that many dead letters. The other workloads are calm meanwhile, since minutes pass.
func (r *run) userFault(dead int, f func()) {
	judge := r.brokers()[0]
	before := r.deadUserJobs()
	r.requireNoUserProblem()
	r.setMode(func(m *app.Mode) {
		m.Calm = true
		m.Faulty = true
	})
	f()
	r.setMode(func(m *app.Mode) {
		m.Faulty = false
		m.BrokenWorker = 0
	})
	r.awaitCount(judge, app.UserJobs, 0)
	r.awaitCount(judge, app.UserPlain, 0)
	if died := r.deadUserJobs() - before; died != dead {
		r.failf("I39: %d jobs have died, want %d", died, dead)
	}
	if !r.everySeconds(func() bool { return len(r.userProblems()) == 0 }) {
		r.failf("I40: the problems %+v outlast their cause by %v", r.userProblems(), problemLimit)
	}
	r.setMode(func(m *app.Mode) { m.Calm = false })
}

func (r *run) deadUserJobs() int {
	return r.succeed(r.brokers()[0], app.Order{Verb: app.CountLeft, Queue: app.UserDead}).Count
}

// everySeconds is within for problemLimit, and looks less often.
func (r *run) everySeconds(ok func() bool) bool {
	return r.within(r.limit(problemLimit), func() bool {
		if ok() {
			return true
		}
		r.wait(3 * time.Second)
		return false
	})
}

// userProblems returns what the brokers list for the queues of these faults.
func (r *run) userProblems() (all []bourse.JobProblem) {
	for _, m := range r.brokers() {
		for _, p := range r.survey(m).JobProblems {
			if p.Queue == app.UserJobs || p.Queue == app.UserPlain {
				all = append(all, p)
			}
		}
	}
	return all
}

func (r *run) requireNoUserProblem() {
	all := r.userProblems()
	if time.Since(r.kindHandled) < problemLimit { // The other workers' reports show again if a fault ends the process that has refuted them.
		all = slices.DeleteFunc(all, func(p bourse.JobProblem) bool { return p.Reason == "unknown_kind" })
	}
	if len(all) > 0 {
		r.failf("I40: there are problems without a fault: %+v", all)
	}
}

// awaitUserProblem calls meanwhile until a broker lists a problem, and some process has logged a warning about its queue.
func (r *run) awaitUserProblem(reason, queue string, meanwhile func()) {
	listed := func(p bourse.JobProblem) bool { return p.Reason == reason && p.Queue == queue }
	logged := func(e history.Event) bool {
		return e.Kind == history.Log && !strings.Contains(e.Text, "level=INFO") && strings.Contains(e.Text, "queue="+queue)
	}
	wasListed := false
	if !r.everySeconds(func() bool {
		wasListed = wasListed || slices.ContainsFunc(r.userProblems(), listed)
		meanwhile()
		return wasListed && (slices.ContainsFunc(r.observer.events()[r.current.events:], logged) || r.warningStands(reason, queue))
	}) {
		r.failf("I40: the problem %s is not listed and logged within %v; listed: %v", reason, problemLimit, wasListed)
	}
}

// warningStands reports whether a running broker has logged the beginning of a problem, and not its end. It looks once a minute, so two
// faults in a row may get one warning.
func (r *run) warningStands(reason, queue string) bool {
	stands := map[int]bool{} // by process
	for _, e := range r.observer.events() {
		if e.Kind == history.Log && strings.Contains(e.Text, "queue="+queue+" problem="+reason) {
			stands[e.Process] = !strings.Contains(e.Text, "level=INFO")
		}
	}
	return slices.ContainsFunc(r.brokers(), func(m *member) bool { return stands[m.process.args.Process] })
}

func (r *run) enqueueUserJobs(queue, first string, sound int) {
	r.succeed(r.brokers()[0], app.Order{Verb: app.EnqueueUserJobs, Queue: queue, Step: first, Count: sound})
}

// runSoundJobs checks that sound jobs get done, while that many faulty ones stay in the queue.
func (r *run) runSoundJobs(faulty int) {
	r.enqueueUserJobs(app.UserJobs, "", soundJobs)
	left := 0
	if !r.within(r.limit(serveLimit), func() bool {
		left = r.succeed(r.brokers()[0], app.Order{Verb: app.CountLeft, Queue: app.UserJobs}).Count
		return left <= faulty
	}) {
		r.failf("I39: %d sound jobs starve", left-faulty)
	}
}

func (r *run) killingJob() { r.killingJobAnd(func() {}) }

// killingJobAnd calls then when that job and the sound ones are enqueued.
func (r *run) killingJobAnd(then func()) {
	requireFewDeaths := func() {
		// A crash does not end the job if a sound suspect runs beside it, so there may be one more.
		if deaths := r.current.poisonings; deaths > app.UserCrashes+1 {
			r.failf("I39: the job has killed %d processes", deaths)
		}
	}
	r.userFault(1, func() {
		// The job may kill the process before it has its confirm.
		r.call(r.brokers()[0], app.Order{Verb: app.EnqueueUserJobs, Queue: app.UserJobs, Step: app.KillingJob, Count: soundJobs})
		then()
		r.awaitUserProblem("crash_suspect", app.UserJobs, requireFewDeaths)
	})
	requireFewDeaths()
}

// crashLoop deploys a release that crashes by itself to all members with workloads, and rolls it back. The loop outlasts the wait of a job
// after its second crash.
func (r *run) crashLoop() {
	workers := filter(r.members, func(m *member) bool { return m.slot != app.NoSlot })
	deploy := func(bad bool) {
		r.kill(workers...)
		r.setMode(func(m *app.Mode) { m.BadRelease = bad })
		r.startShuffled(workers)
	}
	length := 90*time.Second + r.draw(30*time.Second)
	backoff := 4*time.Second + r.draw(8*time.Second)
	r.sayf("the release crashes for %v", length)
	deploy(true)
	for end := time.Now().Add(length); time.Now().Before(end); {
		r.wait(backoff)
		r.startShuffled(filter(workers, func(m *member) bool { return m.down }))
	}
	r.sayf("the release is rolled back")
	deploy(false)
}

// rollbackLimit is how soon after a rollback the sound jobs must be done.
const rollbackLimit = 2 * time.Minute

func (r *run) badRelease() {
	requireNoBlame := func() {
		for _, p := range r.userProblems() {
			if strings.Contains(p.Detail, "ends its process") {
				r.failf("I39: a sound job is blamed for the release: %+v", p)
			}
		}
	}
	r.userFault(0, func() {
		r.enqueueUserJobs(app.UserJobs, "", soundJobs)
		r.crashLoop()
		end := time.Now().Add(r.limit(rollbackLimit))
		// Nodes that restart renew the leases of dead clients. The second crash of a job may then count only after the rollback, or never.
		if !r.has(cluster | clients) {
			r.awaitUserProblem("crash_suspect", app.UserJobs, requireNoBlame)
		}
		left := 0
		if !r.within(time.Until(end), func() bool {
			left = r.succeed(r.brokers()[0], app.Order{Verb: app.CountLeft, Queue: app.UserJobs}).Count
			if left > 0 {
				requireNoBlame()
				r.wait(time.Second)
			}
			return left == 0
		}) {
			r.failf("I39: %d sound jobs have not run within %v of the rollback", left, r.limit(rollbackLimit))
		}
	})
}

// badReleaseAndKillingJob has no limit for the sound jobs, since one that runs beside the killing job gets a third crash.
func (r *run) badReleaseAndKillingJob() { r.killingJobAnd(r.crashLoop) }

func (r *run) hangingJob() {
	r.userFault(0, func() {
		r.enqueueUserJobs(app.UserJobs, app.HangingJob, 0)
		r.awaitUserProblem("handler_stuck", app.UserJobs, func() {})
		r.wait(40 * time.Second * time.Duration(min(r.plan.Slots, 2))) // further ack deadlines pass
		r.runSoundJobs(1)
	})
}

func (r *run) failingJobs() {
	r.userFault(0, func() {
		for range soundJobs {
			r.enqueueUserJobs(app.UserJobs, app.FailingJob, 0)
		}
		r.awaitUserProblem("jobs_failing", app.UserJobs, func() {})
		r.runSoundJobs(soundJobs)
	})
}

func (r *run) unknownKind() {
	r.userFault(0, func() {
		r.enqueueUserJobs(app.UserJobs, app.RenamedJob, 0)
		r.awaitUserProblem("unknown_kind", app.UserJobs, func() {})
		r.runSoundJobs(1)
		deployed := r.anyWorker()
		r.setMode(func(m *app.Mode) { // The job may have come to rest, from which only a new worker wakes it.
			m.Faulty = false
			m.NewWorker = deployed.args.Member
		})
	})
	r.setMode(func(m *app.Mode) { m.NewWorker = 0 })
	r.kindHandled = time.Now()
}

func (r *run) brokenWorker() {
	r.userFault(0, func() {
		broken, before := r.anyWorker(), r.deadUserJobs()
		r.setMode(func(m *app.Mode) { m.BrokenWorker = broken.args.Member })
		r.awaitUserProblem("worker_failing", app.UserPlain, func() {
			if died := r.deadUserJobs() - before; died > 0 {
				r.failf("I39: the broken worker has killed %d sound jobs", died)
			}
			r.enqueueUserJobs(app.UserPlain, "", soundJobs)
		})
	})
}

// healthyJobs is no fault: sound jobs, and a retry among them, must cause no problem.
func (r *run) healthyJobs() {
	r.userFault(0, func() {
		for end := time.Now().Add(3 * time.Minute); time.Now().Before(end); r.wait(20 * time.Second) {
			r.enqueueUserJobs(app.UserJobs, app.FlakyJob, soundJobs)
			r.requireNoUserProblem()
		}
	})
}

func (r *run) awaitCount(m *member, queue string, want int) {
	if !r.withinBehindSuspects(r.limit(settleLimit), &queue, func() bool {
		reply := r.call(m, app.Order{Verb: app.CountLeft, Queue: queue})
		return reply.Err == "" && reply.Count == want
	}) {
		r.hangf("not within %v: the queue %s has %d messages", r.limit(settleLimit), queue, want)
	}
}
