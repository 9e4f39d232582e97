package placement

import (
	"fmt"
	"slices"
	"testing"
)

// Goal: the shards of a queue stay spread over the nodes while the cluster changes. Method: an idle cluster, in which load gives the
// planner no hint, grows and loses a node. The queue's groups are the oldest or the newest, since ties go by the order of ids.

func TestShardsStaySpread(t *testing.T) {
	const shards, others = 16, 16
	for _, before := range []int{0, others} {
		for _, nodes := range []int{6, 9, 15} {
			t.Run(fmt.Sprintf("%d older groups, %d nodes", before, nodes), func(t *testing.T) {
				w := newWorld(t, 1, 3, 3)
				for i := range shards + others {
					g := &simGroup{Group: Group{ID: uint64(i + 2), Want: 3, Replicas: []uint64{1, 2, 3}}}
					if i >= before && i < before+shards {
						g.ShardsOf = []uint64{1}
					}
					w.groups = append(w.groups, g)
				}
				w.name = "grow"
				for i := 3; i < nodes; i++ {
					w.join(w.zone(i))
				}
				w.settle()
				w.checkShares()
				w.checkShardsOf(1)
				if nodes > 6 { // a zone with one node left holds all shards
					w.node(1).AwaySince = w.now
					w.name = "lose a node"
					w.settle()
					w.checkReplicas()
					w.checkShardsOf(1)
				}
			})
		}
	}
}

// checkShardsOf checks that each node has shards of a queue, and at most 1.5 times the mean of its zone, rounded up.
func (w *world) checkShardsOf(queue uint64) {
	nodes, groups := w.staying()
	onNode, inZone, sizes := map[uint64]int{}, map[string]int{}, w.zoneSizes()
	for _, id := range nodes {
		for _, g := range groups[id] {
			if slices.Contains(g.ShardsOf, queue) {
				onNode[id]++
				inZone[w.node(id).Zone]++
			}
		}
	}
	for _, id := range nodes {
		zone := w.node(id).Zone
		if mean := float64(inZone[zone]) / float64(sizes[zone]); onNode[id] == 0 || float64(onNode[id]-1) >= mostOverMean*mean {
			w.fail("shards not spread: node %d has %d, and the mean of its zone is %.1f; by node: %v", id, onNode[id], mean, onNode)
		}
	}
}
