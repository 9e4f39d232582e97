package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: a directory opens under any host name and at any path, with all its data, and only for its own node. Method: the tests change a
// directory to what Dragonboat leaves on another host.

func thisHost(t *testing.T) string {
	host, err := os.Hostname()
	newCallers(t).ok(err)
	return host
}

// writtenOn makes a directory of this host look as if another one had written it.
func writtenOn(t *testing.T, dir, host string) {
	l := newCallers(t)
	status, err := datadir.ReadDragonboatFile(dir)
	l.equal(thisHost(t)+" <nil>", status.Hostname, err)
	status.Hostname = host
	l.ok(datadir.WriteDragonboatFile(filepath.Join(dir, datadir.DragonboatFile), &status))
	l.ok(os.Rename(filepath.Join(dir, thisHost(t)), filepath.Join(dir, host)))
}

// Node 1 has Dragonboat's Pebble store, with absolute paths, and node 2 that of this package.
func TestNewHostNameAndPath(t *testing.T) {
	t.Parallel()
	c, l := newCluster(t), newCallers(t)
	c.pebble = []uint64{1}
	l.ok(c.start())
	logs, ms := c.openAll()
	publish(t, testkit.NewStream(t), 50, logs)
	until(t, "all nodes agree", func() bool { return ms[0].Hash() == ms[1].Hash() && ms[1].Hash() == ms[2].Hash() })
	snapshotAll(t, &brokers{cluster: c})
	want := ms[0].Hash()
	c.closeNodes()
	c.pebble = nil

	for _, change := range []func(*replicate.Config){
		func(cfg *replicate.Config) {
			writtenOn(t, cfg.Dir, "old-pod")
			l.ok(os.Rename(cfg.Dir, cfg.Dir+"a"))
			cfg.Dir += "a"
		},
		func(cfg *replicate.Config) { l.ok(os.Rename(cfg.Dir, cfg.Dir+"b")); cfg.Dir += "b" },
	} {
		for i := range c.cfgs {
			change(&c.cfgs[i])
		}
		l.ok(c.start())
		_, ms = c.openAll()
		for i, n := range c.nodes {
			until(t, "the node has its data", func() bool { return ms[i].Hash() == want })
			r, err := partsOf(n).host.NodeHost().GetLogReader(1)
			l.ok(err)
			_, err = os.Stat(r.Snapshot().Filepath) // from where Dragonboat sends it to a lagging node
			l.ok(err)
		}
		c.closeNodes()
	}
}

// usedNode returns the Config of a cluster of one whose directory has a snapshot.
func usedNode(t *testing.T, pebble bool) replicate.Config {
	c, l := newClusterOf(t, 1), newCallers(t)
	if pebble {
		c.pebble = []uint64{1}
	}
	l.ok(c.start())
	log, err := c.nodes[0].Open(t.Context(), 1, enginetest.NewMachine())
	l.ok(err)
	publish(t, testkit.NewStream(t), 5, []logapi.Log{log})
	snapshotAll(t, &brokers{cluster: c})
	c.closeNodes()
	return c.cfgs[0]
}

// opensWhole fails unless the node of usedNode starts with its snapshot.
func opensWhole(t *testing.T, cfg replicate.Config) {
	t.Helper()
	l, m := newCallers(t), enginetest.NewMachine()
	n, err := replicate.Start(cfg)
	l.ok(err)
	_, err = n.Open(t.Context(), 1, m)
	l.ok(err)
	r, err := partsOf(n).host.NodeHost().GetLogReader(1)
	l.ok(err)
	l.equal("true true", m.Count() >= 5, datadir.Exists(r.Snapshot().Filepath))
	l.ok(n.Close())
}

