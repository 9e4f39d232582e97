package safety

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// Goal: each rule of the package comment holds in the states that a cluster passes through too quickly for a test with real nodes. Method:
// made-up clusters.

// madeUp returns a cluster that wants so many voters. Each word of members is a member, numbered from 1. Its first letter is the role:
// Voter, Spare, Promoting or Removing. Further letters say that it is down, refused, catching up, a newcomer, has rejoined without its
// data, holds a reservation, waits for one, is shutting down (s), or is being demoted (m). Each group has the digits of its nodes, and may
// have a move, as in "123 1>4".
func madeUp(voters int, members string, groups ...string) (Cluster, []logapi.Need) {
	c := Cluster{Table: &membership.Table{Version: 100, Voters: voters}, Nodes: map[uint64]Node{}}
	roles := map[byte]membership.Role{'V': membership.Voter, 'S': membership.Spare, 'P': membership.Promoting, 'R': membership.Removing}
	for i, word := range strings.Fields(members) {
		m := membership.Member{Node: uint64(i + 1), Role: roles[word[0]], Leaving: word[0] == 'R', Newcomer: strings.ContainsAny(word, "nj")}
		node := Node{State: engine.MemberUp, MayBeUp: true, TableVersion: 100}
		for _, letter := range word[1:] {
			switch letter {
			case 'd':
				node = Node{State: engine.MemberDown, LastContact: time.Minute}
			case 'r':
				node = Node{State: engine.MemberRefused}
			case 'c':
				node.State = engine.MemberCatchingUp
			case 's':
				node.State = engine.MemberLeaving
			case 'j':
				m.Generation = 50
				m.Ticket = 1
			case 'm':
				m.Demoting = true
			case 'h':
				m.Stop = membership.Stop{Asked: m.Node, Granted: 100}
			case 'w':
				m.Stop = membership.Stop{Asked: 10 + m.Node}
			}
		}
		c.Table.Members = append(c.Table.Members, m)
		c.Nodes[m.Node] = node
	}
	if len(groups) == 0 {
		return c, nil
	}
	c.Table.Replicas = 3
	c.Layout = new(layout.Layout)
	var needs []logapi.Need
	slot := func(digit byte) layout.Slot { return layout.Slot{Node: uint64(digit - '0')} }
	for i, text := range groups {
		g := layout.Group{ID: uint64(i + 2)}
		nodes, move, moves := strings.Cut(text, " ")
		for _, digit := range []byte(nodes) {
			g.Slots = append(g.Slots, slot(digit))
		}
		if moves {
			g.Move = &layout.Move{From: slot(move[0]), To: slot(move[2])}
		}
		c.Layout.Groups = append(c.Layout.Groups, g)
		need := logapi.Need{Group: g.ID, Queues: 1, Queue: fmt.Sprint("q", i), Default: true}
		if len(nodes) == 1 || len(nodes) == 5 {
			need.Default = false
			need.Replicas = len(nodes)
		}
		needs = append(needs, need)
	}
	return c, needs
}

func TestTheLastRelayStays(t *testing.T) {
	links := Links{
		1: {Direct: []uint64{3, 4}, Relayed: []uint64{2}},
		2: {Direct: []uint64{3, 4}, Relayed: []uint64{1}},
		3: {Direct: []uint64{1, 2, 4}},
		4: {Direct: []uint64{1, 2, 3}},
	}
	for members, want := range map[string]string{
		"V V S S":  "",
		"V V S Sh": "the link from node 1 to node 2 is broken, and only node 3 can relay",
		"V V S Sd": "only node 3 can relay",
		"V Vd S S": "",
	} {
		c, _ := madeUp(2, members)
		c.Links = links
		requireText(t, want, c.WhyNotStop(3), members)
	}
}

func requireText(t *testing.T, want, got string, about any) {
	t.Helper()
	if (got == "") != (want == "") || !strings.Contains(got, want) {
		t.Errorf("%+v: got %q, want %q", about, got, want)
	}
}

