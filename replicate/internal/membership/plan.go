package membership

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"
)

// Status is what one node sees of a member.
type Status struct {
	Up       bool          // it exchanges Raft messages, and has space to store them
	CaughtUp bool          // it has recently caught up in all Raft groups
	Drained  bool          // its broker has shut down
	DownFor  time.Duration // since it stopped answering; 0 while it answers
	Reached  bool          // another member says that it reaches this one
	Address  string        // the address that it announces
	Expect   int           // its Config.Expect
	Zone     string        // its Config.Zone
	Holds    int           // in a placed cluster, the groups that it stores; they must move before it is removed
	Naming                 // as it last announced it

	Holding   Holding       // set if it is leaving; MovesPaused also if it is down
	UpFor     time.Duration // for how long it has been up and caught up without a break
	Stopping  bool          // it is shutting down
	Shutdown  Shutdown      // as it last announced it
	Demotable bool          // the node's log store can rename a replica
	Version   uint64        // of the table that it last announced

	Relays string // why two other members would lose each other without it, or ""
}

// Statuses is the status of all members, by node.
type Statuses map[uint64]Status

// Timeouts says how long the cluster waits for a member that does not answer.
type Timeouts struct {
	Absent time.Duration // until the member is replaced; 0 means for ever
	Brief  time.Duration // applies instead if the member holds up a change, or a new node has its address
	Return time.Duration // applies instead if the member has stopped in good order
	Steady time.Duration // how long a spare must have been up to take over a vote for the sake of its zone
}

// Next returns the next version of the table, or t if nothing is to change. unsettled is true for the members for which a step remains in
// some Raft group.
func (t *Table) Next(seen Statuses, unsettled map[uint64]bool, timeouts Timeouts) *Table {
	if next := t.placedAsRestored(); next != t {
		return next
	}
	for _, m := range t.Members {
		if s := seen[m.Node]; s.Up && s.Address != "" && s.Address != m.Address {
			m.Address = s.Address
			return t.with(m)
		} else if s.Up && t.Replicas != 0 && s.Zone != m.Zone {
			m.Zone = s.Zone
			return t.with(m)
		}
	}
	if expect := seen.commonExpect(t); expect != 0 && expect != t.Expect {
		next := t.next()
		next.Expect = expect
		next.setVoters(expect)
		return next
	}
	if next := t.cancelAbandoned(seen); next != t {
		return next
	}
	if i := slices.IndexFunc(t.Members, Member.changing); i >= 0 {
		return t.proceed(t.Members[i], seen, unsettled[t.Members[i].Node], timeouts)
	}
	return t.begin(seen, timeouts)
}

// commonExpect returns Config.Expect if all members are up and have the same value, and otherwise 0.
func (s Statuses) commonExpect(t *Table) int {
	expect := s[t.Members[0].Node].Expect
	if slices.ContainsFunc(t.Members, func(m Member) bool { return !s[m.Node].Up || s[m.Node].Expect != expect }) {
		return 0
	}
	return expect
}

// proceed completes or interrupts the promotion, demotion or removal of a member. It returns t while the change is still under way.
func (t *Table) proceed(m Member, seen Statuses, unsettled bool, timeouts Timeouts) *Table {
	switch s := seen[m.Node]; {
	case m.Demoting:
		return t.proceedDemotion(m, seen, unsettled)
	case m.Role == Removing && !unsettled && s.Relays == "":
		return t.without(m)
	case m.Role == Removing && (t.whyKept(m, seen) != "" || s.Up && t.pausedAndDown(seen)):
		m.Paused = true
	case m.Role == Removing:
		return t
	case !unsettled:
		m.Role = Voter
	case s.Demotable && (s.DownFor >= timeouts.Brief || !s.Up && m.Shutdown != NoShutdown):
		return t.demote(m)
	case s.Holds > 0:
		return t
	case m.Leaving && !s.Up:
		m.Role = Removing
	case s.DownFor >= timeouts.Brief: // it cannot be made a spare again
		m.Role = Removing
		m.Leaving = true
		m.Replaced = true
	default:
		return t
	}
	return t.with(m)
}

// pausedAndDown reports whether a member is down whose removal or demotion is paused. It may still vote in some Raft groups, so it has
// to go first.
func (t *Table) pausedAndDown(seen Statuses) bool {
	return slices.ContainsFunc(t.Members, func(m Member) bool { return m.Paused && !seen[m.Node].Up })
}

// whyKept returns why a member cannot be removed now, or "" if it can.
func (t *Table) whyKept(m Member, seen Statuses) string {
	return cmp.Or(t.unsafe(m, seen), seen[m.Node].Relays)
}

