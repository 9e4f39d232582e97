package replicate

import (
	"crypto/rand"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// Goal: a node does not give up the only copy of a queue without need. Method: a host of a queue in a placed cluster of three restarts
// with corrupt data.

// hostOfTwoMessages starts a placed cluster, and returns a node whose snapshot of the queue "q" has the messages "a" and "b".
func hostOfTwoMessages(t *testing.T, replicas int) (*cluster, *instance) {
	c := newJoinCluster(t, 3, 3)
	c.base.Replicas = 3
	all := c.launch()
	c.ok(all[0].broker.PauseMoves(ctxOf(t), true))
	c.declareAll(all[0], replicas, "q")
	stats := c.statsOf(all[0], "q", func(s bourse.QueueStats) bool { return len(s.Nodes) == replicas })
	hosts, _ := hostsAndProxies(all, stats.Nodes)
	host := hosts[0]
	c.statsOf(host, "q", func(bourse.QueueStats) bool { return true })
	putMarked(newCallers(t, host.broker), "q", "a b")
	c.ok(snapshotGroup(host.node, stats.Shard))
	return c, host
}

// stopAndCorruptBody corrupts the message "a" in a part of the log that a start does not replay.
func stopAndCorruptBody(t *testing.T, host *instance) {
	c := newCallers(t, host.broker)
	until(t, "a checkpoint", func() bool {
		m := bourse.Message{RoutingKey: "q", Body: make([]byte, 256<<10)}
		_, _ = rand.Read(m.Body)
		c.ok(host.broker.Publish(c.ctx, m))
		found, _ := filepath.Glob(filepath.Join(host.cfg.Dir, datadir.LogFolder, "*.ckpt"))
		return len(found) > 0 && host.node.host.LogStore().Stats().Segments > 2
	})
	host.stop()
	overwriteText(c, host.cfg.Dir, datadir.LogFolder, markedBody("a"))
}

func TestOnlyCopySurvivesARestartWithACorruptBody(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, host := hostOfTwoMessages(t, 1)
		stopAndCorruptBody(t, host)
		host = c.run(host.cfg)
		until(t, "the node has caught up", func() bool { return host.node.health.CaughtUp(time.Now()) })
		passes(time.Second)
		require.NoDirExists(t, filepath.Join(host.cfg.Dir, datadir.RejoinFolder))
		require.NoFileExists(t, filepath.Join(host.cfg.Dir, datadir.DamagedFile))
		c.statsOf(host, "q", func(s bourse.QueueStats) bool { return s.Ready > 2 })
	})
}

func TestOneOfThreeCopiesIsGivenUpForACorruptBody(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, host := hostOfTwoMessages(t, 3)
		stopAndCorruptBody(t, host)
		c.prepare = func(cfg *Config) { cfg.seams.Exit = func(error) {} }
		c.run(host.cfg)
		until(t, "the data is given up", func() bool {
			return datadir.Exists(host.cfg.Dir, datadir.DamagedFile) || datadir.Exists(host.cfg.Dir, datadir.RejoinFolder)
		})
	})
}

func TestFullDiskKeepsOldDataThatIsTheOnlyCopy(t *testing.T) {
	for name, replicas := range map[string]int{"one replica": 1, "three replicas": 3} {
		simulateCase(t, name, func(t *testing.T) {
			c, host := hostOfTwoMessages(t, replicas)
			host.stop()
			c.ok(datadir.MarkDamaged(host.cfg.Dir, "a test"))
			host = c.run(host.cfg)
			until(t, "the node has rejoined", func() bool { return host.node.health.CaughtUp(time.Now()) })
			host.node.problems.Raise(problems.DiskFull, host.node.Node(), "full")
			passes(2 * time.Second)
			require.Equal(t, replicas == 1, datadir.Exists(host.cfg.Dir, datadir.RejoinFolder))
		})
	}
}

func TestSecondRejoinKeepsOldDataThatIsTheOnlyCopy(t *testing.T) {
	for name, replicas := range map[string]int{"one replica": 1, "three replicas": 3} {
		simulateCase(t, name, func(t *testing.T) {
			c, host := hostOfTwoMessages(t, replicas)
			for range 2 {
				host.stop()
				c.ok(datadir.MarkDamaged(host.cfg.Dir, "a test"))
				host = c.run(host.cfg)
				until(t, "the node has rejoined", func() bool { return host.node.health.CaughtUp(time.Now()) })
				passes(2 * time.Second)
			}
			require.Equal(t, replicas == 1, datadir.Exists(host.cfg.Dir, "replaced+earlier", "1", datadir.LogFolder))
		})
	}
}
