//go:build linux

package faults

// What must hold after each fault:
//
//   - Within three leases all processes publish again, and what was confirmed then reaches its consumers. The nodes agree on their members
//     and list no problem. In real time, only a hang fails. While replicas keep moving, messages have 4.25 leases if there are clients
//     (I35).
//   - No process has ended by itself, except once after it has found its data stale or corrupt. No node has discarded good data.
//   - The jobs of the processes that were spared have kept running. The long job of a killed process counts one failure, and after a
//     shutdown none. A client is spared if its server is back within half a lease, or if another takes over.
//   - Subscribe loops and their acks hold (I45 to I47). A node excuses a failure only if it was away while the others had a quorum, for its
//     lease or until an ack deadline; absences.go works that out from the faults.
//   - No client has taken its broker for another one. A scripted run restores and empties a broker, which its clients must notice.
//   - Queues that kept their majority went on, brokers stayed within their memory limit, and no live node was taken for dead.

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/seam"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// episode is one fault, from its beginning until all has healed.
type episode struct {
	fault
	trouble trouble
	events  int // the length of the history at its beginning
	began   time.Time

	// How things were before.
	stats    *bourse.Stats
	statuses map[*member]*app.Status
	jobs     map[*member]longJob

	victims    []*member // trouble may strike them in particular, and they may come back without their data if the fault destroys data
	fates      map[*member]fate
	absences   absences
	outlasted  bool // Config.ReplaceAfter
	canaries   bool // their queues are declared
	looksDead  bool // the port of a live node may refuse a majority, which cannot tell that from a dead process
	ends       int  // of processes
	poisonings int
	undoable   time.Time // a power cut may undo the deliveries from then on; zero if there is none

	shutDown time.Time // the first Shutdown of a node beside spares, after which votes may move; zero if there was none
	late     []*member // they were started so long after that, that the cluster may have gone on without them
}

// fate is the expected effect of a fault on the jobs of a member. If a member has no fate, only the general checks of messages apply.
type fate string

const (
	survives   fate = "keep running"
	noFailure  fate = "count no failure"
	oneFailure fate = "count one failure"
)

func (r *run) newEpisode(f fault) episode {
	e := episode{fault: f, statuses: map[*member]*app.Status{}, jobs: map[*member]longJob{}, fates: map[*member]fate{}}
	if !f.alone {
		e.trouble = pick(r, troubles...)
	}
	e.stats = r.survey(pick(r, r.brokers()...))
	for _, m := range r.members {
		e.statuses[m] = r.status(m)
		e.jobs[m] = r.observer.job(m.process)
	}
	e.events = len(r.observer.events())
	e.began = time.Now()
	return e
}

// strikes says that a fault which the set-up tolerates hits one member. Those that do not depend on that member must be spared.
func (r *run) strikes(victim *member, its fate) {
	r.current.victims = []*member{victim}
	serves := victim.volume != nil && (victim.args.Role != app.Shared || r.observer.owns(victim.process))
	for _, m := range without(r.members, victim) {
		if !serves || m.args.Role == app.Node {
			r.current.fates[m] = survives
		}
	}
	if its != "" {
		r.current.fates[victim] = its
	}
}

// allFare gives all members the same fate.
func (r *run) allFare(f fate) {
	for _, m := range r.members {
		r.current.fates[m] = f
	}
}

// heal waits until all members work, consumers have taken what was confirmed before, and no node has a problem.
func (r *run) heal() {
	since := time.Now()
	r.untilEach(r.members, "it is ready", serveLimit, func(s *app.Status) bool { return s.Ready })
	r.awaitService(r.members, since)
	r.outcome.SlowestHeal = max(r.outcome.SlowestHeal, time.Since(since))
	r.awaitConsumed(since)
	for _, m := range r.members {
		if m.slot != app.NoSlot {
			r.awaitLongJob(m)
		}
		m.mayEnd = false
	}
	r.awaitSettled()
	r.settleLoops()
	r.settleTransient()
}

// awaitConsumed waits until consumers have taken what was confirmed before a moment.
func (r *run) awaitConsumed(before time.Time) {
	limit := serveLimit
	if r.churns && len(r.clients()) > 0 { // moves change leaders every few seconds, so a lost client may get all its renewals
		limit = maxRenewals*lease + requeueLimit
	}
	if !r.withinAfterSuspects(r.limit(limit), func() bool { return r.observer.firstOpen(before) == "" }) {
		r.failf("I1 or I21: %s was confirmed, and has reached no consumer", r.observer.firstOpen(before))
	}
}

// awaitLongJob waits until a member runs its long job. That job never ends, so all crashes count for it. As a suspect it starts only when
// no suspect of another queue has the process to itself.
func (r *run) awaitLongJob(m *member) {
	runs := func() bool {
		job := r.observer.job(m.process)
		return job.runs() && (r.current.fates[m] != oneFailure || job != r.current.jobs[m])
	}
	behindOthers := func(stats *bourse.Stats) bool {
		suspected := func(held bool) bool {
			return slices.ContainsFunc(stats.JobProblems, func(p bourse.JobProblem) bool {
				return p.Reason == "crash_suspect" && strings.HasPrefix(p.Queue, "held") == held
			})
		}
		return suspected(true) && suspected(false)
	}
	if !r.withinWhile(r.limit(serveLimit), behindOthers, runs) {
		r.failf("not within %v: %v runs its long job", r.limit(serveLimit), m)
	}
}