func TestDutyOfTheFirstMember(t *testing.T) {
	for _, tc := range []struct {
		voters        int
		members       string
		groups        []string
		waits, remedy string
	}{
		{3, "Sn V V V", nil, "", ""},
		{3, "Sn V V V Sd", nil, "", ""},
		{3, "Sn V V Vd", nil, "for its vote: node 4 is down", "bourse cluster remove 4"},
		{3, "Sn V V Vh", nil, "node 4 has reserved a stop", "needs no action"},
		{3, "Sn V V Rd", nil, "for its vote", "needs no action"},
		{3, "Sn V V", nil, "for its vote", "needs no action"},
		{3, "Pn V V", nil, "for its vote", "needs no action"},
		{3, "Vn V V", nil, "", ""},
		{3, "Vn V Sn", nil, "", ""},
		{3, "Vn V S", nil, "until the voters can lose another one", "needs no action"},
		{5, "Sn V V V", nil, "for its vote", "needs no action"},
		{5, "Vn V V V Vd", nil, "", ""},
		{5, "Vn V V Vd Vd", nil, "until the voters can lose another one", "Start or repair node 4"},
		{3, "Sn V V V V Vd", nil, "", ""},

		{3, "Sn V V V S", []string{"234", "345"}, "", ""},
		{3, "Sn V V V Sd", []string{"234", "345"}, "the replicas of 1 Raft group to be built: node 5 is down", "remove 5"},
		{3, "Sn V V V Sd", []string{"234", "234 2>5"}, "1 Raft group", "remove 5"},
		{3, "Sn V V V", []string{"234", "34"}, "1 Raft group", "needs no action"},
		{3, "Sn V V V", []string{"234", "345"}, "1 Raft group", "needs no action"},
		{3, "Vj V V", []string{"123"}, "1 Raft group", "needs no action"},
		{3, "Sn V V V Sd", []string{"234", "5"}, "", ""},
		{3, "Sn V V Vd", []string{"123", "4"}, "for its vote", `rebuild the queue "q1"`},
		{3, "Sn V V V Sd Sd", []string{"234", "456"}, "1 Raft group", "revive or delete"},
		{3, "Sn Vs Vs Vs", []string{"234"}, "1 Raft group", "needs no action"},
		{3, "Sn Vs Vs Vd", []string{"234"}, "1 Raft group", "Start or repair node 4"},
		{3, "Sn Vs Vd Vd", []string{"234"}, "1 Raft group", "revive or delete"},
		{5, "Vn V V V Vd", []string{"12345"}, "", ""},
	} {
		c, needs := madeUp(tc.voters, tc.members, tc.groups...)
		duty := c.Duty(1, needs, time.Minute)
		requireText(t, tc.waits, duty.Waits, tc)
		requireText(t, tc.remedy, duty.Remedy, tc)
		require.NotContains(t, duty.Waits, `"q`, "the probe is public")
	}
}

func TestAWaitWithoutEndNamesTheRemedy(t *testing.T) {
	c, needs := madeUp(3, "Sn V V Vd", "234")
	require.False(t, c.Duty(1, needs, time.Minute).Stuck)
	never := c.Duty(1, needs, -1)
	require.True(t, never.Stuck)
	require.Contains(t, never.Remedy, "Config.ReplaceAfter is negative")
	c.Layout.Paused = true
	paused := c.Duty(1, needs, time.Minute)
	require.True(t, paused.Stuck)
	require.Contains(t, paused.Remedy, "moves resume")
}

// An empty group would otherwise keep two replicas, and lose its majority with the next node.
func TestAnEmptyGroupGetsItsReplicaBack(t *testing.T) {
	c, needs := madeUp(3, "Vn V V", "123", "23")
	needs[1] = logapi.Need{Group: needs[1].Group}
	require.Contains(t, c.Duty(1, needs, time.Minute).Waits, "1 Raft group")
}

func TestStopOfTheFirstMember(t *testing.T) {
	for _, tc := range []struct {
		members string
		groups  []string
		why     string
	}{
		{"V V V", nil, ""},
		{"Vh V V", nil, ""},
		{"V V Vh", nil, "node 3 has reserved a stop"},
		{"V V Vc", nil, "node 3 is catching up"},
		{"V V V Sh", nil, ""},
		{"S V V Vh", nil, ""},
		{"V V V Ph", nil, "only 2 of 4"},
		{"V V V Smh", nil, "only 2 of 4"},
		{"V V P", nil, "only 1 of 2"},
		{"V V R", nil, "only 1 of 2"},
		{"R V V", nil, ""},
		{"V V V Sjd", nil, "only 2 of 4"},
		{"V V V V Vh", []string{"12345"}, ""},
		{"V V V Vh Vh", []string{"12345"}, "only 2 of 5"},
		{"V V V V Vh", []string{"123", "345"}, ""},
		{"V V V V Vh", []string{"123", "145"}, "1 Raft group would have too few replicas"},
		{"V V V V Vh", []string{"123 2>5"}, "node 5 has reserved a stop"},
		{"V V V V Vh", []string{"345 3>1"}, "node 5 has reserved a stop"},
		{"V V V V Vh", []string{"12345 2>0"}, "1 Raft group"},
		{"S V V V", []string{"234", "1", "1 1>2"}, ""},
		{"S V V V", []string{"1 0>2"}, "1 Raft group"},
		{"S V V V", []string{"2 0>3"}, ""},
		{"S V V V Sd Sd", []string{"234", "156"}, ""},
	} {
		c, _ := madeUp(3, tc.members, tc.groups...)
		requireText(t, tc.why, c.WhyNotStop(1), tc)
	}
}

