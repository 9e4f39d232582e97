package cluster

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/offline"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/storage"
)

// Goal: a recovered cluster has every message that the surviving directories have. Method: see stoppeddir_test.go; the result is drained.

// exported opens a single process on the export of some directories.
func exported(c *callers, opts bourse.Options, dirs ...string) *bourse.Broker {
	c.Helper()
	var archive bytes.Buffer
	_, err := replicate.Export(c.ctx, &archive, dirs...)
	c.ok(err)
	opts.Dir = dataDir(c.T)
	c.ok(bourse.Restore(opts.Dir, &archive))
	b, err := bourse.NewBroker(c.ctx, opts)
	c.ok(err)
	c.Cleanup(func() { _ = b.Close() })
	return b
}

func drainMarked(c *callers, b *bourse.Broker, queue, ids string) {
	c.Helper()
	c.all = []*bourse.Broker{b}
	for id := range strings.FieldsSeq(ids) {
		d := c.get(queue)
		c.equal(id+" "+string(markedBody(id)), d.ID, string(d.Body))
		c.ok(d.AckSync(c.ctx))
	}
	c.refuses(queue, bourse.ErrEmpty)
}

// editedCopy copies a directory, and changes the log of the copy.
func editedCopy(c *callers, from string, edit func(*raftlog.Store) error) string {
	dir := copyDir(c, from)
	store, err := raftlog.Open(filepath.Join(dir, datadir.LogFolder), raftlog.Options{Storage: storage.Options{SegmentBytes: 1 << 20}})
	c.ok(err)
	c.ok(edit(store))
	c.ok(store.Close())
	return dir
}

func TestRecoverFromSurvivors(t *testing.T) {
	t.Parallel()
	dirs := stoppedCluster(t)
	testkit.InBubble(t, func(t *testing.T) { recoverCluster(t, dirs) })

	group := map[string]uint64{}
	for _, q := range planOf(newCallers(t), dirs...).Queues {
		group[q.Name] = q.Shard
	}
	simulateCase(t, "entries that are not known to be committed", func(t *testing.T) {
		c := newCallers(t)
		dir := editedCopy(c, dirs[0], func(s *raftlog.Store) error {
			stored, err := s.ReadRaftState(group["late"], 1, 0)
			c.ok(err)
			stored.State.Commit = 3
			return s.SaveRaftState([]pb.Update{{ShardID: group["late"], ReplicaID: 1, State: stored.State}}, 0)
		})
		c.equal("true", strings.Contains(planOf(c, dir).String(), "not known to be committed"))
		drainMarked(c, exported(c, bourse.Options{}, dir), "late", "l1")
	})
	simulateCase(t, "groups that are newer than the declarations", func(t *testing.T) {
		c := newCallers(t)
		third := copyDir(c, dirs[2]) // the other cases run meanwhile
		dir := editedCopy(c, dirs[0], func(s *raftlog.Store) error { return s.RemoveNodeData(1, 1) })
		c.equal("true", strings.Contains(planOf(c, dir, third).String(), `Queue "late" is newer`))
		b := exported(c, bourse.Options{}, dir, third)
		drainMarked(c, b, "late", "l1")
		drainMarked(c, b, "a", "a2 a3 a4 a5")
	})
	simulateCase(t, "declarations that are newer than the groups", func(t *testing.T) {
		c := newCallers(t)
		third := copyDir(c, dirs[2]) // the other cases run meanwhile
		dir := editedCopy(c, dirs[0], func(s *raftlog.Store) error { return s.RemoveNodeData(group["late"], 1) })
		c.equal("true", strings.Contains(planOf(c, dir, third).String(), `Queue "late" is in no surviving copy`))
		drainMarked(c, exported(c, bourse.Options{}, dir, third), "late", "")
	})
}