// The process dies after each step on a second host, and the directory comes to a third.
func TestAdoptionInterrupted(t *testing.T) {
	t.Parallel()
	l, killed := newCallers(t), errors.New("killed")
	for pebble, steps := range map[bool]int{false: 3, true: 4} {
		cfg := usedNode(t, pebble)
		for last := range steps + 1 {
			writtenOn(t, cfg.Dir, "first")
			// Of a start that Dragonboat refused.
			l.ok(os.MkdirAll(filepath.Join(cfg.Dir, "second", "00000000000000000007"), 0o700))
			l.ok(os.WriteFile(filepath.Join(cfg.Dir, datadir.DragonboatFile+".tmp"), []byte("half"), 0o600)) // of a kill within a step
			done := 0
			err := datadir.AdoptAs(cfg.Dir, "second", func(step func() error) error {
				done++
				if done > last {
					return killed
				}
				return step()
			})
			if errors.Is(err, killed) != (last < steps) {
				t.Fatalf("killed after %d of %d steps: %v", last, steps, err)
			}
			opensWhole(t, cfg)
		}
	}
}

// A folder in the place of the temporary file has the effect of a full disk: the file cannot be written.
func TestAdoptionWithoutSpace(t *testing.T) { simulate(t, testAdoptionWithoutSpace) }

func testAdoptionWithoutSpace(t *testing.T) {
	cfg, l := usedNode(t, false), newCallers(t)
	writtenOn(t, cfg.Dir, thisHost(t)+"-with-a-longer-name")
	l.ok(os.MkdirAll(filepath.Join(cfg.Dir, datadir.DragonboatFile+".tmp", "folder"), 0o700))
	opensWhole(t, cfg)
	steps, err := datadir.AdoptionSteps(cfg.Dir, thisHost(t))
	l.equal("0 <nil>", len(steps), err)
}

func TestAdoptionKeepsChecks(t *testing.T) {
	t.Parallel()
	l := newCallers(t)
	for _, pebble := range []bool{false, true} {
		cfg := usedNode(t, pebble)
		before, err := datadir.ReadDragonboatFile(cfg.Dir)
		l.ok(err)
		other := cfg
		other.Cluster = "another"
		writtenOn(t, cfg.Dir, "first")
		_, err = replicate.Start(other)
		l.is(err, bourse.ErrForeignDir)
		if after, err := datadir.ReadDragonboatFile(cfg.Dir); after != before || err != nil {
			t.Errorf("%s was %+v, and is %+v, %v", datadir.DragonboatFile, before, after, err)
		}
		opensWhole(t, cfg)

		l.ok(os.CopyFS(filepath.Join(cfg.Dir, "copy"), os.DirFS(filepath.Join(cfg.Dir, thisHost(t)))))
		_, err = replicate.Start(cfg)
		l.is(err, bourse.ErrForeignDir)
		l.ok(os.RemoveAll(filepath.Join(cfg.Dir, "copy")))
		for _, name := range []string{"NODEHOST.ID", datadir.DragonboatFile} {
			l.ok(os.WriteFile(filepath.Join(cfg.Dir, name), []byte("not what Dragonboat wrote"), 0o600))
			_, err = replicate.Start(cfg) // a larger cluster would rejoin
			l.is(err, replicate.ErrDamaged)
			l.equal("true", strings.Contains(err.Error(), name))
		}
	}
}

func TestCorruptDragonboatFileRejoins(t *testing.T) { simulate(t, testCorruptDragonboatFileRejoins) }

func testCorruptDragonboatFileRejoins(t *testing.T) {
	b, l := startBrokers(t), newCallers(t)
	l.ok(b.at(0).Declare(l.ctx, bourse.Queue{Name: l.q}))
	l.ok(b.at(0).Publish(l.ctx, bourse.Message{RoutingKey: l.q}))
	b.close(t, 2)
	b.nodes[2] = nil
	l.ok(os.WriteFile(filepath.Join(b.cfgs[2].Dir, datadir.DragonboatFile), nil, 0o600))
	l.ok(b.start())
	var err error
	b.all[2], err = bourse.NewBroker(l.ctx, bourse.Options{Engine: b.nodes[2]})
	l.ok(err)
	_, err = b.all[2].Get(l.ctx, l.q)
	l.ok(err)
}
