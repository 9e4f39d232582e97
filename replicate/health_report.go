package replicate

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

var _ engine.Monitor = (*Node)(nil)

// Report implements engine.Monitor. Programs use Broker.Stats and Broker.Health, which call it.
func (n *Node) Report() engine.Report {
	c := n.census(time.Now())
	r := engine.Report{Problems: n.transport.problems.withHeard(c.self), NotReady: c.whyNotReady(), NotSafeToStop: c.whyNotSafe()}
	if seeker, _ := n.transport.seeking.state(); seeker != nil {
		r.NotReady = fmt.Sprintf("node %d is in no cluster yet", c.self) // the probe is public, and the problem has the addresses
	} else if n.transport.removed() {
		r.NotReady = fmt.Sprintf("node %d was removed from the cluster", c.self)
		r.NotSafeToStop = ""
	}
	if table := n.transport.table(); table != nil {
		r.Voters = table.Voters
	} else if record, _ := n.transport.standing(); len(c.members) == 1 && !record.Blank() {
		r.Voters = n.cfg.Expect // as its first table is about to say
	}
	for _, m := range c.members {
		r.Members = append(r.Members, m.MemberStats)
	}
	n.reportLayout(&r, c)
	return r
}

// census is the state of all members at one moment, as one node sees it.
type census struct {
	self    uint64
	joins   bool       // the members can change
	behind  string     // why self has not caught up
	members []standing // by ascending node
}

// standing is the state of one member.
type standing struct {
	engine.MemberStats
	votes   bool     // it counts towards a majority, though perhaps only after it has caught up
	spare   bool     // it is not one of the voters, or not any more
	earlier bool     // it does not say whom it reaches
	reaches []uint64 // the members with which it exchanges Raft messages

	drained   bool // for membership.Status
	announced string
	expect    int
	headroom  int64 // for placement.Node
}

// Limits for what a hello contributes to MemberStats.
const (
	maxAddressShown  = 300
	maxFeaturesShown = 64
	maxFeatureShown  = 64
)

func (n *Node) census(now time.Time) census {
	c := census{self: n.cfg.NodeID, joins: n.cfg.joins()}
	_, c.behind = n.health.progress.caughtUp(now, n.caughtUpFor())
	table, changes := n.transport.table(), map[uint64]string{}
	for _, id := range slices.Sorted(maps.Keys(n.members())) {
		v := peerView{node: id, address: n.cfg.RaftAddress, contact: contactUp, heard: now}
		if id == c.self {
			v.hello = &hello{
				Address: v.address, Expect: n.cfg.Expect, Features: n.ownFeatures(), Space: n.spaceReport(), Progress: n.ownProgress(now),
				Zone: n.cfg.Zone,
			}
		} else {
			v = n.transport.peers.view(id)
			v.address = cmp.Or(v.address, n.members()[id])
			if table != nil && v.contact == contactRefused && v.held() {
				v.contact = contactGone // another node has its address
			} else if !n.transport.votes() && v.held() && v.hello != nil && v.hello.Progress.Votes {
				v.refusal = nil // it is this node that is kept out, so the member is as well as it says
			} else if n.transport.votes() && v.refusal == nil && !n.transport.carries(id) {
				v.refusal = &refusal{Kind: refusalHeld}
			}
		}
		c.members = append(c.members, standingOf(v, now))
		if v.exchanges() && v.hello != nil {
			maps.Copy(changes, v.hello.Progress.Changes)
		}
	}
	if table != nil {
		for i := range c.members {
			c.members[i].seat(table, changes[c.members[i].Node])
		}
	}
	return c
}

// seat adds what the table says about a member. progress is from the leader of the metadata group, and may lag behind the table.
func (s *standing) seat(table *membership.Table, progress string) {
	m, _ := table.Member(s.Node)
	s.Zone = cmp.Or(s.Zone, m.Zone)
	s.spare = m.Role != membership.Voter
	if s.spare {
		s.Role = engine.RoleSpare
	}
	s.Change = printable(progress, maxProblemBytes)
	if s.Change == "" && (m.Leaving || m.Role == membership.Promoting) {
		s.Change = stageOf(m)
	}
}

// exchanges reports whether Raft messages flow between this node and the member.
func (v peerView) exchanges() bool { return v.contact == contactUp && v.refusal == nil }

// held reports whether Raft messages wait until one of the two nodes may vote.
func (v peerView) held() bool { return v.refusal != nil && v.refusal.Kind == refusalHeld }

