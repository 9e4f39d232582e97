//go:build linux

package faults

// A scheduler that replaces pods as fast as their probes allow. It knows nothing but readiness, liveness and the result of preStop.

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
)

// deployment describes the pods of the scenario "scheduler".
type deployment struct {
	Pods, Voters int
	Replicas     int  // Config.Replicas
	Named        bool // the pods set Config.Name
}

const (
	// podReplaceAfter is Config.ReplaceAfter. Ten minutes for each pod without a name would cost too much CPU time.
	podReplaceAfter = 15 * time.Second
	// shortestSchedule is the Size of a run that must cost little. It has a light load, and deletes both its pods at once.
	// They return at once, and only the first is empty.
	shortestSchedule = 2
	// longestAway is how long a pod may take to come back.
	longestAway = 6 * time.Second
	// replacementLimit bounds the time from the turn of a pod until all are ready again.
	replacementLimit = longestAway + podReplaceAfter + 3*lease
	// shutdownLimit bounds the shutdown of a pod, and unreadyLimit how long one that has been ready may be unready.
	shutdownLimit = 2 * lease
	unreadyLimit  = lease
)

// pod is a member as the scheduler sees it. At most one of preStop, stopping and returns is set.
type pod struct {
	*member
	readyAt  time.Time        // when its process last passed the readiness probe; zero if it never has
	preStop  <-chan app.Reply // the hook is running
	stopping time.Time        // since when it shuts down
	returns  time.Time        // it is away until then
}

func (p *pod) terminating() bool {
	return p.preStop != nil || !p.stopping.IsZero() || !p.returns.IsZero()
}

// scheduler is the state of the scenario.
type scheduler struct {
	*run
	pods       []*pod
	freeIPs    []netip.Addr // of pods that have ended
	majorities majorities
}

// schedule replaces Size pods under load.
func (r *run) schedule() {
	r.deployPods()
	s := &scheduler{run: r, majorities: majorities{}}
	for _, m := range r.brokers() {
		s.pods = append(s.pods, &pod{member: m})
	}
	r.current = episode{outlasted: true} // a pod that comes back late may have been replaced
	s.awaitReady(1)
	for left := r.Size; left > 0; {
		evicted := s.evict(left)
		began := time.Now()
		s.awaitReady(evicted)
		took := time.Since(began).Seconds() / float64(evicted)
		r.outcome.noteMost("slowest replacement, s", took)
		r.outcome.Faults["replacement"] += evicted
		left -= evicted
	}
	r.heal()
	r.finish()
}

// deployPods starts the cluster of the spec.
func (r *run) deployPods() {
	d := r.Deployment
	r.setUp.brokers = d.Pods
	r.drawPlan()
	// An empty volume rightly loses a queue with one replica.
	for i := range r.plan.Queues {
		if q := &r.plan.Queues[i]; q.Replicas == 1 {
			q.Replicas = 0
		}
	}
	r.plan.Durable.Queue.Replicas = 0
	if r.Size == shortestSchedule {
		r.plan = app.Plan{Seed: r.Seed, Slots: 1, Servers: r.plan.Servers, Placed: r.plan.Placed, Queues: r.plan.Queues[:1]}
	}
	r.churns = r.churns && d.Replicas < d.Pods
	r.provide()
	r.voters = d.Voters
	for i, m := range r.brokers() {
		c := &m.args.Config
		c.Expect = d.Voters
		c.Replicas = d.Replicas
		c.ReplaceAfter = podReplaceAfter
		if d.Named {
			c.Name = fmt.Sprint("pod-", i)
		}
	}
	r.startLoad()
}

// evict takes away one pod, as a disruption budget allows, or deletes several at once. It returns how many, which is at most limit.
func (s *scheduler) evict(limit int) int {
	count := min(limit, pick(s.run, 1, 1, 1, 1, 1, 2, 2, len(s.pods)))
	if s.Size == shortestSchedule {
		count = shortestSchedule
	}
	s.burst(s.members...)
	for _, i := range s.random.Perm(len(s.pods))[:count] {
		p := s.pods[i]
		switch way := s.random.IntN(4); {
		case count > 1 || way == 0:
			s.sayf("run the preStop hook of %v", p)
			p.preStop = s.send(p.member, app.Order{Verb: app.ReserveStop, Timeout: time.Duration(count) * replacementLimit})
		case way == 1: // from here on only readiness protects the majority
			s.terminate(p)
		case way == 2:
			s.kill(p.member)
			s.gone(p, true)
		default: // its machine vanishes, so the others notice nothing for some seconds
			s.cutOff([]*member{p.member}, s.members)
			s.kill(p.member)
			s.gone(p, false)
		}
	}
	return count
}

