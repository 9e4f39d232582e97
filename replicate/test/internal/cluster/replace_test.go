package cluster

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/storage"
)

// Goal: a node whose data has changed says so and stays out, Replace brings it back, and the cluster loses nothing by either. Method: three
// brokers with numbered messages, which are read back whole at every node.

var clusterDamages = flag.Int("damages", 0, "rounds of TestDamagedNode; 0: a few")

// backlog is a queue with the messages 0 to n-1.
type backlog struct {
	*callers
	b *brokers
	n int
}

func newBacklog(t *testing.T, c *cluster) *backlog {
	b := c.startBrokers(t, func(*replicate.Node) {})
	l := &backlog{callers: newCallers(t, b.all...), b: b}
	l.ctx = t.Context()
	l.declare(bourse.Queue{Name: l.q})
	return l
}

func (l *backlog) add(node, n int) {
	l.Helper()
	var batch []bourse.Message
	for range n {
		batch = append(batch, bourse.Message{RoutingKey: l.q, Body: bodyOf(l.n)})
		l.n++
	}
	l.ok(l.b.at(node).PublishBatch(ctxOf(l.T), batch))
}

// verifyAt reads all messages from the store of a node.
func (l *backlog) verifyAt(node int) {
	l.Helper()
	i := 0
	for m, err := range l.b.at(node).Browse(ctxOf(l.T), l.q, bourse.BrowseOptions{}) {
		l.ok(err)
		if !bytes.Equal(m.Body, bodyOf(i)) {
			l.Fatalf("message %d at node %d is %.30q", i, node+1, m.Body)
		}
		i++
	}
	l.equal(fmt.Sprint(l.n), i)
}

func (l *backlog) stop(i int) {
	l.b.close(l.T, i)
	l.b.nodes[i] = nil
}

// resume starts the nodes that are down, and their brokers.
func (l *backlog) resume() error {
	err := l.b.start()
	for i, n := range l.b.nodes {
		if err == nil && l.b.all[i] == nil {
			l.b.all[i], err = bourse.NewBroker(ctxOf(l.T), bourse.Options{Engine: n})
		}
	}
	return err
}

// compactLogs makes the nodes that run drop their logs for snapshots.
func (l *backlog) compactLogs() {
	for _, n := range l.b.nodes {
		if n == nil {
			continue
		}
		for _, log := range partsOf(n).groups.AllHosted() {
			l.ok(log.CatchUp(ctxOf(l.T))) // or a follower would keep the last entries
			until(l, "a snapshot is taken", func() bool {
				log.ProposeNote(raftentry.Note{})
				_, err := partsOf(n).host.NodeHost().SyncRequestSnapshot(ctxOf(l.T), log.ID(),
					dragonboat.SnapshotOption{OverrideCompactionOverhead: true})
				return err == nil
			})
		}
	}
}

// All members are replaced in turn, so in the end no first copy is left. That also moves a cluster from Dragonboat's Pebble store.
func TestReplaceAllNodes(t *testing.T) {
	testenv.NotQuick(t)
	t.Parallel()
	c := newCluster(t)
	c.pebble = []uint64{1, 2, 3}
	c.secure(t)
	l := newBacklog(t, c)
	l.equal("true", partsOf(c.nodes[0]).host.LogStore() == nil)
	c.pebble = nil
	l.add(0, 2000)
	l.is(replicate.Replace(l.ctx, c.cfgs[0]), bourse.ErrDirInUse)
	for round, i := range []int{0, 1, 2, 0}[:sized(3, 4)] {
		l.stop(i)
		l.add((i+1)%3, 10)
		if round > 0 { // the first one catches up by the log
			l.compactLogs()
		}
		if round == 1 {
			c.cfgs[i].Dir += " on a new machine"
		}
		l.ok(replicate.Replace(ctxOf(t), c.cfgs[i]))
		l.ok(l.resume())
		l.verifyAt(i)
		l.equal("true", partsOf(c.nodes[i]).host.LogStore() != nil && partsOf(c.nodes[i]).cluster.ReplicaID(1) != uint64(i+1))
		l.add(i, 10)
		l.ok(l.b.at(i).Declare(ctxOf(t), bourse.Queue{Name: fmt.Sprint("group", round)}))
	}
	c.moveLeadersTo(3, 1)
	for i := range 3 {
		l.verifyAt(i)
		l.put(to(fmt.Sprint("group", i)), "a")
		l.drain(fmt.Sprint("group", i), "a")
	}
}

