//go:build linux

package faults

// Which nodes must serve which queues while the network is broken. If all nodes reach each other, directly or through one relay, all must
// serve everything. This file has the exceptions for the other networks, each with its reason.

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

const metadataGroup = 1

// duties follows the Raft groups through one fault.
type duties struct {
	*run
	groupOf map[string]uint64 // by queue
	groups  map[uint64]*groupPast
}

// groupPast is what a Raft group has been since the fault began.
type groupPast struct {
	voters  [][]uint64 // each membership that a node has reported, or that a move may have led to
	leaders []uint64
	elected time.Time // when the last of those first led
}

func (r *run) newDuties() *duties {
	d := &duties{run: r, groupOf: map[string]uint64{}, groups: map[uint64]*groupPast{}}
	stats := r.survey(r.brokers()[0])
	d.group(metadataGroup).leaders = []uint64{stats.Cluster.Leader}
	for _, q := range stats.Queues {
		d.groupOf[q.Name] = q.Shard
		if g := d.group(q.Shard); len(g.leaders) == 0 {
			g.leaders = []uint64{q.Leader}
		}
	}
	return d
}

func (d *duties) group(id uint64) *groupPast {
	if d.groups[id] == nil {
		d.groups[id] = &groupPast{}
	}
	return d.groups[id]
}

func (d *duties) noteLeader(e history.Event) {
	text, _, _ := strings.Cut(e.Name, "/")
	id, err := strconv.ParseUint(text, 10, 64)
	must(err)
	if g, leader := d.group(id), uint64(e.Count); !slices.Contains(g.leaders, leader) {
		g.leaders = append(g.leaders, leader)
		g.elected = e.At
	}
}

func (d *duties) noteVoters(statuses map[*member]*app.Status) {
	for _, s := range statuses {
		for _, g := range s.Inside.Groups {
			d.group(g.ID).addVoters(g.Voters)
			for _, move := range s.Cluster.Moves {
				if move.Group == g.ID {
					both := append(slices.Clone(g.Voters), move.To)
					d.group(g.ID).addVoters(both)
					d.group(g.ID).addVoters(filter(both, func(node uint64) bool { return node != move.From }))
				}
			}
		}
	}
}

func (g *groupPast) addVoters(voters []uint64) {
	if !slices.ContainsFunc(g.voters, func(known []uint64) bool { return slices.Equal(known, voters) }) {
		g.voters = append(g.voters, voters)
	}
}

// memberships returns the voters that a group may have now.
func (d *duties) memberships(id uint64) (all [][]*member) {
	if !d.has(placed) {
		id = metadataGroup
	}
	for _, voters := range d.group(id).voters {
		all = append(all, d.nodes(voters...))
	}
	return all
}

// leaders returns the nodes that may lead a group now. There are none if the group may have no leader that works.
func (d *duties) leaders(id uint64) []*member {
	var electable []*member
	for _, voters := range d.memberships(id) {
		some := d.reach().electable(voters)
		if len(some) == 0 {
			return nil
		}
		electable = append(electable, some...)
	}
	elected := filter(d.nodes(d.group(id).leaders...), func(m *member) bool { return slices.Contains(electable, m) })
	if len(elected) == 0 {
		elected = electable
	}
	elected = append(elected, without(d.lingeringLeaders(id), elected...)...)
	if id == metadataGroup {
		return elected
	}
	return d.afterHandover(id, elected, electable)
}

// lingeringLeaders returns the leaders of a group that keep a majority as long as they send no jumbo frame. No connection opens on such a
// route, but those that are open go on. So the other nodes may or may not elect another leader.
func (d *duties) lingeringLeaders(id uint64) []*member {
	n := reach{d.reach().nodes, maps.Clone(d.broken)}
	maps.DeleteFunc(n.broken, func(_ route, kind defect) bool { return kind == dropsJumbo })
	return filter(d.nodes(d.group(id).leaders...), func(m *member) bool {
		return slices.ContainsFunc(d.memberships(id), func(voters []*member) bool { return n.reachesMajority(m, voters) })
	})
}

