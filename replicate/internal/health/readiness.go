package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/placement"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/safety"
)

// Report returns the state of the cluster as this node sees it. It does not wait for the network.
func (h *Monitor) Report() logapi.Report {
	c := h.Census(time.Now())
	r := logapi.Report{Problems: h.env.Problems.WithReported(c.self), NotReady: c.whyNotReady(), NotSafeToStop: c.whyNotSafe()}
	if h.env.Cluster.Seeker() != nil {
		// The probe is public, so only the problem has the addresses.
		r.NotReady = fmt.Sprintf("node %s is in no cluster yet", c.names.Of(c.self))
	} else if h.env.Cluster.Removed() {
		r.NotReady = fmt.Sprintf("node %s was removed from the cluster", c.names.Of(c.self))
		r.NotSafeToStop = ""
	} else if why := h.env.Cluster.Held(); why != "" {
		r.NotReady = fmt.Sprintf("node %s does not serve: %s", c.names.Of(c.self), why)
		r.NotSafeToStop = ""
	} else if slices.ContainsFunc(r.Problems, c.isOwnStaleData) {
		r.NotReady = fmt.Sprintf("node %s does not vote; its problem %s says why, and what to do", c.names.Of(c.self), problems.StaleData)
	}
	if table := h.env.Cluster.Table(); table != nil {
		r.Voters = table.Voters
	} else if record, _ := h.env.Identity.State(); len(c.members) == 1 && !record.Blank() {
		r.Voters = h.env.Expect // the number that its first member table will have
	}
	for _, m := range c.members {
		r.Members = append(r.Members, m.MemberStats)
	}
	h.reportLayout(&r, c)
	if r.NotSafeToStop == "" && h.env.Cluster.Table() == nil { // with a table, package disruption also knows the reservations
		links := safety.Links(h.env.Peers.AllLinks(c.self, h.env.Cluster.PeerIDs()))
		r.NotSafeToStop = links.WhyNeeded(c.self, c.isUp, c.names)
	}
	r.Elections = h.env.Elections()
	if disk := h.env.Disk.Status().State; disk.Unusable() {
		r.NotReady = fmt.Sprintf("the disk of node %s %s", c.names.Of(c.self), disk.Summary())
		if disk == diskhealth.Hung { // the others get nothing from this node anyway
			r.NotSafeToStop = ""
			r.NeededBy = nil
		}
	}
	return r
}

// isOwnStaleData reports whether a problem says that this node has found its own data unfit to vote. Waiting does not end that.
func (c census) isOwnStaleData(p engine.Problem) bool {
	return p.Kind == string(problems.StaleData) && p.Node == c.self && p.Reporter == c.self
}

func (c census) noMajority() string {
	who := "node " + c.names.Of(c.self)
	if c.count(func(m Member) bool { return m.Node == c.self && !m.Votes }) > 0 {
		who += ", which does not vote itself,"
	}
	return fmt.Sprintf("%s reaches %d of %d voting members and needs %d%s",
		who, c.votingCount(), c.voterCount(), c.majority(), c.notUp(c.self))
}

func (c census) whyNotReady() string {
	own := c.members[slices.IndexFunc(c.members, func(m Member) bool { return m.Node == c.self })]
	switch {
	case own.State == engine.MemberJoining:
		return fmt.Sprintf("node %s does not vote yet, since it waits to form the cluster or to rejoin it%s",
			c.names.Of(c.self), c.notUp(c.self))
	case own.State == engine.MemberDegraded:
		return fmt.Sprintf("the disk of node %s is too full to store entries", c.names.Of(c.self))
	case own.State == engine.MemberLeaving:
		return fmt.Sprintf("node %s is shutting down", c.names.Of(c.self))
	case c.votingCount() < c.majority():
		return c.noMajority()
	case own.State != engine.MemberUp:
		return fmt.Sprintf("node %s has not caught up: %s", c.names.Of(c.self), cmp.Or(c.behind, "it was out of touch"))
	}
	return ""
}

// whyNotSafe returns why stopping this node would stop the cluster, or "". Stopping is safe if another member could lead: one that is up,
// and reaches enough other members that are up.
func (c census) whyNotSafe() string {
	spare := c.count(func(m Member) bool { return m.Node == c.self && m.spare }) > 0
	if len(c.members) == 1 || spare { // there is nothing to wait for, as in a single process
		return ""
	}
	if c.voterCount() == 1 {
		return fmt.Sprintf("node %s is the only voter, and the spares stop without it", c.names.Of(c.self))
	}
	if c.voterCount() == 2 {
		return "a cluster of two members stops when either of them does"
	}
	stays := func(m Member) bool { return m.Node != c.self && m.State == engine.MemberUp && !m.spare }
	if left := c.count(stays); left < c.majority() {
		return fmt.Sprintf("without node %s only %d of %d members would be up, and a majority is %d%s",
			c.names.Of(c.self), left, c.voterCount(), c.majority(), c.notUp(c.self))
	}
	reaches := func(a, b Member) bool { return slices.Contains(a.reaches, b.Node) }
	for _, m := range c.members {
		followers := c.count(func(f Member) bool { return stays(f) && f.Node != m.Node && reaches(m, f) && reaches(f, m) })
		if stays(m) && 1+followers >= c.majority() {
			return ""
		}
	}
	return fmt.Sprintf("the members other than node %s do not reach each other", c.names.Of(c.self))
}

// reportLayout adds the layout to a report that has its members.
func (h *Monitor) reportLayout(r *logapi.Report, c census) {
	table, l := h.env.Cluster.Table(), h.env.Cluster.Layout()
	if !h.env.Cluster.Placed() {
		return
	}
	r.Replicas = table.Replicas
	r.MovesPaused = l != nil && l.Paused
	slots, up := map[uint64]int{}, map[uint64]bool{}
	for _, m := range c.members {
		up[m.Node] = m.State == engine.MemberUp
	}
	staysUp := func(node uint64) bool { return up[node] && node != c.self }
	var missing []uint64 // the other hosts of the groups in r.NeededBy that are not up
	for _, g := range l.All() {
		for _, s := range g.Slots {
			if s.Live(table) {
				slots[s.Node]++
			}
		}
		if m := g.Move; m != nil {
			move := placement.Move{Group: g.ID, From: m.From.Node, To: m.To.Node, Reason: m.Reason}
			r.Moves = append(r.Moves, engine.Move{
				Group: g.ID, From: move.From, To: move.To, Reason: string(m.Reason), Text: move.Describe(c.names.Of),
				Since: time.UnixMilli(m.Since),
			})
		}
		// A group with one replica always stops with its node, so waiting would not make that safer.
		if len(g.Slots) > 1 && slices.ContainsFunc(g.Slots, func(s layout.Slot) bool { return s.Node == c.self }) &&
			g.HasMajority(table, h.env.Cluster.MayBeUp) && !g.HasMajority(table, staysUp) {
			r.NeededBy = append(r.NeededBy, g.ID)
			for _, s := range g.Slots {
				if !up[s.Node] && s.Node != c.self {
					missing = append(missing, s.Node)
				}
			}
		}
	}
	for i := range r.Members {
		r.Members[i].Replicas = slots[r.Members[i].Node]
	}
	if len(r.NeededBy) > 0 && r.NotSafeToStop == "" {
		r.NotSafeToStop = fmt.Sprintf("without node %s, %d Raft groups would have too few replicas that are up and have caught up",
			c.names.Of(c.self), len(r.NeededBy))
		slices.Sort(missing)
		if len(missing) > 0 {
			r.NotSafeToStop += "; not up: node " + c.names.List(slices.Compact(missing))
		}
	}
}