func TestReplaceWithoutMajority(t *testing.T) { simulate(t, testReplaceWithoutMajority) }

func testReplaceWithoutMajority(t *testing.T) {
	c, l := newCluster(t), newCallers(t)
	l.ok(c.start())
	together(3, func(i int) { _ = c.nodes[i].Close() })
	cfg := c.cfgs[0]
	cfg.NoRejoin = true
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	l.is(replicate.Replace(ctx, cfg), bourse.ErrNoQuorum)
	_, err := replicate.Start(cfg)
	l.is(err, replicate.ErrDamaged)
	cfg.KeepDamaged = true
	n, err := replicate.Start(cfg)
	l.ok(err)
	l.ok(n.Close())
	l.ok(os.RemoveAll(filepath.Join(cfg.Dir, datadir.LogFolder)))
	_, err = replicate.Start(cfg)
	l.is(err, replicate.ErrDamaged)
	delete(cfg.Members, 3)
	l.is(replicate.Replace(ctx, cfg), bourse.ErrInvalid)
}

// corruptFile changes, shortens or removes a file of the log or of a snapshot.
func (l *backlog) corruptFile(dir string, rnd *rand.Rand) string {
	var files []string
	l.ok(filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if ext := filepath.Ext(path); ext == ".log" || ext == ".ckpt" || ext == ".gbsnap" {
			files = append(files, path)
		}
		return err
	}))
	path := files[rnd.IntN(len(files))]
	b, err := os.ReadFile(path)
	l.ok(err)
	at := rnd.IntN(max(len(bytes.TrimRight(b, "\x00")), 1))
	switch rnd.IntN(4) {
	case 0:
		l.ok(os.Remove(path))
		return path + " removed"
	case 1:
		b = b[:at]
	default:
		b[at] ^= 1 << rnd.IntN(8)
	}
	l.ok(os.WriteFile(path, b, 0o600))
	return fmt.Sprintf("%s changed at %d of %d", path, at, len(b))
}

func TestDamagedNode(t *testing.T) { simulate(t, testDamagedNode) }

func testDamagedNode(t *testing.T) {
	c, rnd := newCluster(t), rand.New(rand.NewPCG(1, 15))
	for i := range c.cfgs {
		c.cfgs[i].NoRejoin = true
	}
	l, rounds, told := newBacklog(t, c), 0, 0
	l.add(0, 4000)
	for ; rounds < *clusterDamages || told < sized(1, 4); rounds++ {
		i := rounds % 3
		l.add(i, 10)
		if rounds%4 == 0 {
			l.compactLogs()
		}
		l.stop(i)
		what := l.corruptFile(c.cfgs[i].Dir, rnd)
		err := l.resume()
		if err != nil {
			bad, ok := errors.AsType[*storage.CorruptError](err)
			if !ok || !errors.Is(err, replicate.ErrDamaged) || !strings.Contains(bad.File, filepath.Base(filepath.Dir(c.cfgs[i].Dir))) {
				t.Fatalf("%s: %v", what, err)
			}
			told++
			l.add((i+1)%3, 1)
			l.ok(replicate.Replace(ctxOf(t), c.cfgs[i]))
			aside, _ := filepath.Glob(filepath.Join(c.cfgs[i].Dir, datadir.ReplacedFolder+"*"))
			l.ok(errors.Join(os.RemoveAll(aside[0]), l.resume()))
		}
		l.verifyAt(i)
	}
	t.Logf("%d corrupt directories: %d were refused and replaced, the others were whole; %d messages", rounds, told, l.n)
}
