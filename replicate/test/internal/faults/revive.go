//go:build linux

package faults

import (
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// revive takes two of three replicas from a queue, revives all queues that have stopped, and lets the two nodes come back.
//
// A revival may lose what the survivor lacks, and the checkers allow no loss. So the two nodes lose each other first: from then on nothing
// is committed without the survivor. Once their leases are over they meet again, as a majority of the old replicas. Only a transient
// message may be lost, since its confirm does not wait for a commit.
func (r *run) revive() {
	r.withoutChurn(func() {
		r.current.stats = r.survey(r.brokers()[0])
		queue, lost := r.drawRevival()
		if lost == nil {
			r.notef("no queue can lose its majority while the voters keep theirs")
			return
		}
		r.current.victims = lost
		rest := without(r.brokers(), lost...)
		reunite := r.cutOff(lost[:1], lost)
		r.wait(3 * time.Second)
		began := time.Now()
		r.burst(r.members...)
		r.wait(r.draw(12 * time.Millisecond))
		restore := r.cutOff(lost, r.members)
		cut := time.Now()
		killed := r.some(r.random.IntN(3), lost)
		r.kill(killed...)

		r.untilEach(rest, "it is ready", serveLimit, func(s *app.Status) bool { return s.Ready })
		r.until(fmt.Sprint("the queue ", queue, " is stopped"), serveLimit, func() bool { return r.isStopped(rest[0], queue) })
		r.armRevivalSteps(rest)
		r.reviveAll(queue, rest)
		r.observer.note(nil, history.Event{Kind: history.Revived, Count: int(time.Since(began).Milliseconds()) + 1})

		r.wait(lease - time.Since(cut))
		reunite()
		r.startShuffled(killed)
		r.armRevivalSteps(lost)
		for range 3 {
			r.wait(2 * time.Second)
			r.burst(r.members...)
		}
		restore()
		r.awaitSettled()
		for _, m := range r.brokers() {
			m.process.Send(app.Order{Verb: app.DieAt})
		}
	})
}

// drawRevival returns a queue with three replicas, and two of its nodes without which the voters keep their majority.
func (r *run) drawRevival() (queue string, lost []*member) {
	voters := r.status(r.brokers()[0]).Inside.Groups[0]
	for range 20 {
		queue = pick(r, r.plan.Queues...).Name
		hosts := r.nodes(r.queueStats(queue).Nodes...)
		if len(hosts) != 3 {
			continue
		}
		lost = r.some(2, hosts)
		if r.keepsMajority(voters, lost) {
			return queue, lost
		}
	}
	return "", nil
}

func (r *run) isStopped(witness *member, queue string) bool {
	return slices.Contains(r.survey(witness).Cluster.Stopped, queue)
}

// armRevivalSteps makes some of the nodes die at a drawn step of a revival.
func (r *run) armRevivalSteps(nodes []*member) {
	for _, m := range nodes {
		if step := pick(r, "", "stopped", "linked", "continued", "saved"); step != "" {
			r.sayf("%v will die at the step %q", m, step)
			m.process.Send(app.Order{Verb: app.DieAt, Step: step})
		}
	}
}

// diedAtStep may add a power cut to such a death.
func (r *run) diedAtStep(m *member) {
	if r.has(powerCuts) && r.oneIn(2) {
		r.note(history.PowerFails, m)
		m.volume.CutPower()
	}
}

// reviveAll is an operator who repeats the revival until the queue works, and no other can be revived. A node may be killed meanwhile.
func (r *run) reviveAll(queue string, nodes []*member) {
	r.sayf("revive %s and the other stopped queues", queue)
	if r.oneIn(2) {
		r.send(pick(r, nodes...), app.Order{Verb: app.Revive, Timeout: r.limit(serveLimit)})
		r.wait(r.draw(pick(r, 20*time.Millisecond, 3*lease/2)))
		victim := pick(r, nodes...)
		r.kill(victim)
		r.start(victim)
	}
	r.until("the queues are revived", settleLimit, func() bool {
		operator := pick(r, nodes...)
		reply := r.call(operator, app.Order{Verb: app.Revive, Timeout: r.limit(serveLimit)})
		r.sayf("%v has carried out %d plans: %q", operator, reply.Count, reply.Err)
		return reply.Err == "" && reply.Count == 0 && !r.isStopped(operator, queue)
	})
}
