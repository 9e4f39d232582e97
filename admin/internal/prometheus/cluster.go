package prometheus

import (
	"maps"
	"slices"
	"strconv"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
)

func (t *textWriter) cluster(c *bourse.ClusterStats) {
	if c.Node == 0 {
		return
	}
	t.gauge("cluster_has_leader", "1 if this node knows the leader of the metadata group.", boolValue(c.Leader != 0))
	t.gauge("cluster_leaderless_queues", "Queues for which this node knows no leader.", float64(c.Leaderless))
	t.gauge("cluster_lag_entries", "Log entries that this node has received and not applied.", float64(c.Lag))
	t.counter("cluster_elections_total", "New leaders that this node has seen in its Raft groups, transfers included.", c.Elections)
	t.family("cluster_queues_led", "gauge", "Queues that a node leads, as this node sees it.")
	for _, n := range c.Nodes {
		t.sample("", float64(n.Leads), nodeLabel(n.Node))
	}
	t.members(c.Members)
	t.roles(c)
	t.placement(c)
	t.gauge("cluster_problems", "Problems of the cluster that this node knows of.", float64(len(c.Problems)))
	if len(c.Problems) > 0 {
		t.family("cluster_problem", "gauge", "1 while a problem lasts. Node 0 is the whole cluster, or a process that is not a member. "+
			"Only broken_link has the label from, the other end of the link.")
	}
	for _, p := range c.Problems {
		labels := []string{formatLabel("kind", p.Kind), nodeLabel(p.Node)}
		if p.Kind == "broken_link" {
			labels = append(labels, formatLabel("from", strconv.FormatUint(p.Reporter, 10)))
		}
		t.sample("", 1, labels...)
	}
}

func nodeLabel(node uint64) string { return formatLabel("node", strconv.FormatUint(node, 10)) }

// memberGauges lists the gauges of a member. A negative value means that the figure is unknown, and is not written.
var memberGauges = []struct {
	name, help string
	of         func(*engine.MemberStats) float64
}{
	{"up", "1 if the member has caught up.", func(m *engine.MemberStats) float64 { return boolValue(m.State == engine.MemberUp) }},
	{"voter", "1 for a voter, 0 for a spare.", func(m *engine.MemberStats) float64 { return boolValue(m.Role != engine.RoleSpare) }},
	{"changing", "1 while it is being added or removed.", func(m *engine.MemberStats) float64 { return boolValue(m.Change != "") }},
	{"last_contact_seconds", "Time since the last response.", func(m *engine.MemberStats) float64 { return m.LastContact.Seconds() }},
	{"lag_entries", "Log entries that the member has not applied.", func(m *engine.MemberStats) float64 { return float64(m.Lag) }},
	{"disk_available_bytes", "Free space on the disk of the member.", func(m *engine.MemberStats) float64 { return float64(m.DiskFree) }},
}

func (t *textWriter) members(all []engine.MemberStats) {
	t.family("cluster_member_info", "gauge", "Always 1. The label name is what messages and views call the member.")
	names := engine.NamesOf(all)
	for _, m := range all {
		t.sample("", 1, nodeLabel(m.Node), formatLabel("name", names.Of(m.Node)))
	}
	for _, g := range memberGauges {
		t.family("cluster_member_"+g.name, "gauge", g.help)
		for i := range all {
			if v := g.of(&all[i]); v >= 0 {
				t.sample("", v, nodeLabel(all[i].Node))
			}
		}
	}
}

func (t *textWriter) roles(c *bourse.ClusterStats) {
	spares := 0.0
	for _, m := range c.Members {
		spares += boolValue(m.Role == engine.RoleSpare)
	}
	t.gauge("cluster_voters", "Members that vote, including those that are down.", float64(len(c.Members))-spares)
	t.gauge("cluster_spares", "Members that do not vote, including those that are down.", spares)
	if c.Voters > 0 {
		t.gauge("cluster_voters_wanted", "Number of voters that the cluster aims at.", float64(c.Voters))
	}
}

func (t *textWriter) placement(c *bourse.ClusterStats) {
	if c.Replicas == 0 {
		return
	}
	t.gauge("cluster_default_replicas", "Replicas of a queue that does not set Queue.Replicas.", float64(c.Replicas))
	t.gauge("cluster_stopped_queues", "Queues whose Raft group has lost its majority.", float64(len(c.Stopped)))
	t.family("cluster_member_replicas", "gauge", "Raft groups with queues that the member stores.")
	for _, m := range c.Members {
		t.sample("", float64(m.Replicas), nodeLabel(m.Node), formatLabel("zone", m.Zone))
	}
	t.gauge("cluster_moves_paused", "1 while an operator has paused the moves of replicas.", boolValue(c.MovesPaused))
	moves := map[string]float64{"rebuild": 0} // The sum must be 0, and not absent, while nothing moves.
	for _, m := range c.Moves {
		moves[m.Reason]++
	}
	t.family("cluster_moves", "gauge", "Running moves of replicas, by reason.")
	for _, reason := range slices.Sorted(maps.Keys(moves)) {
		t.sample("", moves[reason], formatLabel("reason", reason))
	}
}
