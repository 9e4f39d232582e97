//go:build linux

package faults

// What must hold after each fault:
//
//   - Within three leases all processes publish again, and what was confirmed then reaches its consumers. The nodes agree on their members
//     and list no problem. In real time, only a hang fails.
//   - No process has ended by itself, except once after it has found its data stale or corrupt. No node has discarded good data.
//   - Subscribe loops go on (I45), and each process runs its long job again.
//   - No client has taken its broker for another one. A scripted run restores and empties a broker, which its clients must notice.
//   - Brokers stayed within their memory limit, and no live node was taken for dead.
//
// What a fault may do to the jobs and connections of a process is judged from the history, by history.Timeline.Entitled.

import (
	"slices"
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

	victims    []*member // trouble may strike them in particular, and they may come back without their data if the fault destroys data
	outlasted  bool      // Config.ReplaceAfter
	canaries   bool      // their queues are declared
	looksDead  bool      // the port of a live node may refuse a majority, which cannot tell that from a dead process
	ends       int       // of processes
	poisonings int

	shutDown time.Time // the first Shutdown of a node beside spares, after which votes may move; zero if there was none
	late     []*member // they were started so long after that, that the cluster may have gone on without them
}

func (r *run) newEpisode(f fault) episode {
	e := episode{fault: f, statuses: map[*member]*app.Status{}}
	if !f.alone {
		e.trouble = pick(r, troubles...)
	}
	e.stats = r.survey(pick(r, r.brokers()...))
	for _, m := range r.members {
		e.statuses[m] = r.status(m)
	}
	e.events = len(r.observer.events())
	e.began = time.Now()
	return e
}

// strike makes one member the victim of the episode.
func (r *run) strike(victim *member) *member {
	r.current.victims = []*member{victim}
	return victim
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
	r.observer.note(nil, history.Event{Kind: history.Healed})
}

// awaitConsumed waits until consumers have taken what was confirmed before a moment.
func (r *run) awaitConsumed(before time.Time) {
	var queue, name string
	if !r.withinBehindSuspects(r.limit(serveLimit), &queue, func() bool {
		queue, name = r.observer.firstOpen(before)
		return name == ""
	}) {
		r.hangf("I1 or I21: %s/%s was confirmed, and has reached no consumer", queue, name)
	}
}

// awaitLongJob waits until a member runs its long job. That job never ends, so all crashes count for it.
func (r *run) awaitLongJob(m *member) {
	if !r.withinBehindSuspects(r.limit(serveLimit), new(app.HeldQueue(m.slot)), func() bool { return r.observer.job(m.process).runs() }) {
		r.hangf("not within %v: %v runs its long job", r.limit(serveLimit), m)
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
	if !r.withinBehindSuspects(r.limit(serveLimit-time.Since(since)), &laggingStream, served) {
		r.hangf("I21: the stream %s of %v does not work again within %v", laggingStream, lagging, r.limit(serveLimit))
	}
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

// checkReactions looks for what the fault of the episode gave no reason for.
func (r *run) checkReactions() {
	e := &r.current
	for _, event := range r.observer.events()[e.events:] {
		ofClient := func(m *member) bool {
			return m.args.Member == event.Member && (m.args.Role == app.Client || m.args.Role == app.Shared)
		}
		switch {
		case event.Kind == history.CallFailed && slices.ContainsFunc(r.members, ofClient) && !e.refuses && !r.has(placed):
			r.latef("a client should have waited and resent its call: %v", event)
		case isFastElection(event) && e.ends == 0 && !e.looksDead:
			r.latef("a live node was taken for dead: %v", event)
		}
	}
}
