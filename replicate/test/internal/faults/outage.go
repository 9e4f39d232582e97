//go:build linux

package faults

// Orderly stops that cost the cluster its quorum, and what must become of the plain Subscribe loops after any fault.

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// briefDeadline is an ack deadline that a fault can outlast.
const briefDeadline = 2 * lease

// drawLoops has random numbers of its own, like drawDurableJobs.
func (r *run) drawLoops() app.Loops {
	others := r.random
	defer func() { r.random = others }()
	r.random = rand.New(rand.NewPCG(r.Seed, math.MaxUint64-1))
	dead := bourse.DeadLetter{RoutingKey: app.DeadLetters}
	deadline := pick(r, bourse.DefaultDeadline, briefDeadline)
	return app.Loops{
		Quick:        bourse.Queue{Name: app.QuickLoop, DeadLetter: dead, MaxRetries: pick(r, bourse.NoRetry, 3)},
		Slow:         bourse.Queue{Name: app.SlowLoop, DeadLetter: dead, MaxRetries: bourse.NoRetry, AckDeadline: deadline},
		SlowPrefetch: pick(r, 0, 32),
	}
}

// clientLoop has NoRetry, so that the messages of a lost client do not become suspects, for which its other jobs would wait.
var clientLoop = bourse.Queue{Name: app.ClientLoop, DeadLetter: bourse.DeadLetter{RoutingKey: app.DeadLetters}, MaxRetries: bourse.NoRetry}

// settleLoops fills the prefetch buffers of the slow loops, and waits until each loop goes on. All messages that have failed so far are
// then in the history.
func (r *run) settleLoops() {
	since := time.Now()
	if r.plan.Loops.RunOnClients() {
		r.awaitSlowLoops(app.ClientLoop, r.clients(), app.ClientPrefetch, since)
	}
	if !r.has(loops) {
		return
	}
	consumers := filter(r.brokers(), func(m *member) bool { return m.slot != app.NoSlot })
	r.awaitSlowLoops(app.SlowLoop, consumers, cmp.Or(r.plan.Loops.SlowPrefetch, app.DefaultPrefetch), since)
	r.awaitOnlyConsumers(app.QuickLoop, consumers)
	r.awaitCount(consumers[0], app.QuickLoop, 0)
	r.awaitCount(consumers[0], app.DeadLetters, 0)
	r.wait(pollInterval) // the output of a real process is on its way
}

// awaitSlowLoops gives a queue a backlog, and waits until each of its consumers has got a message after a moment.
func (r *run) awaitSlowLoops(queue string, consumers []*member, prefetch int, since time.Time) {
	const spare = 8 // keeps a buffer full for so many seconds
	topUp := app.Order{Verb: app.TopUpSlowLoop, Queue: queue, Count: len(consumers) * (prefetch + spare)}
	r.until(queue+" has a backlog", settleLimit, func() bool { return r.call(consumers[0], topUp).Err == "" })
	for _, m := range consumers {
		r.until(fmt.Sprint("I45: the slow loop of ", m, " goes on"), serveLimit, func() bool {
			return r.observer.unserved(m.process, []string{queue}, since) == ""
		})
	}
	r.awaitOnlyConsumers(queue, consumers)
}

func (r *run) awaitOnlyConsumers(queue string, consumers []*member) {
	r.until("I45: each loop is a consumer of "+queue+", and nobody else is", serveLimit, func() bool {
		reply := r.call(consumers[0], app.Order{Verb: app.CountConsumers, Queue: queue})
		return reply.Err == "" && reply.Count == len(consumers)
	})
}

// checkLoops returns what has happened in the episode to the messages of the loops and should not have, or "".
func (r *run) checkLoops() string {
	if !r.has(loops) {
		return ""
	}
	wrong := history.CheckLoops(r.observer.events(), r.current.events, []string{app.QuickLoop, app.SlowLoop})
	slices.Sort(wrong)
	return strings.Join(samples(wrong), "\n")
}

