package health

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// census is the state of all members at one moment, as one node sees it.
type census struct {
	self    uint64
	joins   bool     // the members can change
	behind  string   // why self has not caught up
	members []Member // by ascending node
	names   engine.NodeNames
}

// Member is the state of one member.
type Member struct {
	engine.MemberStats
	Votes   bool     // it counts towards a majority, though perhaps only after it has caught up
	spare   bool     // it is not one of the voters, or not any more
	reaches []uint64 // the members with which it exchanges Raft messages

	shutdownRecorded bool // the table says that it has stopped in good order, and has not caught up since

	Drained          bool // for membership.Status
	Shutdown         membership.Shutdown
	TableVersion     uint64
	AnnouncedAddress string
	Naming           membership.Naming
	Expect           int
	Headroom         int64 // for placement.Node
}

// Limits for what a hello contributes to MemberStats.
const (
	maxAddressShown  = 300
	maxFeaturesShown = 64
	maxFeatureShown  = 64
)

// Census returns the state of all members.
func (h *Monitor) Census(now time.Time) census {
	c := census{self: h.env.NodeID, joins: h.env.Joins, names: h.env.Cluster.Names()}
	_, c.behind = h.progress.caughtUp(now, h.caughtUpFor())
	table, changes := h.env.Cluster.Table(), map[uint64]string{}
	for _, id := range slices.Sorted(maps.Keys(h.env.Cluster.Members())) {
		v := peers.View{Node: id, Address: h.env.Address, Contact: peers.Up, Heard: now}
		if id == c.self {
			v.Hello = &peers.Hello{
				Address: v.Address, Expect: h.env.Expect, Features: h.env.Features(), Space: h.env.Space(), Progress: h.ownProgress(now),
				Zone: h.env.Zone, Naming: h.env.Cluster.OwnNaming(), Table: table, Disk: h.DiskReport(),
			}
			if h.env.Transfer != nil {
				v.Hello.Transfer = h.env.Transfer()
			}
		} else {
			v = h.env.Peers.View(id)
			v.Address = cmp.Or(v.Address, h.env.Cluster.Members()[id])
			if table != nil && v.Contact == peers.Refused && v.IsHeld() {
				v.Contact = peers.Gone // another node has its address
			} else if !h.env.Identity.Votes() && v.IsHeld() && v.Hello != nil && v.Hello.Progress.Votes {
				v.Refusal = nil // this node is the one that is kept out, so the member's own report counts
			} else if h.env.Identity.Votes() && v.Refusal == nil && !h.env.Identity.Carries(id) {
				v.Refusal = &peers.Refusal{Kind: peers.Held}
			}
		}
		member := memberOf(v, now)
		// This node may never have heard from a member that is down. A cluster with OnVoters is too new to have a Pebble store.
		member.Demotable = table != nil && (member.Demotable || table.OnVoters)
		if c.names[id] != "" {
			member.Name = c.names.Of(id)
		}
		c.members = append(c.members, member)
		if v.Exchanges() && v.Hello != nil {
			maps.Copy(changes, v.Hello.Progress.Changes)
		}
	}
	if table != nil {
		for i := range c.members {
			c.members[i].applyTable(table, changes[c.members[i].Node])
		}
	}
	return c
}

// applyTable adds what the table says about a member. progress is from the leader of the metadata group, and may lag behind the table.
func (s *Member) applyTable(table *membership.Table, progress string) {
	m, _ := table.Member(s.Node)
	s.Zone = cmp.Or(s.Zone, m.Zone)
	s.Stage = m.Stage()
	s.shutdownRecorded = m.Shutdown != membership.NoShutdown
	s.spare = m.Role != membership.Voter
	if s.spare {
		s.Role = engine.RoleSpare
	}
	s.Change = problems.Printable(progress, problems.MaxTextBytes)
	if s.Change == "" && s.Stage != "" {
		s.Change = clustermap.StageOf(m)
	}
}