func TestTheSurvivorOfARevivalWaits(t *testing.T) {
	c, _ := madeUp(3, "S V V V Sd Sd", "156")
	g := &c.Layout.Groups[0]
	*g = g.Reviving(g.Slots[0], "plan")
	require.Contains(t, c.WhyNotStop(1), "1 Raft group")
	require.Empty(t, c.WhyNotStop(2))
}

func TestWaitersAreServedInOrder(t *testing.T) {
	for members, want := range map[string]string{
		"Vw Vw Vw": "1", "V Vw Vw": "2", "Vw Vw Vw Vw Vw": "12", "Vw Vw Vw Vw Vh": "15", "Vw Vw Vh": "3", "Vw Vw Vw Sw": "14",
	} {
		c, _ := madeUp(3, members)
		got := ""
		for _, m := range c.Table.Members {
			if c.WhyNotGrant(m.Node) == "" {
				got += fmt.Sprint(m.Node)
			}
		}
		require.Equal(t, want, got, members)
	}
}

func TestASilentMemberConfirmsNothing(t *testing.T) {
	c, _ := madeUp(3, "Vh V V")
	require.Empty(t, c.WhyNotConfirm(1))
	c.Nodes[3] = Node{State: engine.MemberUp, MayBeUp: true, TableVersion: 99}
	require.Empty(t, c.WhyNotStop(1))
	require.Contains(t, c.WhyNotConfirm(1), "node 3 has not answered yet")
}

func TestWaitingCannotHelp(t *testing.T) {
	for _, tc := range []struct {
		voters       int
		members, why string
	}{
		{3, "V V", "two nodes"}, {1, "V S S", "1 voter"}, {1, "S V", ""}, {3, "V S S", ""},
		{3, "Vw Vw Vw", ""}, {3, "Vw Vw Vhd", ""}, {3, "Vw V Vd", ""}, {3, "Vw Vw Vd Sn", ""}, {5, "Vw Vw Vw Vw Vd", ""},
		{3, "Vw Vw Vd", "the whole cluster is being stopped"},
	} {
		c, _ := madeUp(tc.voters, tc.members)
		requireText(t, tc.why, c.WhyNeverStop(1, 10*time.Second), tc)
		require.Empty(t, c.WhyNoMajority())
	}
	c, _ := madeUp(3, "V Vd Vd")
	require.Contains(t, c.WhyNoMajority(), "node 2 is down, node 3 is down")
}

func TestUnderReplicated(t *testing.T) {
	for _, tc := range []struct {
		members string
		groups  []string
		node    uint64
		text    string
	}{
		{"V V V S", []string{"123", "234", "4"}, 0, ""},
		{"V V V Sc", []string{"123", "234"}, 0, ""},
		{"V V V Sd", []string{"123", "234", "124", "4"}, 4, `one more failure stops the queue "q2" and 1 more: node 4 is down`},
		{"V V V Sd", []string{"124"}, 4, "Start that node. If it is gone for good, run: bourse cluster remove 4"},
		{"V V Vd", []string{"123"}, 3, "If it is gone for good, add a node, and run: bourse cluster remove 3"},
		{"V V V Sr", []string{"124"}, 4, "node 4 is refused. That node runs"},
		{"V V V", []string{"123", "23"}, 0, `the queue "q1": replicas have yet to be built`},
		{"V V Vj", []string{"123"}, 0, "yet to be built"},
		{"V V V S Sd", []string{"12345"}, 0, ""},
		{"V V V Sd Sd", []string{"123", "145"}, 0, ""},
		{"V V", []string{"12"}, 0, ""},
	} {
		c, needs := madeUp(3, tc.members, tc.groups...)
		texts := c.UnderReplicated(needs)
		requireText(t, tc.text, texts[tc.node], tc)
		require.Len(t, texts, min(1, len(tc.text)), "%+v", tc)
	}
}

func TestTooFewNodes(t *testing.T) {
	for _, tc := range []struct {
		members string
		groups  []string
		text    string
	}{
		{"V V Vd", []string{"123", "123"}, ""},
		{"V V V S", []string{"123", "12345"}, `the queue "q1" wants 5 replicas, and the cluster has only 4 nodes`},
		{"V V", []string{"12", "12"}, "bourse cluster rebalance 1"},
		{"V V", []string{"12", "1"}, ""},
	} {
		c, needs := madeUp(3, tc.members, tc.groups...)
		requireText(t, tc.text, c.TooFewNodes(needs), tc)
	}
}
