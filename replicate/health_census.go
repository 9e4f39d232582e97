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

// census returns the state of all members.
func (h *health) census(now time.Time) census {
	c := census{self: h.env.NodeID, joins: h.env.Joins}
	_, c.behind = h.progress.caughtUp(now, h.caughtUpFor())
	table, changes := h.env.Cluster.table(), map[uint64]string{}
	for _, id := range slices.Sorted(maps.Keys(h.env.Cluster.members())) {
		v := peerView{node: id, address: h.env.Address, contact: contactUp, heard: now}
		if id == c.self {
			v.hello = &hello{
				Address: v.address, Expect: h.env.Expect, Features: h.env.Features(), Space: h.env.Space(), Progress: h.ownProgress(now),
				Zone: h.env.Zone,
			}
		} else {
			v = h.env.Peers.view(id)
			v.address = cmp.Or(v.address, h.env.Cluster.members()[id])
			if table != nil && v.contact == contactRefused && v.held() {
				v.contact = contactGone // another node has its address
			} else if !h.env.Identity.votes() && v.held() && v.hello != nil && v.hello.Progress.Votes {
				v.refusal = nil // it is this node that is kept out, so the member is as well as it says
			} else if h.env.Identity.votes() && v.refusal == nil && !h.env.Identity.carries(id) {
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

// hasMajority reports whether the node reaches a majority of the voters.
func (c census) hasMajority() bool { return c.voters() >= c.majority() }

// all returns the members in the order of their ids.
func (c census) all() []standing { return c.members }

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
