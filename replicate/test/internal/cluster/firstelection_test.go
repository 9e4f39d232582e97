package cluster

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/enginetest"
)

// Goal: a new Raft group has a leader long before an election timeout. Method: virtual time.

func TestADeclarationWaitsForNoElectionTimeout(t *testing.T) {
	for _, size := range []int{1, 3, 5} {
		simulateCase(t, fmt.Sprint(size, " nodes"), func(t *testing.T) {
			c := newJoinCluster(t, size, size)
			c.base.Groups = 0
			c.base.Replicas = 0
			all := c.form()
			var took []time.Duration
			for i := range 6 {
				begin := time.Now()
				c.ok(all[0].broker.Declare(t.Context(), bourse.Queue{Name: fmt.Sprint("q", i)}))
				took = append(took, time.Since(begin))
			}
			t.Log(took)
			if slices.Max(took) >= partsOf(all[0].node).timeouts.Election() {
				t.Fatalf("the declarations took %v", took)
			}
		})
	}
}

// Each node is the first to start in one of the groups. Where that is the candidate, it asks for votes before the others have a replica.
func TestLateReplicasVoteInTheFirstElection(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t)
		c.ok(c.start())
		logs, _ := c.openAll()
		awaitLeader(t, logs)
		for groupID := uint64(2); groupID < 5; groupID++ {
			for _, n := range c.nodes {
				l, err := n.Open(t.Context(), groupID, enginetest.NewMachine())
				c.ok(err)
				t.Cleanup(func() { _ = l.Close() })
				time.Sleep(2 * partsOf(n).cfg.RTT)
			}
			if partsOf(c.nodes[0]).groups.Leader(groupID) == 0 {
				t.Fatalf("group %d has no leader", groupID)
			}
		}
	})
}