// afterHandover replaces each leader that can have no lease by the voters that must take its group over, if there are any.
func (d *duties) afterHandover(id uint64, leaders, electable []*member) (after []*member) {
	n, granters := d.reach(), d.leaders(metadataGroup)
	mayHaveLease := func(m *member) bool {
		return slices.ContainsFunc(granters, func(granter *member) bool { return n.reaches(m, granter) })
	}
	// In a placed cluster a leader without a lease replicates nothing, so its log may stay the longest. Then it votes for no other node.
	canWin := func(heir *member) bool {
		return !d.has(placed) || every(d.memberships(id), func(voters []*member) bool {
			return 2*len(filter(voters, func(m *member) bool { return mayHaveLease(m) && n.reaches(heir, m) })) > len(voters)
		})
	}
	for _, leader := range leaders {
		heirs := filter(electable, func(m *member) bool { return mayHaveLease(m) && n.reaches(leader, m) && canWin(m) })
		if mayHaveLease(leader) || len(heirs) == 0 {
			heirs = []*member{leader}
		}
		after = append(after, heirs...)
	}
	return after
}

// mustServe reports whether a node must publish and consume a message that passes through some queues.
func (d *duties) mustServe(m *member, queues ...string) bool {
	return d.mustUse(m, d.groupsOf(queues)...)
}

// mustUse is mustServe for Raft groups, of which the first is the metadata group.
func (d *duties) mustUse(m *member, groups ...uint64) bool {
	n := d.reach()
	if n.whole() {
		return true
	}
	involved := []*member{m}
	for _, id := range groups {
		leaders := d.leaders(id)
		// A group without a majority commits nothing. Without the metadata group no node has a lease.
		if len(leaders) == 0 {
			return false
		}
		// Raft keeps a leader that has a majority, also if another node cannot reach it, and a relay makes only one hop. The node needs
		// each of these leaders. A queue's leader needs that of the metadata group for its own lease, and that of the next queue.
		if !every(involved, func(other *member) bool { return n.reaches(other, leaders...) }) {
			return false
		}
		involved = append(involved, leaders...)
	}
	return true
}

func (d *duties) groupsOf(queues []string) []uint64 {
	ids := []uint64{metadataGroup}
	for _, queue := range queues {
		if !slices.Contains(ids, d.groupOf[queue]) {
			ids = append(ids, d.groupOf[queue])
		}
	}
	return ids
}

// mustBeReady excuses a node in a chain unless it must serve every queue, since its replicas of the others rightly fall behind. The
// connections of a lingering leader make a chain too.
func (d *duties) mustBeReady(m *member) bool {
	n := d.reach()
	if !n.chained() && !n.has(dropsJumbo) {
		return d.mustServe(m)
	}
	return every(slices.Collect(maps.Keys(d.groups)), func(id uint64) bool { return d.mustUse(m, metadataGroup, id) })
}

// lastHarmfulElection returns when the groups of some queues have last got a leader that they had not had before, in a chain. That leader
// may be out of reach for another node, whose deliveries it then requeues only after a lease. The result is zero in other networks.
func (d *duties) lastHarmfulElection(queues []string) (last time.Time) {
	if d.reach().chained() {
		for _, id := range d.groupsOf(queues) {
			last = later(last, d.group(id).elected)
		}
	}
	return last
}

// heldLonger returns how much later a message may come from a queue that all nodes consume. Where large packets are dropped and no relay
// exists, a node renews its lease until a large packet has blocked that connection too. Only then does the lease of its deliveries begin.
func (d *duties) heldLonger(queues []string) time.Duration {
	if n := d.reach(); n.losesLarge() && !n.whole() && slices.ContainsFunc(queues, app.IsConsumedByAll) {
		return lease
	}
	return 0
}
