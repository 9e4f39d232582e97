package cluster

import (
	"archive/tar"
	"bytes"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
)

// Goal: a new cluster has few Raft groups, enough to grow, and says when it has outgrown them. Method: clusters in virtual time, with the
// default of Config.Groups.

// groupsOf returns the number of groups with queues, without the parking queue.
func groupsOf(n *replicate.Node) int { return len(partsOf(n).groups.Needs()) - 1 }

func TestDefaultGroups(t *testing.T) {
	t.Parallel()
	simulateCase(t, "one for each node", func(t *testing.T) {
		c, all := placedCluster(t, 3, 3, 0)
		c.declareAll(all[0], 0, queueNames(10)...)
		require.Equal(t, 3, groupsOf(all[0].node))

		c.declareAll(all[0], 1, "a", "b", "c", "d")
		require.Equal(t, 6, groupsOf(all[0].node), "as many for another value of Replicas")

		c.ok(all[0].broker.Declare(ctxOf(t), bourse.Queue{Name: "wide", Shards: 5}, bourse.Queue{Name: "narrow"}))
		require.Equal(t, 8, groupsOf(all[0].node), "a group for each shard")

		for _, in := range all {
			c.ok(in.broker.Compact(ctxOf(t)))
		}
		c.restart(all)
		c.declareAll(all[1], 0, "after a restart")
		require.Equal(t, 8, groupsOf(all[1].node))
	})
	simulateCase(t, "the option is a limit", func(t *testing.T) {
		c, all := placedCluster(t, 3, 3, 2)
		c.ok(all[0].broker.Declare(ctxOf(t), bourse.Queue{Name: "wide", Shards: 5}))
		require.Equal(t, 2, groupsOf(all[0].node))
	})
}

func TestARestoreKeepsTheGroupsOfItsBackup(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, all := placedCluster(t, 3, 3, 5)
		c.declareAll(all[0], 0, queueNames(8)...)
		var ofCluster, ofProcess bytes.Buffer
		c.ok(all[0].broker.Backup(ctxOf(t), &ofCluster))
		together(len(all), func(i int) { all[i].stop() })
		dir := t.TempDir()
		c.ok(bourse.Restore(dir, bytes.NewReader(ofCluster.Bytes())))
		c.ok(openSingle(t, dir, nil).Backup(ctxOf(t), &ofProcess))

		for _, want := range []struct {
			backup         []byte
			option, groups int
		}{{ofCluster.Bytes(), 0, 5}, {ofCluster.Bytes(), 2, 2}, {ofProcess.Bytes(), 0, 3}, {withoutGroupCount(t, ofCluster.Bytes()), 0, 8}} {
			cfg := loneConfig(t)
			cfg.Groups = want.option
			c.ok(replicate.Restore(ctxOf(t), cfg, bytes.NewReader(want.backup)))
			n, err := replicate.Start(cfg)
			c.ok(err)
			b, err := bourse.NewBroker(ctxOf(t), bourse.Options{Engine: n})
			c.ok(err)
			c.ok(b.Declare(ctxOf(t), bourse.Queue{Name: "one more"}))
			require.Equal(t, want.groups, groupsOf(n))
			c.ok(b.Close())
		}
	})
}

// withoutGroupCount returns a backup that does not record its number of groups.
func withoutGroupCount(t *testing.T, backup []byte) []byte {
	h, err := tar.NewReader(bytes.NewReader(backup)).Next()
	require.NoError(t, err)
	h.Devmajor = 0
	h.Devminor = 0
	var older bytes.Buffer
	require.NoError(t, tar.NewWriter(&older).WriteHeader(h))
	return append(older.Bytes(), backup[older.Len():]...)
}

// Package placement tests that the load spreads too, which takes minutes.
func TestThreeNodesGrowToNine(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, func(t *testing.T) {
		c, all := placedCluster(t, 3, 3, 0)
		queues := queueNames(6)
		for _, queue := range queues {
			c.put(all[0], queue, 10)
		}
		for len(all) < 9 {
			all = append(all, c.add(all...))
		}
		until(t, "each node has a replica", func() bool {
			return !slices.ContainsFunc(all[0].node.Report().Members, func(m engine.MemberStats) bool { return m.Replicas == 0 })
		})
		for i, queue := range queues {
			c.take(all[3+i], queue, 10)
		}
		require.Equal(t, 3, groupsOf(all[0].node))
		require.Empty(t, all[0].problem("too_few_groups"))
		c.declareAll(all[0], 0, "later")
		require.Equal(t, 4, groupsOf(all[0].node))
	})
}

func TestTooFewGroupsAreAProblem(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, all := placedCluster(t, 3, 1, 1)
		c.declareAll(all[0], 0, queueNames(2)...)
		all[1].awaitProblem(t, "too_few_groups", "only 1 of the 3 nodes")
		c.ok(all[0].broker.Delete(ctxOf(t), bourse.Queue{Name: "q0"}))
		all[1].awaitProblem(t, "too_few_groups", "")
	})
}
