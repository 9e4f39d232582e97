package admintest

import (
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
)

// TroubledCluster has every kind of problem, and one of a later release.
func TroubledCluster() bourse.ClusterStats {
	c := bourse.ClusterStats{
		Node: 1, Leader: 2, Lag: 5, Leaderless: 3, Voters: 3, Nodes: []bourse.NodeStats{{Node: 2, Leads: 4}},
		Members: []engine.MemberStats{
			{Node: 1, Address: "a:1", State: engine.MemberUp, DiskFree: 5, DiskTotal: 9, Features: []string{"f"}},
			{Node: 2, Address: "b:1", State: engine.MemberCatchingUp, LastContact: 1500 * time.Millisecond, Lag: 70, DiskTotal: 9},
			{Node: 3, Address: "c:1", State: engine.MemberDown, LastContact: -1, Lag: -1, DiskFree: -1, DiskTotal: -1},
		},
		Problems:  []engine.Problem{{Kind: "newer", Reporter: 2, Text: "why"}},
		Elections: 7,
		Replicas:  3, MovesPaused: true, Stopped: []string{"a", "b"}, Moves: []engine.Move{{Group: 2, Reason: "share"}},
	}
	for _, kind := range engine.ProblemKinds() {
		c.Problems = append(c.Problems, engine.Problem{Kind: kind, Node: 3, Reporter: 1, Text: "why"})
	}
	c.Problems = append(c.Problems, engine.Problem{Kind: "other_cluster", Node: 1, Reporter: 3, Text: "why"}) // the other side's report
	return c
}