// awaitService waits until each stream of each of the members has made a successful call that began after a moment. A suspect
// holds up its message group, so a publisher may take longer if that group is full.
func (r *run) awaitService(members []*member, since time.Time) {
	members = filter(members, func(m *member) bool { return m.slot != app.NoSlot })
	var burst time.Time
	var lagging *member
	var laggingStream string
	served := func() bool {
		members = filter(members, func(m *member) bool {
			streams := r.plan.StreamNames()
			if r.plan.HasRounds(m.args.Role, m.slot) {
				streams = append(streams, app.RoundStream)
			}
			if r.has(transient) {
				streams = append(streams, app.TransientStreams...)
			}
			stream := r.observer.unserved(m.process, streams, since)
			if stream != "" {
				lagging = m
				laggingStream = stream
			}
			return stream != ""
		})
		if time.Since(burst) > 2*time.Second {
			burst = time.Now()
			r.burst(members...)
		}
		return len(members) == 0
	}
	if r.within(r.limit(serveLimit-time.Since(since)), served) {
		return
	}
	blocked := func(stats *bourse.Stats) bool { return suspectsFillGroup(stats, laggingStream) }
	if !r.mayBlockOnGroups(laggingStream) || !blocked(r.survey(lagging)) || !r.withinWhile(r.limit(serveLimit), blocked, served) {
		r.failf("I21: the stream %s of %v does not work again within %v", laggingStream, lagging, r.limit(serveLimit))
	}
	r.outcome.Figures["waits of publishers behind a suspect"]++
}

// awaitSettled waits until all nodes agree that exactly they are the members, that enough of them vote, and that there is no problem.
func (r *run) awaitSettled() {
	if !r.has(cluster) {
		return
	}
	nodes := r.brokers()
	clusters := map[uint64]bool{}
	r.untilEach(nodes, "the cluster has settled", settleLimit, func(s *app.Status) bool {
		if table := s.Inside.Table; table != nil {
			clusters[table.Cluster] = true
		}
		if len(clusters) > 1 {
			r.failf("there are two clusters")
		}
		voters := 0
		for _, m := range s.Cluster.Members {
			if m.State != engine.MemberUp || m.Change != "" {
				return false
			}
			if m.Role == engine.RoleVoter {
				voters++
			}
		}
		// A node that has rejoined is up, and has its vote back, some seconds before its replicas are rebuilt.
		if slices.ContainsFunc(s.Inside.Groups, func(g seam.Group) bool { return g.ID != 1 && (!g.Intact || len(g.Voters)%2 == 0) }) {
			return false
		}
		// A zone may have a majority of the voters, until a spare of another zone has been up for some time.
		problem := slices.ContainsFunc(s.Cluster.Problems, func(p engine.Problem) bool { return p.Kind != "at_risk" || !r.has(zones) })
		return s.Ready && !problem && len(s.Cluster.Members) == len(nodes) && voters == min(r.voters, len(nodes))
	})
}

// awaitProblem waits until each of the members names a problem.
func (r *run) awaitProblem(kind string, members ...*member) {
	r.untilEach(members, "it names the problem "+kind, settleLimit, func(s *app.Status) bool { return names(s, kind) })
}

func names(s *app.Status, kind string) bool {
	return slices.ContainsFunc(s.Cluster.Problems, func(p engine.Problem) bool { return p.Kind == kind })
}

// checkDataKept checks that no node has started afresh without a reason.
func (r *run) checkDataKept() {
	e := &r.current
	for _, m := range r.brokers() {
		before := e.statuses[m]
		if before == nil || e.outlasted || slices.Contains(e.late, m) || e.destroys && slices.Contains(e.victims, m) {
			continue
		}
		if now := r.status(m); now.Node != before.Node || now.Inside.Replica != before.Inside.Replica && e.shutDown.IsZero() {
			r.failf("%v has given up good data after the fault %q", m, e.name)
		}
	}
}

// isLate reports whether an AMQP connection has ended that led to an earlier process of its server. If that has left its IP address, the
// client notices only when heartbeats are missing, which may be during the next fault.
func (r *run) isLate(disconnected history.Event) bool {
	opened := disconnected.At.Add(-time.Duration(disconnected.Count) * time.Millisecond)
	return !slices.ContainsFunc(r.members, func(m *member) bool {
		return m.serverName == disconnected.Name && !m.down && !opened.Before(m.started)
	})
}

// checkFates returns what has happened in the episode and should not have, or "".
func (r *run) checkFates() string {
	e := &r.current
	spared := map[string]bool{} // by the name of a server, and by the number of a member
	for m, want := range e.fates {
		spared[m.serverName] = want == survives
		spared[fmt.Sprint(m.args.Member)] = want == survives
		before, now := e.jobs[m], r.observer.job(m.process)
		failures := map[fate]int{oneFailure: 1}[want]
		if m.slot != app.NoSlot && (want == survives && now != before || now.failures != before.failures+failures) {
			return fmt.Sprintf("the long job of %v should %s, but was %+v and is %+v", m, want, before, now)
		}
	}
	for _, event := range r.observer.events()[e.events:] {
		from := slices.IndexFunc(r.members, func(m *member) bool { return m.args.Member == event.Member })
		client := from >= 0 && (r.members[from].args.Role == app.Client || r.members[from].args.Role == app.Shared)
		switch {
		case event.Kind == history.Disconnected && spared[event.Name] && spared[fmt.Sprint(event.Member)] && !e.splits && !r.isLate(event):
			return fmt.Sprint("an AMQP client has lost a server that was spared: ", event)
		case event.Kind == history.CallFailed && client && !e.refuses && !r.has(placed):
			return fmt.Sprint("a client should have waited and resent its call: ", event)
		case isFastElection(event) && e.ends == 0 && !e.looksDead:
			return fmt.Sprint("a live node was taken for dead: ", event)
		}
	}
	return r.checkTimedJobs()
}