func recoverCluster(t *testing.T, dirs []string) {
	c := newCallers(t)
	before := fingerprint(c, dirs...)
	address := freeAddress(t)
	cfg := replicate.Config{
		NodeID: 1, RaftAddress: address, Members: map[uint64]string{1: address},
		Dir: filepath.Join(dataDir(t), "new"), InsecureLoopback: true,
	}
	*seamsIn(&cfg) = seamsOf(t)
	from, yes := []string{dirs[2], dirs[0]}, func(replicate.Recovery) bool { return true }

	_, err := replicate.Recover(c.ctx, cfg, from, func(r replicate.Recovery) bool { c.equal("a:4 b:2 late:1", backlogOf(r)); return false })
	c.is(err, replicate.ErrNotConfirmed)
	c.equal("false", datadir.Exists(cfg.Dir))
	inside := cfg
	inside.Dir = filepath.Join(dirs[0], "new")
	_, err = replicate.Recover(c.ctx, inside, from, yes)
	c.equal("true", strings.Contains(fmt.Sprint(err), "is in the surviving directory"))

	ending, cancel := context.WithCancel(c.ctx)
	_, err = replicate.Recover(ending, cfg, from, func(replicate.Recovery) bool { cancel(); return true })
	c.is(err, context.Canceled)
	c.ok(os.MkdirAll(filepath.Join(cfg.Dir, offline.UnpackedFolder), 0o700)) // as after a crash
	c.ok(os.WriteFile(filepath.Join(cfg.Dir, datadir.ImportingFile), nil, 0o600))
	var old replicate.Recovery
	for range 2 {
		old, err = replicate.Recover(c.ctx, cfg, from, yes)
		c.ok(err)
	}
	_, err = replicate.Recover(c.ctx, cfg, dirs[2:], yes)
	c.is(err, bourse.ErrForeignDir)
	c.equal(before, fingerprint(c, dirs...))

	n, err := replicate.Start(cfg)
	c.ok(err)
	b, err := bourse.NewBroker(c.ctx, bourse.Options{Engine: n})
	c.ok(err)
	defer func() { _ = b.Close() }()
	drainMarked(c, b, "a", "a2 a3 a4 a5")
	drainMarked(c, b, "late", "l1")
	putMarked(c, "b", "b3")
	drainMarked(c, b, "b", "b1 b2 b3")
	c.equal("true", recordOf(n).Cluster != old.Directories[0].Cluster)
}

func TestRecoveryOfCorruptBodies(t *testing.T) { simulate(t, testRecoveryOfCorruptBodies) }

func testRecoveryOfCorruptBodies(t *testing.T) {
	b := startBrokers(t)
	c := newCallers(t, b.all[0])
	c.declare(bourse.Queue{Name: "a"}, bourse.Queue{Name: "filler"})
	putMarked(c, "a", "a1 a2 a3")
	for _, broker := range b.all {
		newCallers(t, broker).awaitStats("a", ready(3))
	}
	snapshotAll(t, b)
	for _, cfg := range b.cfgs { // corruption behind the newest checkpoint would cost the whole log
		until(t, "a checkpoint", func() bool {
			m := bourse.Message{RoutingKey: "filler", Body: make([]byte, 256<<10)}
			_, _ = rand.Read(m.Body)
			c.ok(c.next().Publish(c.ctx, m))
			found, _ := filepath.Glob(filepath.Join(cfg.Dir, datadir.LogFolder, "*.ckpt"))
			return len(found) > 0 && partsOf(b.nodes[cfg.NodeID-1]).host.LogStore().Stats().Segments > 2
		})
	}
	b.closeAll(t)
	one, two := b.cfgs[0].Dir, b.cfgs[1].Dir
	overwriteText(c, one, datadir.LogFolder, markedBody("a1"))
	overwriteText(c, two, datadir.LogFolder, markedBody("a2"))
	r, err := replicate.Check(c.ctx, one)
	c.is(err, replicate.ErrDamaged)
	c.equal("a 2 1", r.Queues[0].Name, r.Queues[0].Messages, r.Queues[0].Corrupt)
	drainMarked(c, exported(c, bourse.Options{}, one), "a", "a2 a3")
	drainMarked(c, exported(c, bourse.Options{}, one, two), "a", "a1 a2 a3")
}
