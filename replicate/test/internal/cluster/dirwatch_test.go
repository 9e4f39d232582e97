package cluster

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/fencing"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// Goal: whatever is deleted from a directory, and whenever, the node notices it and heals, or names the true cause and a safe remedy.

func (l *backlog) awaitFeatures(i int) {
	until(l.T, "the features are stored", func() bool {
		stored, _ := datadir.ReadFeatures(l.b.cfgs[i].Dir)
		return len(stored) > 0
	})
}

func TestDirectoryChangesUnderRunningNode(t *testing.T) {
	simulate(t, testDirectoryChangesUnderRunningNode)
}

func testDirectoryChangesUnderRunningNode(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("open files cannot be deleted")
	}
	c, exits := newCluster(t), make(chan error, 1)
	l, dir := newBacklog(t, c), c.cfgs[2].Dir
	log := filepath.Join(dir, datadir.LogFolder)
	c.prepare = func(cfg *replicate.Config) { cfg.OnFailure = func(err error) { exits <- err } }
	l.add(0, 5)
	l.stop(2)
	oldIdentity, err := os.ReadFile(filepath.Join(dir, datadir.IdentityFile))
	l.ok(err)
	l.startOnly(2)
	for _, change := range []func() error{
		func() error { return os.WriteFile(filepath.Join(dir, datadir.IdentityFile), oldIdentity, 0o600) },
		func() error { return os.Remove(filepath.Join(dir, datadir.IdentityFile)) },
		func() error { return os.Remove(filepath.Join(log, datadir.LogFormatFile)) },
	} {
		l.verifyAt(2)
		l.awaitFeatures(2)
		l.ok(partsOf(c.nodes[2]).identity.WithFile(func(*datadir.IdentityStore) error { return change() }))
		until(t, "the node fails", func() bool { return len(exits) > 0 })
		l.equal("true", strings.Contains((<-exits).Error(), "was deleted, moved or replaced"))
		l.closeFailed(2)
		l.startOnly(2)
	}
	l.verifyAt(2)
	l.equal("3", recordOf(c.nodes[2]).Generation)
}

func TestRemainsOfDeletion(t *testing.T) { simulate(t, testRemainsOfDeletion) }

func testRemainsOfDeletion(t *testing.T) {
	for files, want := range map[string]error{
		"ballast":                           nil,
		"ballast LOCK reserve":              replicate.ErrDamaged,
		"0000000000000007.log":              replicate.ErrDamaged,
		"0000000000000007.ckpt.tmp":         replicate.ErrDamaged,
		"0000000000000007.log somebody.txt": bourse.ErrForeignDir,
	} {
		l, cfg := newCallers(t), newCluster(t).cfgs[0]
		log := filepath.Join(cfg.Dir, datadir.LogFolder)
		l.ok(os.MkdirAll(log, 0o700))
		for name := range strings.FieldsSeq(files) {
			l.ok(os.WriteFile(filepath.Join(log, name), nil, 0o600))
		}
		for _, cfg.NoRejoin = range []bool{true, false} {
			if errors.Is(want, replicate.ErrDamaged) && !cfg.NoRejoin {
				want = nil
			}
			n, err := replicate.Start(cfg)
			if !errors.Is(err, want) {
				t.Errorf("%s, NoRejoin %v: %v, want %v", files, cfg.NoRejoin, err, want)
			}
			if err == nil {
				l.ok(n.Close())
			}
		}
		l.equal("true", datadir.Exists(log, "somebody.txt") == strings.Contains(files, "somebody"))
	}
}

func TestWrongSettingsAndCorruptFeatures(t *testing.T) {
	simulate(t, testWrongSettingsAndCorruptFeatures)
}

func testWrongSettingsAndCorruptFeatures(t *testing.T) {
	c := newCluster(t)
	l, good := newBacklog(t, c), c.cfgs[2]
	l.add(2, 5)
	l.awaitFeatures(2)
	l.stop(2)
	names := func(err error, part string) {
		t.Helper()
		l.is(err, bourse.ErrForeignDir)
		if !strings.Contains(err.Error(), part) || !strings.Contains(err.Error(), "data is unharmed") {
			t.Errorf("%v, want %q", err, part)
		}
	}
	cfg := good
	cfg.Cluster = "other"
	_, err := replicate.Start(cfg)
	names(err, "Config.Cluster")

	cfg = good
	cfg.Members = maps.Clone(good.Members)
	cfg.Members[4] = freeAddress(t)
	n, err := replicate.Start(cfg)
	l.ok(err)
	_, err = bourse.NewBroker(ctxOf(t), bourse.Options{Engine: n})
	l.ok(n.Close())
	names(err, "Config.Members has the ids [1 2 3 4], but the cluster in this directory was formed with the ids [1 2 3]")

	path := filepath.Join(good.Dir, datadir.FeaturesFile)
	text, err := os.ReadFile(path)
	l.ok(err)
	l.ok(os.WriteFile(path, bytes.Replace(text, []byte("job"), []byte("kob"), 1), 0o600))
	l.startOnly(2)
	l.awaitFeatures(2)
	l.verifyAt(2)
	l.equal("0", recordOf(c.nodes[2]).Generation)
}

// Nodes 1 and 2 are copies that have gone on without node 3, which alone has the last messages.
func TestKeepingTheConflictingNode(t *testing.T) { simulate(t, testKeepingTheConflictingNode) }

func testKeepingTheConflictingNode(t *testing.T) {
	c := newCluster(t)
	l := newBacklog(t, c)
	l.kill(0, 1, 2)
	first, second := l.copyOf(0), l.copyOf(1)
	l.startOnly(0, 1, 2)
	l.add(2, 5)
	l.allWhole()
	l.compactLogs()
	l.add(2, 5)
	until(t, "node 3 has exchanged messages with both", func() bool {
		return partsOf(c.nodes[2]).identity.Carries(1) && partsOf(c.nodes[2]).identity.Carries(2)
	})
	l.kill(0, 1, 2)
	c.cfgs[0].Dir = first
	c.cfgs[1].Dir = second
	l.startOnly(0, 1)
	l.ok(l.b.at(0).Declare(ctxOf(t), bourse.Queue{Name: "fork"}))
	served := uint64(time.Now().UnixMilli())
	until(t, "the copies have noted that they serve", func() bool {
		return recordOf(c.nodes[0]).Marks.Served > served && recordOf(c.nodes[1]).Marks.Served > served
	})
	l.startOnly(2)
	for _, n := range c.nodes {
		awaitProblem(t, n, problems.StaleData, "only copy of confirmed messages")
		awaitProblem(t, n, problems.StaleData, fencing.ConflictRemedy)
	}
	until(t, "node 3 shows the members that vote as up", func() bool {
		m := c.nodes[2].Report().Members
		return m[0].State == engine.MemberUp && m[1].State == engine.MemberUp && len(partsOf(c.nodes[2]).problems.All()) == 1
	})

	l.stop(2)
	l.kill(0, 1)
	c.cfgs[0].Dir = dataDir(t)
	c.cfgs[1].Dir = dataDir(t)
	for _, cfg := range c.cfgs {
		l.ok(os.WriteFile(filepath.Join(cfg.Dir, datadir.RestoredFile), nil, 0o600))
	}
	l.startOnly(2, 0)
	awaitProblem(t, c.nodes[2], problems.StaleData, "only copy") // node 2 might still have the other history
	l.startOnly(1)
	l.allWhole()
	l.add(2, 1)
	l.allWhole()
}
