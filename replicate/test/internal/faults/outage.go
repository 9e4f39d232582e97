//go:build linux

package faults

// Orderly stops that cost the cluster its quorum, and what must become of the plain Subscribe loops after any fault.

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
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

// settleLoops fills the prefetch buffers of the slow loops, and waits until each loop goes on.
func (r *run) settleLoops() {
	if !r.has(loops) {
		return
	}
	const spare = 8 // keeps a buffer full for so many seconds
	since, consumers := time.Now(), r.workers()
	backlog := len(consumers) * (cmp.Or(r.plan.Loops.SlowPrefetch, app.DefaultPrefetch) + spare)
	topUp := app.Order{Verb: app.TopUpSlowLoop, Count: backlog}
	r.until("the slow loop has a backlog", settleLimit, func() bool { return r.call(consumers[0], topUp).Err == "" })
	for _, m := range consumers {
		r.until(fmt.Sprint("I45: the slow loop of ", m, " goes on"), serveLimit, func() bool {
			return r.observer.unserved(m.process, []string{app.SlowLoop}, since) == ""
		})
	}
	for _, queue := range []string{app.SlowLoop, app.QuickLoop} {
		r.until("I45: each loop is a consumer of "+queue+", and nobody else is", serveLimit, func() bool {
			reply := r.call(consumers[0], app.Order{Verb: app.CountConsumers, Queue: queue})
			return reply.Err == "" && reply.Count == len(consumers)
		})
	}
	r.awaitCount(consumers[0], app.QuickLoop, 0)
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
	voters := r.voterNodes()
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
		r.sendStop(m, pick(r, stopMethods...))
		stopping = append(stopping, m)
	}
	limit := shutdownLimit
	if !r.current.shutDown.IsZero() { // the manual lets a node that has finished keep voting for so long, here for one that hands over
		limit += 20 * time.Second
	}
	r.until("the nodes have shut down", limit, allEnded)
}