// stopAllNodes shuts all nodes down, mostly while their clients go on.
func (r *run) stopAllNodes() {
	if r.has(real) || r.Duration > 0 || !r.oneIn(4) {
		r.outage(r.brokers(), r.drawDowntime())
		return
	}
	r.stop(r.clients()...) // an hour would cost too much CPU time with them
	r.outage(r.brokers(), r.skippable(2*bourse.DefaultDeadline))
	r.startShuffled(r.clients())
}

// restartMajority shuts down all nodes but one, or only a majority of the voters.
func (r *run) restartMajority() {
	voters := r.current.absences.voters
	victims := r.some(len(voters)/2+1, voters)
	if r.oneIn(2) {
		victims = without(r.brokers(), r.anyBroker())
	}
	r.outage(victims, r.drawDowntime())
}

// drawDowntime returns a time below or beyond each of a node's trust in its lease, the lease, and briefDeadline.
func (r *run) drawDowntime() time.Duration {
	return cmp.Or(r.Duration, pick(r, 0, lease/2, lease, briefDeadline)+r.draw(lease/2))
}

// outage shuts nodes down in a drawn order, and starts them in another. No job may count a failure, unless a node has come back late.
func (r *run) outage(nodes []*member, downtime time.Duration) {
	r.current.victims = nodes
	stopGap := pick(r, time.Millisecond, 100*time.Millisecond, 2*time.Second, lease)
	startGap := pick(r, 300*time.Millisecond, 2*time.Second, lease/2, 2*lease)
	if r.Duration > 0 { // the run is short, so it gets the hardest case: a node goes on without a quorum, and nothing excuses a failure
		stopGap = lease
		startGap = time.Second
		r.current.trouble = noTrouble
	}
	r.stopInTurn(r.some(len(nodes), nodes), stopGap)
	r.last(downtime)
	for _, m := range r.some(len(nodes), nodes) {
		r.wait(r.draw(startGap))
		r.start(m)
	}
	if !r.current.absences.noted {
		for _, m := range r.brokers() {
			r.current.fates[m] = noFailure
		}
	}
}

// stopInTurn shuts nodes down with drawn gaps, in which the one before may not have ended. The last ones have no majority, and must not
// wait for one.
func (r *run) stopInTurn(nodes []*member, longestGap time.Duration) {
	var stopping []*member
	allEnded := func() bool {
		stopping = filter(stopping, func(m *member) bool {
			if m.alive() {
				return true
			}
			if exit := r.ended(m); exit.Reason != app.Stopped {
				r.judgeExit(m, exit)
			}
			return false
		})
		return len(stopping) == 0
	}
	for _, m := range nodes {
		next := time.Now().Add(r.draw(longestGap))
		for allEnded(); time.Now().Before(next); allEnded() {
			r.wait(min(time.Until(next), pollInterval))
		}
		r.sendStop(m, pick(r, app.Close, app.Shutdown, app.ServersFirst))
		stopping = append(stopping, m)
	}
	r.until("the nodes have shut down", shutdownLimit, allEnded)
}

// sparePrefetched is a scenario without workloads, in which one of three nodes has prefetched messages that must not fail. First its peers
// and then the node itself shut down, and all restart. Then only its peers restart, for longer than it trusts its lease.
func (r *run) sparePrefetched() {
	r.setUp.clients = 0
	r.provide()
	r.startShuffled(r.members)
	r.awaitSettled()
	for _, stopsToo := range []bool{true, false} {
		holder := pick(r, r.members...)
		r.succeed(holder, app.Order{Verb: app.Prefetch})
		victims := without(r.members, holder)
		r.stop(victims...)
		if stopsToo {
			r.last(3 * time.Second) // a leader steps down, so that its last commands are not even in its own log
			r.stop(holder)
			victims = r.members
		} else {
			r.last(8 * time.Second)
		}
		r.startShuffled(victims)
		r.awaitSettled()
		if unharmed := r.succeed(holder, app.Order{Verb: app.CountUnharmed}).Count; unharmed != app.Prefetched {
			r.failf("I46: %d of %d prefetched messages are ready without a failure, after a restart of %v", unharmed, app.Prefetched, victims)
		}
		r.outcome.Faults["outage"]++
	}
	r.stopAll()
}