// unsafe returns why a member cannot lose its vote now, or "" if it can. For a member that is down, that never costs a majority.
func (t *Table) unsafe(m Member, seen Statuses) string {
	others := t.nodes(func(o Member) bool { return o.Node != m.Node && o.Role == Voter })
	if m.Role == Spare && !m.Demoting || !seen[m.Node].Up && len(others) > 0 {
		return ""
	}
	return cmp.Or(seen.noMajority(t.Names(seen), m.Node, others), t.reservedVotes(m.Node, others, seen))
}

// begin starts the most urgent change: it first removes dead members, then gives the votes of leaving members to spares, then removes
// running members that are leaving, and then demotes voters.
func (t *Table) begin(seen Statuses, timeouts Timeouts) *Table {
	if next := t.resumeDemotion(seen); next != t {
		return next
	}
	staying := len(t.nodes(Member.stays))
	ready := t.nodes(func(m Member) bool {
		return m.Role == Spare && !m.Demoting && !m.Leaving && seen[m.Node].Up && seen[m.Node].CaughtUp
	})
	ready = slices.DeleteFunc(ready, t.HoldsStop)
	for _, m := range t.Members {
		if m.Demoting {
			continue
		}
		needed := m.Role == Voter && staying-1+len(ready) < t.Voters
		if s := seen[m.Node]; !s.Up && s.Holds == 0 && (m.Leaving || t.timedOut(m, needed, seen, timeouts)) && t.whyKept(m, seen) == "" {
			return t.beginRemoval(m)
		}
	}
	if next := t.vacate(len(ready), seen, timeouts); next != t {
		return next
	}
	if staying < t.Voters && len(ready) > 0 {
		if next := t.freeVote(seen); next != t {
			return next
		}
		if len(ready) > 1 || !t.onlyRaisesMajority(seen) {
			return t.promote(ready, seen)
		}
	}
	for _, m := range t.Members {
		if m.Leaving && !m.Tentative && !m.Demoting && t.Obstacle(m, seen) == "" {
			return t.beginRemoval(m)
		}
	}
	return t.adjustVoters(ready, seen, timeouts)
}

func (t *Table) beginRemoval(m Member) *Table {
	m.Role = Removing
	m.Paused = false
	m.Replaced = m.Replaced || !m.Leaving
	m.Leaving = true
	return t.with(m)
}

// freeVote takes the vote from a leaving member before the next spare is promoted. A member that is down loses it before its successor
// votes, since one more voter would raise the majority. A running member loses it once its successor votes. Otherwise three old and three
// new nodes would all vote, and the old ones, which are about to be killed, would take the majority with them.
//
// A demotion is preferred, since a removal waits for the member's replicas to move and for its handlers to end. freeVote returns t if no
// vote is in the way or none can be taken now.
func (t *Table) freeVote(seen Statuses) *Table {
	voters := t.nodes(func(m Member) bool { return m.Role == Voter })
	if len(voters) < t.Voters || slices.ContainsFunc(t.Members, func(m Member) bool { return m.Paused }) {
		return t
	}
	leavers := t.nodes(func(m Member) bool { return m.Role == Voter && m.Leaving && t.unsafe(m, seen) == "" })
	// Taking the vote of a running member beside one that is down would lower the number of failures that the cluster survives.
	down := slices.DeleteFunc(slices.Clone(leavers), func(node uint64) bool { return seen[node].Up })
	if len(down) > 0 || len(voters) == t.Voters {
		leavers = down
	}
	for _, node := range leavers {
		m, _ := t.Member(node)
		if seen[node].Demotable {
			return t.demote(m)
		}
		if !m.Tentative && seen[node].Holds == 0 && seen[node].Relays == "" {
			return t.beginRemoval(m)
		}
	}
	return t
}

// onlyRaisesMajority reports whether one more voter would raise the majority, and let no running member leave. The votes that it would
// replace are then those of members that are down and cannot be demoted, so it is better to wait for their removal.
func (t *Table) onlyRaisesMajority(seen Statuses) bool {
	voters := t.nodes(func(m Member) bool { return m.Role == Voter })
	runningLeavers := t.nodes(func(m Member) bool { return m.Role == Voter && m.yields() && seen[m.Node].Up })
	return len(voters) >= t.Voters && len(voters)%2 == 1 && len(runningLeavers) == 0
}

