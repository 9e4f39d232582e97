package cluster

import (
	"maps"
	"slices"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
)

// Goal: the shards of a queue are in different Raft groups, which different nodes lead. Method: a table and random clusters for the
// decisions; three brokers whose numbers of leaders are even, while one of them leads all shards.

func TestLeadersOfShardsSpread(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, testLeadersOfShardsSpread)
}

func testLeadersOfShardsSpread(t *testing.T) {
	cluster := newCluster(t)
	for i := range cluster.cfgs {
		cluster.cfgs[i].Groups = 4
		cluster.cfgs[i].KeepLeaders = false
	}
	b := cluster.startBrokers(t, func(n *replicate.Node) { controlsOf(n).noBalancing.Store(true) })
	c := newCallers(t, b.at(0), b.at(1), b.at(2))
	c.declare(bourse.Queue{Name: c.q, Shards: 3}, bourse.Queue{Name: c.r})
	// Each node leads two groups, and the first leads two of the shards. Before those come the metadata group and the parking queue.
	for last, node := range slices.Backward([]uint64{2, 3, 1, 1, 2, 3}) {
		b.moveLeadersTo(node, uint64(last+1))
	}
	for _, n := range b.nodes {
		controlsOf(n).noBalancing.Store(false)
	}
	until(t, "each node leads one of the shards", func() bool {
		s, _ := inspect.QueueStats(c, b.at(0), c.q)
		groups := map[uint64]uint64{}
		for _, shard := range s.Shards {
			groups[shard.Leader] = shard.Shard
		}
		return slices.Equal(slices.Sorted(maps.Keys(groups)), []uint64{1, 2, 3})
	})
}

// Shards come back from the snapshots of the metadata group and of their groups, and keys go where they went.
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
	c.ok(inspect.Check(c.next(), q))
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return slices.ContainsFunc(s.Shards, ready(4)) })
	c.drain(c.q, "a b c d")
}