func memberOf(v peers.View, now time.Time) Member {
	s := Member{MemberStats: engine.MemberStats{
		Node: v.Node, Address: problems.Printable(v.Address, maxAddressShown), LastContact: -1, Lag: -1, DiskFree: -1, DiskTotal: -1,
		Role: engine.RoleVoter,
	}}
	if !v.Heard.IsZero() {
		s.LastContact = max(0, now.Sub(v.Heard))
	}
	var h peers.Hello
	if v.Hello != nil {
		h = *v.Hello
		s.Lag = int64(min(h.Progress.Lag, math.MaxInt64))
		s.reaches = h.Progress.Reaches
	}
	s.Zone = h.Zone
	s.Disk = problems.Printable(string(h.Disk.State), maxFeatureShown)
	s.Headroom = diskspace.Unlimited
	if h.Space.Total > 0 {
		s.DiskFree = max(0, h.Space.Free)
		s.DiskTotal = h.Space.Total
		s.Headroom = h.Space.Headroom
	}
	for _, feature := range h.Features[:min(len(h.Features), maxFeaturesShown)] {
		if !strings.HasPrefix(feature, peers.RequiredMark) {
			s.Features = append(s.Features, problems.Printable(feature, maxFeatureShown))
		}
	}
	switch answers := v.Contact == peers.Up || v.Contact == peers.Refused; {
	case !answers:
		s.State = engine.MemberDown
	case v.IsHeld(), v.Exchanges() && !h.Progress.Votes:
		s.State = engine.MemberJoining
	case !v.Exchanges():
		s.State = engine.MemberRefused
	case h.Space.Degraded, h.Disk.State == diskhealth.Hung:
		s.State = engine.MemberDegraded
	case h.Disk.State == diskhealth.Failing: // it still stores entries
		s.State = engine.MemberDegraded
		s.Votes = true
	case h.Progress.Leaving:
		s.State = engine.MemberLeaving
		s.Votes = true
	case !h.Progress.CaughtUp:
		s.State = engine.MemberCatchingUp
		s.Votes = true
	default:
		s.State = engine.MemberUp
		s.Votes = true
	}
	s.Drained = h.Progress.Drained
	s.Shutdown = h.Progress.Shutdown
	s.Demotable = h.Transfer.Blocks // a Pebble store takes no blocks, and cannot rename a replica
	if h.Table != nil {
		s.TableVersion = h.Table.Version
	}
	s.AnnouncedAddress = h.Address
	s.Expect = h.Expect
	s.Naming = h.Naming
	return s
}

// voterCount counts the voters, whether they are running or not.
func (c census) voterCount() int { return c.count(func(m Member) bool { return !m.spare }) }

func (c census) majority() int { return c.voterCount()/2 + 1 }

// HasMajority reports whether the node reaches a majority of the voters.
func (c census) HasMajority() bool { return c.votingCount() >= c.majority() }

// IsLost reports whether a member counts as down for its replacement. A member that cannot read its disk still votes, so it counts only
// while a majority of the voters is up without it.
func (c census) IsLost(m Member) bool {
	switch disk := diskhealth.State(m.Disk); {
	case m.State == engine.MemberDown, m.State == engine.MemberRefused: // what answers for a refused member is not the member
		return true
	case disk == diskhealth.Failing:
		return !m.Votes || c.up() >= c.majority()
	default:
		return disk == diskhealth.Hung
	}
}

// IsReached reports whether a member that this node hears from says that it exchanges Raft messages with a node.
func (c census) IsReached(node uint64) bool {
	return slices.ContainsFunc(c.members, func(m Member) bool {
		return m.State != engine.MemberDown && m.State != engine.MemberRefused && slices.Contains(m.reaches, node)
	})
}

// All returns the members in the order of their ids.
func (c census) All() []Member { return c.members }

func (c census) count(is func(Member) bool) (n int) {
	for _, m := range c.members {
		if is(m) {
			n++
		}
	}
	return n
}

func (c census) votingCount() int { return c.count(func(m Member) bool { return m.Votes && !m.spare }) }

func (c census) up() int {
	return c.count(func(m Member) bool { return m.State == engine.MemberUp && !m.spare })
}

func (c census) isUp(node uint64) bool {
	return c.count(func(m Member) bool { return m.Node == node && m.State == engine.MemberUp }) > 0
}

// notUp lists the voters that are not up, apart from except. The result is "" or a suffix for a sentence, such as ": node 2 is down, node 3
// is catching up".
func (c census) notUp(except uint64) string {
	var all []string
	for _, m := range c.members {
		if m.State != engine.MemberUp && m.Node != except && !m.spare {
			all = append(all, fmt.Sprintf("node %s is %s", c.names.Of(m.Node), strings.ReplaceAll(string(m.State), "_", " ")))
		}
	}
	if len(all) == 0 {
		return ""
	}
	return ": " + strings.Join(all, ", ")
}
