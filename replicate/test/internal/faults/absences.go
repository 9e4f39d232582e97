//go:build linux

package faults

// Which processes the others may rightly take for dead. This follows from what the run has done to them, and not from what they report.

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

const (
	// leastLease is what a healthy node has left of its lease just before it renews it.
	leastLease = lease * 7 / 10
	// returnTime is how long a node may need to reach the others once it runs, and nothing hinders it.
	returnTime = 2 * time.Second
)

// absences follows the brokers through one episode.
type absences struct {
	voters, replicas []*member // of the metadata group and of app.SlowLoop; nil if they are unknown, so they count as a quorum
	quickReplicas    []*member // likewise, of app.QuickLoop
	updated          time.Time
	of               map[*member]*absence
	noted            bool // some process was absent or late
}

// absence is the state of one broker.
type absence struct {
	hindrances int      // the faults that keep it from the others now, apart from broken routes
	left       *process // has shut down without being able to tell the others; nil once the member runs again
	noted      *process // the last one that the history calls absent or late

	// How much longer the others must have a quorum without it until they end its session, and until a prefetched message is overdue.
	session, deadline time.Duration
}

// newAbsences is called once the episode knows how things were before.
func (r *run) newAbsences() absences {
	a := absences{updated: time.Now(), of: map[*member]*absence{}}
	if !r.has(loops | cluster) {
		return a
	}
	a.voters = r.nodes(r.current.statuses[r.brokers()[0]].Inside.Groups[0].Voters...)
	a.replicas = a.voters
	a.quickReplicas = a.voters
	if r.has(placed) {
		a.replicas = r.nodes(r.queueStats(app.SlowLoop).Nodes...)
		a.quickReplicas = r.nodes(r.queueStats(app.QuickLoop).Nodes...)
	}
	if r.churns {
		a.replicas = nil
		a.quickReplicas = nil
	}
	return a
}

func (r *run) absenceOf(m *member) *absence {
	all := r.current.absences.of
	if all == nil || !r.has(loops) || m.volume == nil {
		return &absence{}
	}
	if all[m] == nil {
		all[m] = &absence{session: leastLease, deadline: r.leastDeadline()}
	}
	return all[m]
}

// leastDeadline is what a message has left of its ack deadline when a healthy subscription requeues it.
func (r *run) leastDeadline() time.Duration { return r.plan.Loops.Slow.AckDeadline / 3 }

// hinder says that a fault keeps some members from the others, although they run, until release is called.
func (r *run) hinder(members ...*member) (release func()) {
	var hindered []*absence
	for _, m := range members {
		a := r.absenceOf(m)
		a.hindrances++
		hindered = append(hindered, a)
	}
	return func() {
		for _, a := range hindered {
			a.hindrances--
		}
	}
}

// isKeptAway reports whether a fault keeps a member from the others. Broken routes do so only if they leave it no path, directly or
// through one relay, to a node that may lead the metadata group or the queue of a loop.
func (r *run) isKeptAway(m *member) bool {
	if r.absenceOf(m).hindrances > 0 {
		return true
	}
	n, all := r.reach(), &r.current.absences
	groups := [][]*member{all.voters, all.replicas, all.quickReplicas}
	return !n.reaches(m, n.nodes...) && !every(groups, func(voters []*member) bool { return n.reachesAnyLeader(m, voters) })
}

// hasQuorum reports whether a majority of a group meets a condition. Members that have left the cluster do not count.
func (r *run) hasQuorum(group []*member, ok func(*member) bool) bool {
	group = filter(group, func(m *member) bool { return slices.Contains(r.members, m) })
	return len(group) == 0 || 2*len(filter(group, ok)) > len(group)
}

// noteEnd is called when the process of a member has ended.
func (r *run) noteEnd(m *member, exit app.Exit) {
	a := r.absenceOf(m)
	reached := func(other *member) bool { return (other == m || !other.down) && !r.isKeptAway(other) }
	switch {
	case exit.Reason != app.Stopped && exit.Reason != app.Removed:
		r.noteAbsence(m, history.Absent, string(exit.Reason))
	case !reached(m) || !r.hasQuorum(r.current.absences.voters, reached):
		a.left = m.process
	case exit.Text != "" && r.has(placed): // a queue's own group may lack the quorum, and its replicas may have moved
		a.left = m.process
	}
}

// followAbsences accounts for the time since its last call, in which nothing has changed.
func (r *run) followAbsences() {
	all := &r.current.absences
	passed := time.Since(all.updated)
	all.updated = time.Now()
	for m, a := range all.of {
		if !m.down {
			a.left = nil
		}
		away := r.isKeptAway(m) && m.alive() || a.left != nil
		countDown := func(left, least time.Duration, group []*member) time.Duration {
			switch {
			case !r.hasQuorum(group, (*member).alive):
				return max(left, lease)
			case away:
				return left - passed
			}
			return least
		}
		a.session = countDown(a.session, leastLease, all.voters)
		a.deadline = countDown(a.deadline, r.leastDeadline(), all.replicas)
		switch {
		case !away || a.noted == m.process:
		case a.session <= returnTime && r.has(cluster):
			r.noteExpiry(m, "the others may have had a quorum for a lease without it")
		case a.deadline <= returnTime:
			r.noteExpiry(m, "an ack deadline may have passed without it")
		}
	}
}

// noteExpiry excuses the failures of a member that is away. Its acks must still hold if it has shut down without an error.
func (r *run) noteExpiry(m *member, why string) {
	if m.down && m.process.Exit().Text == "" {
		r.noteAbsence(m, history.Late, why)
	} else {
		r.noteAbsence(m, history.Absent, why)
	}
}

func (r *run) noteAbsence(m *member, kind history.Kind, why string) {
	if r.has(loops) && m.volume != nil {
		r.absenceOf(m).noted = m.process
		r.current.absences.noted = true
		r.observer.note(m.process, kind, why)
	}
}
