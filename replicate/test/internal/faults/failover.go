//go:build linux

package faults

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

const steadyQueue = app.DrawnPrefix + "0"

// planSteadyLoad has each node publish single messages to one queue, at a pace that shows a pause of its confirms.
func (r *run) planSteadyLoad(dedup bourse.Dedup) {
	r.setUp.clients = 0
	q := bourse.Queue{Name: steadyQueue, MaxRetries: bourse.NoLimit, AckDeadline: bourse.MaxAckDeadline, Dedup: dedup}
	r.plan = app.Plan{
		Seed: r.Seed, Slots: r.setUp.brokers, Placed: r.has(placed), Pace: 10 * time.Millisecond,
		Queues: []app.Queue{{Queue: q, Method: app.Enqueue}},
	}
}

// failovers kills the leader of a queue Size times, and shuts the next one down as often. Its figures are the pauses of confirms in
// milliseconds. A group whose leader lives must hold no election.
func (r *run) failovers() {
	r.planSteadyLoad(bourse.Dedup{Window: time.Hour})
	r.provide()
	for _, m := range r.members {
		m.args.Config.KeepLeaders = true // balancing would count as elections
	}
	r.startLoad()
	pauses := map[string][]time.Duration{}
	for range r.Size {
		pauses["kill"] = append(pauses["kill"], r.depose(r.kill))
		if !slices.ContainsFunc(r.observer.events()[r.current.events:], isFastElection) {
			r.latef("a killed leader was not taken for dead")
		}
		pauses["shutdown"] = append(pauses["shutdown"], r.depose(r.stop))
		r.outcome.Faults["failover"] += 2
	}
	for kind, all := range pauses {
		slices.Sort(all)
		for _, percent := range []int{50, 99, 100} {
			r.outcome.Figures[fmt.Sprint(kind, " p", percent)] = all[(len(all)*percent+99)/100-1].Seconds() * 1000
		}
	}
	r.finish()
}

// depose ends the leader of the steady queue and starts it again. It returns the longest time that another node was without a confirm.
func (r *run) depose(end func(...*member)) time.Duration {
	r.current = r.newEpisode(fault{name: "failover", alone: true})
	leader := r.nodeOrAny(r.queueStats(steadyQueue).Leader)
	others := without(r.members, leader)
	began := time.Now()
	end(leader)
	r.awaitService(others, time.Now())
	var pause time.Duration
	for _, m := range others {
		pause = max(pause, longestPause(r.observer.events()[r.current.events:], history.Confirmed, m, began))
	}
	r.start(leader)
	r.heal()
	r.checkElections(r.current.statuses[leader].Node)
	return pause
}

// longestPause returns the longest time between two events of a kind at a member.
func longestPause(events []history.Event, kind history.Kind, m *member, last time.Time) (pause time.Duration) {
	for _, e := range events {
		if e.Member == m.args.Member && e.Kind == kind && e.At.After(last) {
			pause = max(pause, e.At.Sub(last))
			last = e.At
		}
	}
	return pause
}

// checkElections checks that only the groups of the node that has ended have had a new term in the episode.
func (r *run) checkElections(ended uint64) {
	before := map[int]history.Event{} // by group
	for i, e := range r.observer.events() {
		switch last := before[e.Group]; {
		case e.Kind != history.Leads || e.Name == last.Name:
		case i < r.current.events:
			before[e.Group] = e
		case last.Count != int(ended):
			r.latef("a group has held an election although its leader, node %d, was alive: %v", last.Count, e)
		}
	}
}

// replaceAll replaces Size nodes in turn, by machines with new ids and addresses. No call may fail. Its figure is the slowest confirm in
// milliseconds.
func (r *run) replaceAll() {
	r.planSteadyLoad(bourse.Dedup{})
	r.begin()
	first := len(r.observer.events())
	for range r.Size {
		r.current = r.newEpisode(fault{name: "replace", alone: true})
		r.join("")
		r.awaitSettled()
		r.dismiss(true, r.members[0])
		r.heal()
		r.outcome.Faults["replace"]++
	}
	r.finish()
	tried := map[string]time.Time{}
	var slowest time.Duration
	for _, e := range r.observer.events()[first:] {
		switch {
		case e.Kind == history.CallFailed && !strings.HasSuffix(e.Text, ": closed"): // that is ErrClosed, at the node which leaves
			r.failf("a call has failed: %v", e)
		case e.Kind == history.Tried:
			tried[e.Name] = e.At
		case e.Kind == history.Confirmed && !tried[e.Name].IsZero():
			slowest = max(slowest, e.At.Sub(tried[e.Name]))
		}
	}
	r.outcome.Figures["slowest confirm"] = slowest.Seconds() * 1000
}
