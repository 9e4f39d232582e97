package cluster

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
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
		return len(found) > 0 && partsOf(host.node).host.LogStore().Stats().Segments > 2
	})
	host.stop()
	overwriteText(c, host.cfg.Dir, datadir.LogFolder, markedBody("a"))
}

func TestOnlyCopySurvivesARestartWithACorruptBody(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, host := hostOfTwoMessages(t, 1)
		stopAndCorruptBody(t, host)
		host = c.run(host.cfg)
		until(t, "the node has caught up", func() bool { return partsOf(host.node).health.CaughtUp(time.Now()) })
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
		c.prepare = func(cfg *replicate.Config) { cfg.OnFailure = func(error) {} }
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
			overwriteText(newCallers(t), host.cfg.Dir, datadir.LogFolder, markedBody("a"))
			c.ok(datadir.MarkDamaged(host.cfg.Dir, "a test"))
			host = c.run(host.cfg)
			until(t, "the node has rejoined", func() bool { return partsOf(host.node).health.CaughtUp(time.Now()) })
			passes(2 * time.Second)
			partsOf(host.node).problems.Raise(problems.DiskFull, host.node.Node(), "full")
			passes(2 * time.Second)
			require.Equal(t, replicas == 1, datadir.Exists(host.cfg.Dir, datadir.RejoinFolder))
		})
	}
}

func TestSecondRejoinKeepsOldDataThatIsTheOnlyCopy(t *testing.T) {
	for name, replicas := range map[string]int{"one replica": 1, "three replicas": 3} {
		simulateCase(t, name, func(t *testing.T) {
			c, host := hostOfTwoMessages(t, replicas)
			for round := range 2 {
				host.stop()
				if round == 0 {
					overwriteText(newCallers(t), host.cfg.Dir, datadir.LogFolder, markedBody("a"))
				}
				c.ok(datadir.MarkDamaged(host.cfg.Dir, "a test"))
				host = c.run(host.cfg)
				until(t, "the node has rejoined", func() bool { return partsOf(host.node).health.CaughtUp(time.Now()) })
				passes(2 * time.Second)
			}
			require.Equal(t, replicas == 1, datadir.Exists(host.cfg.Dir, "replaced+earlier", "1", datadir.LogFolder))
		})
	}
}

// hostOfBothKinds returns a stopped node that has the only replica of "q", and one of three of "shared". The message "s" of that queue
// lies between "c" and "d" of "q", and all three must be replayed. "e" is the last entry of "q".
func hostOfBothKinds(t *testing.T) (c *cluster, host, other *instance) {
	c, host = hostOfTwoMessages(t, 1)
	c.declareAll(host, 3, "shared")
	c.statsOf(host, "shared", func(s bourse.QueueStats) bool { return len(s.Nodes) == 3 })
	l := newCallers(t, host.broker)
	for _, step := range [][2]string{{"q", "c"}, {"shared", "s"}, {"q", "d e"}, {"shared", "t u"}} {
		putMarked(l, step[0], step[1])
		passes(time.Second)
	}
	host.stop()
	return c, host, c.instances[slices.IndexFunc(c.instances, func(in *instance) bool { return in != host })]
}

func TestCorruptionOfAnotherGroupSparesAnOnlyCopy(t *testing.T) {
	for name, corrupt := range map[string]func(t *testing.T, dir string){
		"one bit":    func(t *testing.T, dir string) { flipBit(t, dir, markedBody("s")) },
		"many bytes": func(t *testing.T, dir string) { overwriteText(newCallers(t), dir, datadir.LogFolder, markedBody("s")) },
	} {
		simulateCase(t, name, func(t *testing.T) {
			c, host, other := hostOfBothKinds(t)
			corrupt(t, host.cfg.Dir)
			for round, ids := range []string{"f", "g"} { // the second rescue begins with what the first has copied
				host = c.run(host.cfg)
				c.statsOf(other, "q", func(s bourse.QueueStats) bool { return s.Ready == 5+round })
				require.DirExists(t, filepath.Join(host.cfg.Dir, datadir.RejoinFolder))
				putMarked(newCallers(t, other.broker), "q", ids)
				host.stop()
				if round == 0 {
					c.ok(datadir.MarkDamaged(host.cfg.Dir, "a test"))
				}
			}
			host = c.run(host.cfg)
			l := newCallers(t, host.broker)
			for id := range strings.FieldsSeq("a b c d e f g") {
				d := l.get("q")
				require.Equal(t, markedBody(id), d.Body)
				l.ok(d.AckSync(l.ctx))
			}
		})
	}
}

func TestRescuedReplicaSurvivesARestartBeforeItHasItsSlot(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, func(t *testing.T) {
		c, host, other := hostOfBothKinds(t)
		flipBit(t, host.cfg.Dir, markedBody("s"))
		copied, goOn := make(chan struct{}), make(chan struct{})
		c.prepare = func(cfg *replicate.Config) { seamsIn(cfg).Reviving = func(string) { close(copied); <-goOn } }
		host = c.run(host.cfg)
		<-copied
		time.AfterFunc(time.Minute, func() { close(goOn) })
		host.stop()
		c.ok(os.RemoveAll(filepath.Join(host.cfg.Dir, datadir.RejoinFolder)))
		host = c.run(host.cfg)
		passes(10 * time.Second)
		newCallers(t, other.broker).drain("q", "a b c d e")
		require.Empty(t, inspect.Stats(t, host.broker).Cluster.Stopped)
	})
}

func TestOnlyCopyThatLacksAnEntryStaysAside(t *testing.T) {
	for _, id := range []string{"a", "c", "e"} {
		simulateSample(t, 3, id, func(t *testing.T) {
			c, host, other := hostOfBothKinds(t)
			overwriteText(newCallers(t), host.cfg.Dir, datadir.LogFolder, markedBody(id))
			host = c.run(host.cfg)
			passes(20 * time.Second)
			require.Equal(t, []string{"q"}, inspect.Stats(t, other.broker).Cluster.Stopped)
			require.Contains(t, fmt.Sprint(inspect.Stats(t, other.broker).Cluster.Problems), datadir.RejoinFolder)
			require.DirExists(t, filepath.Join(host.cfg.Dir, datadir.RejoinFolder, datadir.LogFolder))
		})
	}
}

// flipBit changes the first place in the log of a node that has a text.
func flipBit(t *testing.T, dir string, text []byte) {
	segments, _ := filepath.Glob(filepath.Join(dir, datadir.LogFolder, "*.log"))
	for _, name := range segments {
		data, _ := os.ReadFile(name)
		if at := bytes.Index(data, text); at >= 0 {
			f, err := os.OpenFile(name, os.O_WRONLY, 0)
			require.NoError(t, err)
			_, err = f.WriteAt([]byte{data[at] ^ 1}, int64(at))
			require.NoError(t, errors.Join(err, f.Close()))
			return
		}
	}
	t.Fatalf("%q is not in %s", text, strings.Join(segments, ", "))
}