func (s *scheduler) terminate(p *pod) {
	p.stopping = time.Now()
	s.sendStop(p.member, pick(s.run, app.Shutdown, app.ServersFirst))
}

// gone notes that the process of a pod has ended, and whether its address can be used again.
func (s *scheduler) gone(p *pod, recycled bool) {
	if recycled {
		s.freeIPs = append(s.freeIPs, p.args.IP)
	}
	away := s.draw(pick(s.run, time.Millisecond, longestAway))
	if s.Size == shortestSchedule {
		away = 0
	}
	*p = pod{member: p.member, returns: time.Now().Add(away)}
}

// recreate starts a pod again, with its volume or an empty one, at a new address or at one that some pod had before.
func (s *scheduler) recreate(p *pod) {
	if s.Size == shortestSchedule && s.outcome.Figures["empty volumes"] == 0 || s.Size != shortestSchedule && !s.oneIn(3) {
		s.empty(p.member)
		s.outcome.Figures["empty volumes"]++
	}
	if len(s.freeIPs) > 0 && s.oneIn(2) {
		i := max(0, len(s.freeIPs)-1-s.random.IntN(2))
		p.args.IP = s.freeIPs[i]
		s.freeIPs = slices.Delete(s.freeIPs, i, i+1)
		s.outcome.Figures["recycled addresses"]++
	} else {
		p.args.IP = s.world.NewMachine()
	}
	p.args.Config.Listen = raftAddress(p.args.IP.String())
	p.returns = time.Time{}
	s.publishNames()
	s.start(p.member)
}

// awaitReady plays the controller until all pods are ready, and checks the majorities at each step.
func (s *scheduler) awaitReady(evicted int) {
	limit := time.Duration(evicted) * replacementLimit
	s.until("all pods are ready again", limit, func() bool {
		all := true
		for _, p := range s.pods {
			s.advance(p)
		}
		statuses := map[*member]*app.Status{}
		for _, p := range s.pods {
			if p.alive() {
				statuses[p.member] = s.status(p.member)
			}
			all = s.probe(p, statuses[p.member]) && all
		}
		if lost := s.majorities.check(statuses); lost != "" {
			s.failf("a majority is lost: %s", lost)
		}
		return all
	})
}

// advance takes a pod that is being replaced to its next stage, if that is due.
func (s *scheduler) advance(p *pod) {
	switch {
	case len(p.preStop) > 0:
		if reply := <-p.preStop; reply.Err != "" {
			s.failf("the preStop hook of %v has failed: %s", p, reply.Err)
		}
		p.preStop = nil
		s.terminate(p)
	case !p.stopping.IsZero() && !p.alive():
		if exit := s.ended(p.member); exit.Reason != app.Stopped {
			s.judgeExit(p.member, exit)
		}
		s.gone(p, true)
	case !p.stopping.IsZero() && time.Since(p.stopping) > shutdownLimit:
		s.failf("%v has not shut down within %v", p, shutdownLimit)
	case !p.returns.IsZero() && time.Now().After(p.returns):
		s.recreate(p)
	}
}

// probe reports whether a pod counts as available. status is nil if it has no process.
func (s *scheduler) probe(p *pod, status *app.Status) bool {
	if p.readyAt.Before(p.started) { // the supervisor has restarted it
		p.readyAt = time.Time{}
	}
	switch {
	case p.terminating() || status == nil:
		return false
	case status.Ready:
		p.readyAt = time.Now()
	case p.readyAt.IsZero():
	case !status.Live:
		s.sayf("%v fails its liveness probe", p)
		s.kill(p.member)
		s.start(p.member)
	case time.Since(p.readyAt) > unreadyLimit:
		s.failf("%v has been serving, and has turned unready: %s", p, status.WhyNotReady)
	}
	return status.Ready
}
