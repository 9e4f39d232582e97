package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/lni/dragonboat/v4/config"

	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate"
)

// Goal: when the process of a leader is gone, its groups get new leaders at once. Method: nodes whose election timers are turned off, so
// that only the fast path can give them a leader.

func TestElectionWithoutTimers(t *testing.T) {
	t.Parallel()
	for _, size := range []uint64{3, 5} {
		simulateCase(t, fmt.Sprint(size), func(t *testing.T) {
			const groups = 4
			c := newClusterOf(t, size)
			benchMust(c.start())
			for _, n := range c.nodes {
				control(n, func(c *controls) {
					c.replicaConfig = func(s *config.Config) { s.ElectionRTT = uint64(2 * hangTimeout / partsOf(n).cfg.RTT) }
				})
				for groupID := uint64(1); groupID <= groups; groupID++ {
					_, err := n.Open(context.Background(), groupID, enginetest.NewMachine())
					benchMust(err)
				}
			}
			until(t, "Raft messages flow between all nodes", func() bool { // without timers a lost request for a vote is never repeated
				return !slices.ContainsFunc(c.nodes, func(n *replicate.Node) bool {
					return slices.ContainsFunc(partsOf(n).cluster.Others(), func(id uint64) bool {
						return partsOf(n).peers.View(id).AcceptedHello() == nil || !partsOf(n).transport.Flows(id)
					})
				})
			})
			// leaders waits until the nodes have the same leader and log in each group, and counts the groups by leader.
			leaders := func(nodes []*replicate.Node, term uint64, nudge func(groupID uint64)) map[uint64]int {
				count := map[uint64]int{}
				for groupID := uint64(1); groupID <= groups; groupID++ {
					until(t, fmt.Sprint("a leader has opened its epoch in term ", term), func() bool {
						nudge(groupID)
						return !slices.ContainsFunc(nodes, func(n *replicate.Node) bool {
							l := partsOf(n).groups.AllHosted()[groupID-1]
							l.Replica().Lock()
							defer l.Replica().Unlock()
							return l.Replica().EpochLocked() < term
						})
					})
					leader, now := partsOf(nodes[0]).groups.AllHosted()[groupID-1].LedBy()
					count[leader]++
					if now != term {
						t.Errorf("group %d is in term %d, want %d", groupID, now, term)
					}
				}
				return count
			}
			leaders(c.nodes, 2, func(groupID uint64) { partsOf(c.nodes[0]).failover.Campaign(groupID, 2, 1) })
			c.crash(0)
			defer together(int(size)-1, func(i int) { c.crash(1 + i) }) // Close would try to hand over for 20 RTT
			if count := leaders(c.nodes[1:], 3, func(uint64) {}); size == 3 && !maps.Equal(count, map[uint64]int{2: 2, 3: 2}) {
				t.Errorf("groups by leader: %v", count)
			}
		})
	}
}