// timedOut reports whether the cluster stops waiting for a member. needed says that no spare can take its place.
func (t *Table) timedOut(m Member, needed bool, seen Statuses, timeouts Timeouts) bool {
	s := seen[m.Node]
	absent := timeouts.Absent > 0 && s.DownFor >= timeouts.Absent || m.staysAway(s, timeouts)
	return absent && !needed || t.succeeded(m, seen, timeouts)
}

// succeeded reports whether a member is down, and an empty node has joined at its address and caught up. The member's directory is then
// probably lost. NextByName deals with members that have a Config.Name.
func (t *Table) succeeded(m Member, seen Statuses, timeouts Timeouts) bool {
	return timeouts.Absent > 0 && seen[m.Node].DownFor >= timeouts.Brief && slices.ContainsFunc(t.Members, func(o Member) bool {
		return !o.Named && o.IsSuccessor(m) && seen[o.Node].Up && seen[o.Node].CaughtUp
	})
}

// Obstacle returns what the removal of a Leaving member waits for, or "" if it can begin.
func (t *Table) Obstacle(m Member, seen Statuses) string {
	if seen[m.Node].Holds > 0 {
		return t.holdsText(m, seen)
	}
	for _, o := range t.Members {
		if o.Node != m.Node && o.changing() {
			return fmt.Sprintf("the change of node %s comes first", t.Names(seen).Of(o.Node))
		}
	}
	if m.Role == Voter && len(t.nodes(Member.stays)) < t.Voters {
		if spares := t.nodes(func(o Member) bool { return o.Role == Spare && !o.Leaving && seen[o.Node].Up }); len(spares) > 0 {
			return fmt.Sprintf("node %s catches up to take its place", t.Names(seen).Of(spares[0]))
		}
	}
	return t.whyKept(m, seen)
}

// Group is the actual membership of a Raft group, by replica.
type Group struct {
	Voters, Spares map[uint64]string
	Removed        map[uint64]struct{}
}

// Action is a change of a Raft group.
type Action int

// The actions.
const (
	None    Action = iota
	Drop           // remove a replica whose data is lost, or whose node is gone
	Add            // add a non-voting replica
	Promote        // the caller first makes sure that the replica has caught up
	Remove
)

// Step is one change of a Raft group.
type Step struct {
	Action  Action
	Node    uint64
	Replica uint64
	Name    string
}

// Step returns what can be done in a Raft group now, and all members for which something remains to be done there.
func (t *Table) Step(g Group, seen Statuses) (next Step, unsettled []uint64) {
	due := func(m Member, action Action, replica uint64, possible bool) {
		unsettled = append(unsettled, m.Node)
		if possible && (next.Action == None || action < next.Action) {
			next = Step{action, m.Node, replica, m.Name}
		}
	}
	replicas := slices.AppendSeq(slices.Sorted(maps.Keys(g.Voters)), maps.Keys(g.Spares))
	for _, gone := range t.Gone {
		m := Member{Node: gone.Node}
		if i := slices.IndexFunc(replicas, m.Owns); i >= 0 {
			due(m, Drop, replicas[i], true)
		}
	}
	for _, m := range t.Members {
		present, s := false, seen[m.Node]
		for _, replica := range replicas {
			if !m.Owns(replica) {
				continue
			}
			_, votes := g.Voters[replica]
			generation := m.GenerationOf(replica)
			present = present || generation >= m.Generation
			switch {
			case generation < m.Generation:
				due(m, Drop, replica, true)
			case generation > m.issued(): // this table is out of date
			case generation < m.Demoted: // a node that runs must know of its demotion, or its replica would just stop
				due(m, Remove, replica, !m.Paused && (!s.Up || s.Version >= m.Demoted) && (!votes || t.survives(g, replica, seen)))
			case m.Role == Removing:
				due(m, Remove, replica, !m.Paused && (!s.Up || s.Drained && (!votes || t.survives(g, replica, seen))))
			case m.Role != Spare && !votes:
				due(m, Promote, replica, s.Up)
			}
		}
		if _, removed := g.Removed[m.Replica()]; !present && !removed && m.Role != Removing {
			due(m, Add, m.Replica(), true)
		}
	}
	return next, unsettled
}

// survives reports whether a group would still have a running majority without one of its replicas.
func (t *Table) survives(g Group, replica uint64, seen Statuses) bool {
	up := 0
	for _, m := range t.Members {
		for voter := range g.Voters {
			generation := m.GenerationOf(voter)
			if voter != replica && m.Owns(voter) && generation >= m.Generation && generation <= m.issued() && seen[m.Node].Up {
				up++
			}
		}
	}
	return 2*up > len(g.Voters)-1
}
