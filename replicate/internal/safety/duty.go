package safety

import (
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// Duty is what a newcomer waits for. The zero value means that it may be ready.
type Duty struct {
	Waits  string // it names no queue, since the readiness probe is public
	Remedy string
	Stuck  bool // only an operator or the return of a member ends the wait
}

// shortfall is what the groups of a placed cluster lack.
type shortfall struct {
	incomplete int             // groups with several replicas that have yet to get some
	stopped    []layout.Wanted // groups with queues and without a majority that hold the newcomer up
	absent     []uint64        // the members whose replicas are missing in the incomplete groups
}

// Duty returns what a newcomer has yet to take over. replaceAfter is Config.ReplaceAfter.
func (c Cluster) Duty(node uint64, needs []logapi.Need, replaceAfter time.Duration) Duty {
	lack := c.shortfall(needs)
	waits, absent := c.voteDuty(node)
	if lack.incomplete > 0 {
		waits = "for the replicas of " + counted(lack.incomplete, "Raft group") + " to be built"
		absent = lack.absent
	}
	if waits == "" {
		return Duty{}
	}
	d := Duty{Waits: fmt.Sprintf("node %s is new, and waits %s", c.Names.Of(node), waits)}
	if len(absent) > 0 {
		d.Waits += ": " + c.describe(absent)
	}
	d.Remedy, d.Stuck = c.remedy(absent, lack, replaceAfter)
	return d
}

func (c Cluster) isVoter(node uint64) bool {
	m, _ := c.Table.Member(node)
	return mayVote(m)
}

// stays reports whether a member runs, and is not about to stop.
func (c Cluster) stays(node uint64) bool { return c.running(node) && !c.Table.HoldsStop(node) }

// stillVotes reports whether a member counts towards a majority now. One that is shutting down does so until it has handed over.
func (c Cluster) stillVotes(node uint64) bool {
	return c.running(node) || c.Nodes[node].State == engine.MemberLeaving
}

// voteDuty returns what a newcomer waits for among the voters, or "", and the voters that are absent.
func (c Cluster) voteDuty(node uint64) (waits string, absent []uint64) {
	self, _ := c.Table.Member(node)
	all := c.members(mayVote)
	absent = slices.DeleteFunc(slices.Clone(all), c.stays)
	staying := c.members(func(m membership.Member) bool { return m.Role == membership.Voter && !m.Leaving && c.stays(m.Node) })
	// Another newcomer that is due to vote holds the scheduler back by itself.
	candidates := c.members(func(m membership.Member) bool {
		return m.Role < membership.Voter && !m.Newcomer && !m.Leaving && c.stays(m.Node)
	})
	vacant := len(staying) < c.Table.Voters
	bare := 2*(len(all)-len(absent)-1) <= len(all)
	switch {
	case self.Role == membership.Promoting, self.Role == membership.Spare && vacant:
		return "for its vote", absent
	case bare && (len(absent) > 0 || vacant && len(candidates) > 0):
		return "until the voters can lose another one", absent
	}
	return "", nil
}

func (c Cluster) shortfall(needs []logapi.Need) (lack shortfall) {
	for _, g := range c.Layout.Wants(c.Table, needs) {
		// A group with one replica is not rebuilt, but it keeps a dead voter from being removed.
		if !g.HasMajority(c.Table, c.stillVotes) && g.Used && (len(g.Slots) > 1 || c.isVoter(g.Slots[0].Node)) {
			lack.stopped = append(lack.stopped, g)
		}
		if !g.HasMajority(c.Table, c.running) && !g.Used || len(g.Slots) == 1 && g.Replicas == 1 {
			continue
		}
		var absent []uint64
		for _, s := range g.Occupied() {
			if !s.Live(c.Table) || !c.stays(s.Node) {
				absent = append(absent, s.Node)
			}
		}
		bare := 2*(len(g.Occupied())-len(absent)-1) <= len(g.Occupied())
		if len(absent) > 0 && bare || (len(absent) > 0 || len(g.Slots) < g.Replicas) && c.hasTaker(g.Group) {
			lack.incomplete++
			lack.absent = append(lack.absent, slices.DeleteFunc(absent, c.stays)...)
		}
	}
	return lack
}

// hasTaker reports whether some member could get a further replica of a group.
func (c Cluster) hasTaker(g *layout.Group) bool {
	return slices.ContainsFunc(c.Table.Members, func(m membership.Member) bool {
		has := slices.ContainsFunc(g.Slots, func(s layout.Slot) bool { return s.Node == m.Node && s.Live(c.Table) })
		return !has && !m.Leaving && c.stays(m.Node)
	})
}

// remedy says how the wait for some absent members ends.
func (c Cluster) remedy(absent []uint64, lack shortfall, replaceAfter time.Duration) (text string, stuck bool) {
	unreplaced := slices.DeleteFunc(slices.Clone(absent), func(node uint64) bool { return c.stillVotes(node) || c.isBeingReplaced(node) })
	switch {
	case len(lack.stopped) > 0:
		return fmt.Sprintf("Too few replicas are up to rebuild %s. Start the missing nodes with their volumes. If those are lost, revive "+
			"or delete the stopped queues", queuesOf(lack.stopped)), true
	case c.Layout != nil && c.Layout.Paused:
		return "No replica is built while moves are paused. Resume them with: bourse cluster moves resume", true
	case len(unreplaced) == 0:
		return "That needs no action. If it lasts, check the moves in bourse cluster, and that the nodes have disk space", false
	}
	name := c.Names.Of(unreplaced[0])
	text = fmt.Sprintf("Start or repair node %s. If it is gone for good, run: bourse cluster remove %s", name, name)
	if replaceAfter < 0 {
		return text + ". The cluster does not do that by itself, since Config.ReplaceAfter is negative", true
	}
	return fmt.Sprintf("%s. The cluster does that by itself when the node has been down for %v", text, replaceAfter), false
}

// isBeingReplaced reports whether the removal of a member is decided, or follows from a newer member of its name.
func (c Cluster) isBeingReplaced(node uint64) bool {
	older, member := c.Table.Member(node)
	succeeds := func(m membership.Member) bool { return m.Named && m.IsSuccessor(older) }
	return !member || older.Leaving || slices.ContainsFunc(c.Table.Members, succeeds)
}