func standingOf(v peerView, now time.Time) standing {
	s := standing{earlier: v.earlier, MemberStats: engine.MemberStats{
		Node: v.node, Address: printable(v.address, maxAddressShown), LastContact: -1, Lag: -1, DiskFree: -1, DiskTotal: -1,
		Role: engine.RoleVoter,
	}}
	if !v.heard.IsZero() {
		s.LastContact = max(0, now.Sub(v.heard))
	}
	var h hello
	if v.hello != nil && !v.earlier {
		h = *v.hello
		s.Lag = int64(min(h.Progress.Lag, math.MaxInt64))
		s.reaches = h.Progress.Reaches
	}
	s.Zone = h.Zone
	s.headroom = plenty
	if h.Space.Total > 0 {
		s.DiskFree = max(0, h.Space.Free)
		s.DiskTotal = h.Space.Total
		s.headroom = h.Space.Headroom
	}
	for _, feature := range h.Features[:min(len(h.Features), maxFeaturesShown)] {
		if !strings.HasPrefix(feature, requiredMark) {
			s.Features = append(s.Features, printable(feature, maxFeatureShown))
		}
	}
	switch answers := v.contact == contactUp || v.contact == contactRefused; {
	case !answers:
		s.State = engine.MemberDown
	case v.exchanges() && v.earlier:
		s.State = engine.MemberUp
		s.votes = true
	case v.held(), v.exchanges() && !h.Progress.Votes:
		s.State = engine.MemberJoining
	case !v.exchanges():
		s.State = engine.MemberRefused
	case h.Space.Degraded:
		s.State = engine.MemberDegraded
	case h.Progress.Leaving:
		s.State = engine.MemberLeaving
		s.votes = true
	case !h.Progress.CaughtUp:
		s.State = engine.MemberCatchingUp
		s.votes = true
	default:
		s.State = engine.MemberUp
		s.votes = true
	}
	s.drained = h.Progress.Drained
	s.announced = h.Address
	s.expect = h.Expect
	return s
}

// seats counts the voters, whether they are running or not.
func (c census) seats() int { return c.count(func(m standing) bool { return !m.spare }) }

func (c census) majority() int { return c.seats()/2 + 1 }

func (c census) count(is func(standing) bool) (n int) {
	for _, m := range c.members {
		if is(m) {
			n++
		}
	}
	return n
}

func (c census) voters() int { return c.count(func(m standing) bool { return m.votes && !m.spare }) }

func (c census) up() int {
	return c.count(func(m standing) bool { return m.State == engine.MemberUp && !m.spare })
}

// notUp names the voters that are not up, except one, such as ": node 2 is down, node 3 is catching up".
func (c census) notUp(except uint64) string {
	var all []string
	for _, m := range c.members {
		if m.State != engine.MemberUp && m.Node != except && !m.spare {
			all = append(all, fmt.Sprintf("node %d is %s", m.Node, strings.ReplaceAll(string(m.State), "_", " ")))
		}
	}
	if len(all) == 0 {
		return ""
	}
	return ": " + strings.Join(all, ", ")
}

func (c census) noMajority() string {
	who := fmt.Sprintf("node %d", c.self)
	if c.count(func(m standing) bool { return m.Node == c.self && !m.votes }) > 0 {
		who += ", which does not vote itself,"
	}
	return fmt.Sprintf("%s reaches %d of %d voting members and needs %d%s",
		who, c.voters(), c.seats(), c.majority(), c.notUp(c.self))
}

func (c census) whyNotReady() string {
	own := c.members[slices.IndexFunc(c.members, func(m standing) bool { return m.Node == c.self })]
	switch {
	case own.State == engine.MemberJoining:
		return fmt.Sprintf("node %d does not vote yet, since it waits to form the cluster or to rejoin it%s", c.self, c.notUp(c.self))
	case own.State == engine.MemberDegraded:
		return fmt.Sprintf("the disk of node %d is too full to store entries", c.self)
	case own.State == engine.MemberLeaving:
		return fmt.Sprintf("node %d is shutting down", c.self)
	case c.voters() < c.majority():
		return c.noMajority()
	case own.State != engine.MemberUp:
		return fmt.Sprintf("node %d has not caught up: %s", c.self, cmp.Or(c.behind, "it was out of touch"))
	}
	return ""
}

// whyNotSafe looks for another member that could lead without this node: one that is up, and reaches enough others that are.
func (c census) whyNotSafe() string {
	spare := c.count(func(m standing) bool { return m.Node == c.self && m.spare }) > 0
	if len(c.members) == 1 || spare { // there is nothing to wait for, as in a single process
		return ""
	}
	if c.seats() == 1 {
		return fmt.Sprintf("node %d is the only voter, and the spares stop without it", c.self)
	}
	if c.seats() == 2 {
		return "a cluster of two members stops when either of them does"
	}
	stays := func(m standing) bool { return m.Node != c.self && m.State == engine.MemberUp && !m.spare }
	if left := c.count(stays); left < c.majority() {
		return fmt.Sprintf("without node %d only %d of %d members would be up, and a majority is %d%s",
			c.self, left, c.seats(), c.majority(), c.notUp(c.self))
	}
	reaches := func(a, b standing) bool { return a.earlier || slices.Contains(a.reaches, b.Node) }
	for _, m := range c.members {
		followers := c.count(func(f standing) bool { return stays(f) && f.Node != m.Node && reaches(m, f) && reaches(f, m) })
		if stays(m) && 1+followers >= c.majority() {
			return ""
		}
	}
	return fmt.Sprintf("the members other than node %d do not reach each other", c.self)
}
