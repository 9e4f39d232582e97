package replicate

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/boursemq/bourse"
)

// Goal: the shards of a queue are in different Raft groups, which different nodes lead. Method: a table and random clusters for the
// decisions; three brokers whose numbers of leaders are even, while one of them leads all shards.

func TestChooseKeepsSetsApart(t *testing.T) {
	for seats, want := range map[string]uint64{ // by node 1; the first three are a set
		"2 2 3 1 1 3":           1,
		"1 2 3 1 2 3":           0,
		"1 2 3 2 2 3":           4,
		"1 2 3 2! 2! 3":         0,
		"2:500 2:500 3 1:900 3": 0,
	} {
		if got := choose(1, seatsOf(seats), []uint64{1, 2, 3}); got != want {
			t.Errorf("of %s node 1 takes shard %d, want %d", seats, got, want)
		}
	}
}

func TestSpreadingOfSetsEnds(t *testing.T) {
	for seed := range uint64(300) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		nodes, seats := 2+rnd.Uint64N(MaxMembers-1), make([]seat, 1+rnd.IntN(30))
		sets := make([][]uint64, 3)
		for i := range seats {
			seats[i] = seat{shard: uint64(i + 1), leader: 1 + rnd.Uint64N(2), load: float64(seed % 2 * rnd.Uint64N(2) * rnd.Uint64N(5000))}
			for n := range sets {
				if seed%2 == 0 && n == i%4 || seed%2 == 1 && rnd.IntN(2) == 0 { // with a load they overlap too
					sets[n] = append(sets[n], seats[i].shard)
				}
			}
		}
		for turn, last := uint64(0), uint64(0); turn < last+2*nodes; turn++ {
			if shard := choose(turn%nodes+1, seats, sets...); shard != 0 {
				seats[shard-1].leader = turn%nodes + 1
				last = turn
			}
			if last > 4*nodes*uint64(len(seats)) {
				t.Fatalf("seed %d: leaders still move: %v", seed, seats)
			}
		}
		for _, set := range sets {
			count := make([]int, nodes)
			for _, shard := range set {
				count[seats[shard-1].leader-1]++
			}
			if seed%2 == 0 && slices.Max(count)-slices.Min(count) > 1 {
				t.Fatalf("seed %d: the nodes lead %v of a set", seed, count)
			}
		}
	}
}

func TestLeadersOfShardsSpread(t *testing.T) { simulate(t, testLeadersOfShardsSpread) }

func testLeadersOfShardsSpread(t *testing.T) {
	cluster := newCluster(t)
	for i := range cluster.cfgs {
		cluster.cfgs[i].KeepLeaders = false
	}
	b := cluster.startBrokers(t, func(n *Node) { n.pause.Store(1 << 40) })
	c := newCallers(t, b.at(0), b.at(1), b.at(2))
	c.declare(bourse.Queue{Name: c.q, Shards: 3}, bourse.Queue{Name: c.r})
	// Each node leads two groups, and the first leads two of the shards. Before those come the catalogue and the parking queue.
	for last, node := range slices.Backward([]uint64{2, 3, 1, 1, 2, 3}) {
		b.gather(node, uint64(last+1))
	}
	for _, n := range b.nodes {
		n.pause.Store(0)
	}
	until(t, "each node leads one of the shards", func() bool {
		s, _ := b.at(0).QueueStats(c.q)
		groups := map[uint64]uint64{}
		for _, shard := range s.Shards {
			groups[shard.Leader] = shard.Shard
		}
		return slices.Equal(slices.Sorted(maps.Keys(groups)), []uint64{1, 2, 3})
	})
}

// Shards come back from the snapshots of the catalogue and of their groups, and keys go where they went.
func TestShardsAfterARestart(t *testing.T) { simulate(t, testShardsAfterARestart) }

func testShardsAfterARestart(t *testing.T) {
	b := startGroups(t, 2)
	c := newCallers(t, b.at(0), b.at(1), b.at(2))
	q := bourse.Queue{Name: c.q, Shards: 3}
	c.declare(q)
	q.MaxRetries = 1
	c.ok(c.next().Update(c.ctx, q))
	c.put(bourse.Message{RoutingKey: c.q, GroupID: "key"}, "a b c")
	snapshotAll(t, b)
	b.close(t, 2)
	b.nodes[2] = nil
	c.ok(b.start())
	var err error
	b.all[2], err = bourse.NewBroker(c.ctx, bourse.Options{Engine: b.nodes[2]})
	c.ok(err)
	c.all = b.all[2:]
	c.put(bourse.Message{RoutingKey: c.q, GroupID: "key"}, "d")
	c.ok(c.next().Check(q))
	c.comes(c.q, func(s bourse.QueueStats) bool { return slices.ContainsFunc(s.Shards, ready(4)) })
	c.drain(c.q, "a b c d")
}
