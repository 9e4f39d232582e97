package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/offline"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Goal: old volumes and a restored node never both serve, and no data is discarded. Method: pods in virtual time, which start in several
// orders. A node whose Dragonboat does not run delivers nothing.

const restoredJobs = 3

// backedUp returns the running pods of a cluster with jobs, and its backup.
func backedUp(t *testing.T) (p *pods, all []*instance, archive []byte) {
	p = newPods(t)
	all = p.install(restoredJobs)
	until(t, "the nodes have noted that the cluster serves", func() bool {
		return !slices.ContainsFunc(all, func(in *instance) bool { return partsOf(in.node).arbiter.Standing().Since == 0 })
	})
	var backup bytes.Buffer
	p.ok(all[0].broker.Backup(ctxOf(t), &backup))
	return p, all, backup.Bytes()
}

func (p *pods) restored(cfg replicate.Config, archive []byte) replicate.Config {
	p.t.Helper()
	cfg.Listen = "127.0.0.1:7000"
	p.ok(replicate.Restore(ctxOf(p.t), cfg, bytes.NewReader(archive)))
	return cfg
}

func withRestoreID(cfg replicate.Config, id string) replicate.Config {
	cfg.RestoreID = id
	return cfg
}

// idle fails the test if one of the pods serves, or says that it is ready.
func (p *pods) idle(all ...*instance) {
	p.t.Helper()
	for _, in := range all {
		if partsOf(in.node).host.Running() || in.broker.Health().Ready {
			p.t.Fatalf("node %s serves", in.node.Name())
		}
	}
}

func (p *pods) awaitServing(in *instance) {
	p.t.Helper()
	until(p.t, "it serves", func() bool { return in.node.Leader(1) != 0 && partsOf(in.node).cluster.Table() != nil })
}

// holdsJobs fails the test unless a stopped directory has the jobs.
func (p *pods) holdsJobs(path ...string) {
	p.t.Helper()
	report, err := replicate.Check(ctxOf(p.t), filepath.Join(path...))
	p.ok(err)
	newCallers(p.t).equal(fmt.Sprint("jobs:", restoredJobs), backlogOf(report))
}

func TestOldVolumesYieldToARestoredNode(t *testing.T) {
	simulate(t, testOldVolumesYieldToARestoredNode)
}

func testOldVolumesYieldToARestoredNode(t *testing.T) {
	p, old, archive := backedUp(t)
	p.down(old...)
	cfg := p.volume("web-0")
	cfg.Replicas = 3
	cfg.Zone = "a"
	p.restored(cfg, archive)
	cfg.Replicas = 0
	cfg.Name = ""
	cfg.Zone = ""
	restored := p.upAt(cfg, "")
	passes(time.Second)
	p.idle(restored) // DNS lists no other pod yet
	others := p.up(p.volume("web-3"), p.volume("web-4"))
	p.rest(restored, others[0], others[1])
	m, _ := partsOf(restored.node).cluster.Table().Member(restored.node.Node())
	stats, _ := inspect.QueueStats(t, restored.broker, "jobs")
	newCallers(t).equal("web-0 a 3 3", m.NodeName, m.Zone, restored.node.Report().Replicas, len(stats.Nodes))

	one := p.upAt(old[1].cfg, "")
	awaitProblem(t, one.node, problems.OtherCluster, "The other cluster goes on")
	p.take(restored, "jobs", restoredJobs)
	p.down(restored, others[0], others[1])
	two := p.upAt(old[2].cfg, "") // it has never met the restored cluster
	awaitProblem(t, two.node, problems.OtherCluster, "The other cluster goes on")
	p.idle(one, two)
	p.down(one, two)
	p.holdsJobs(two.cfg.Dir)

	if *long { // the other remedy of the problem
		p.ok(errors.Join(datadir.RemoveYielded(one.cfg.Dir), datadir.RemoveYielded(two.cfg.Dir)))
		p.take(p.up(one.cfg, two.cfg)[0], "jobs", restoredJobs)
	}
}

func TestOneOfTwoServingClustersStops(t *testing.T) {
	testenv.NotQuick(t)
	simulateCase(t, "old volumes that came back unseen", func(t *testing.T) {
		p, old, archive := backedUp(t)
		p.down(old...)
		p.hidden = true
		restored := p.upAt(p.restored(p.volume("web-0"), archive), "")
		p.awaitServing(restored)
		one, two := p.upAt(old[1].cfg, old[1].cfg.Listen), p.upAt(old[2].cfg, old[2].cfg.Listen)
		p.awaitServing(one)
		p.reveal(restored, one, two)
		p.idle(p.restartAfterExit(one, "The other cluster goes on"), p.restartAfterExit(two, "The other cluster goes on"))
		p.take(restored, "jobs", restoredJobs)
	})
	simulateCase(t, "a restore beside a live cluster", func(t *testing.T) {
		p, live, archive := backedUp(t)
		cfg := p.restored(p.volume("web-0"), archive)
		p.hidden = true
		if _, err := p.try(p.place(cfg, "")); !errors.Is(err, bourse.ErrForeignDir) {
			t.Fatalf("the start beside a live cluster: %v", err)
		}
		cfg.Join = nil
		cfg.Expect = 1
		staging := p.upAt(cfg, "127.0.0.200:7000")
		p.awaitServing(staging)
		p.hidden = false
		for i := range live { // a rolling restart is no break
			p.down(live[i])
			live[i] = p.upAt(live[i].cfg, "")
			p.rest(live...)
		}
		p.reveal(staging)
		staging = p.restartAfterExit(staging, "The other cluster goes on")
		p.idle(staging)
		p.take(live[1], "jobs", restoredJobs)
	})
	simulateCase(t, "a restore that points at a cluster which is restarting", func(t *testing.T) {
		p, live, archive := backedUp(t)
		p.down(live...)
		p.hidden = true
		cfg := p.restored(p.volume("web-0"), archive)
		cfg.Join = []string{live[0].cfg.Listen}
		staging := p.upAt(cfg, "")
		p.awaitServing(staging)
		p.hidden = false
		for i := range live {
			live[i] = p.upAt(live[i].cfg, live[i].cfg.Listen)
		}
		began := time.Now()
		p.idle(p.restartAfterExit(staging, "The other cluster goes on"))
		newCallers(t).equal("true", time.Since(began) < 2*timing.StartGrace)
		p.take(live[1], "jobs", restoredJobs)
	})
}

func TestRestoreID(t *testing.T) { simulate(t, testRestoreID) }

func testRestoreID(t *testing.T) {
	p, all, archive := backedUp(t)
	l := newCallers(t)
	p.down(all...)
	p.hidden = true
	cfg := p.restored(withRestoreID(all[0].cfg, "r1"), archive)
	p.restored(cfg, archive)
	l.equal("0", strings.Count(p.log.text(), "was used before"))
	l.ok(replicate.Restore(l.ctx, cfg, iotest.ErrReader(os.ErrNotExist)))
	p.restored(cfg, append(bytes.Clone(archive), 0))
	l.equal("2", strings.Count(p.log.text(), "was used before"))
	all[1] = p.upAt(withRestoreID(all[1].cfg, "r1"), all[1].cfg.Listen)
	all[2] = p.upAt(withRestoreID(all[2].cfg, "r1"), all[2].cfg.Listen)
	all[0] = p.upAt(cfg, "")
	awaitProblem(t, all[0].node, problems.Joining, "every address in Config.Join")
	p.idle(all...)
	l.equal("false", datadir.Exists(all[1].cfg.Dir, datadir.BeforeFolder+"r1")) // the restored cluster has not begun
	p.reveal(all...)
	p.rest(all...)
	l.equal("3", all[1].node.Report().Replicas)
	for _, in := range all {
		p.holdsJobs(in.cfg.Dir, datadir.BeforeFolder+"r1")
	}
	p.take(all[1], "jobs", restoredJobs)
	if !*long {
		return
	}

	// Pod 0 loses its volume, and its init container restores again: once while it sees the others, and once while it does not.
	for _, hidden := range []bool{false, true} {
		p.down(all[0])
		cfg = p.restored(withRestoreID(p.volume("web-0"), "r1"), archive)
		if hidden {
			p.down(all[1], all[2])
		}
		all[0] = p.upAt(cfg, "")
		if hidden {
			passes(2 * timing.StartGrace)
			p.idle(all[0])
			copy(all[1:], p.up(all[1].cfg, all[2].cfg))
			all[0] = p.restartAfterExit(all[0], "exists already")
		}
		p.rest(all...)
		stats, _ := inspect.QueueStats(t, all[0].broker, "jobs")
		l.equal("0", stats.Ready)
	}

	p.down(all...)
	all = p.up(withRestoreID(all[0].cfg, ""), all[1].cfg, withRestoreID(all[2].cfg, ""))
	p.rest(all...)
	p.down(all...)
	cfg = p.restored(withRestoreID(all[0].cfg, "r2"), archive)
	_, err := replicate.Start(withRestoreID(cfg, "r1"))
	l.equal("true", strings.Contains(fmt.Sprint(err), "that of an earlier restore"))
	l.is(replicate.Restore(l.ctx, withRestoreID(cfg, "r1"), bytes.NewReader(archive)), bourse.ErrForeignDir)
}

func TestAFailedRestoreLeavesTheData(t *testing.T) { simulate(t, testAFailedRestoreLeavesTheData) }

// Pod 0 gets half an archive, and all pods start with the id of that restore. Then the settings are rolled back.
func testAFailedRestoreLeavesTheData(t *testing.T) {
	p, old, archive := backedUp(t)
	l := newCallers(t)
	p.down(old...)
	l.is(replicate.Restore(l.ctx, withRestoreID(old[0].cfg, "r1"), bytes.NewReader(archive[:len(archive)/2])), bourse.ErrStorage)
	all := p.up(withRestoreID(old[0].cfg, "r1"), withRestoreID(old[1].cfg, "r1"), withRestoreID(old[2].cfg, "r1"))
	for _, in := range all {
		awaitProblem(t, in.node, problems.Joining, "Its own data is untouched")
	}
	p.idle(all...)
	p.down(all...)
	all = p.up(old[0].cfg, old[1].cfg, old[2].cfg)
	for _, in := range all {
		l.equal("false", datadir.Exists(in.cfg.Dir, datadir.BeforeFolder+"r1"))
	}
	p.rest(all...)
	p.take(all[0], "jobs", restoredJobs)
}

func TestUndoRestore(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, testUndoRestore)
}

// Pod 2 has a new volume at the restore. Pod 1 is undone and started too early, and yields to the restored cluster.
func testUndoRestore(t *testing.T) {
	p, old, archive := backedUp(t)
	l := newCallers(t)
	p.put(old[0], "later", 2)
	p.down(old...)
	cfgs := []replicate.Config{old[0].cfg, old[1].cfg, p.volume("web-2")}
	all := p.up(p.restored(withRestoreID(cfgs[0], "r1"), archive), withRestoreID(cfgs[1], "r1"), withRestoreID(cfgs[2], "r1"))
	p.rest(all...)
	p.put(all[0], "jobs", 1)
	_, err := offline.Undo(l.ctx, cfgs[1].Dir, "r1")
	l.is(err, bourse.ErrDirInUse)

	p.down(all[1])
	undone, err := offline.Undo(l.ctx, cfgs[1].Dir, "r1")
	l.ok(err)
	all[1] = p.upAt(cfgs[1], "")
	awaitProblem(t, all[1].node, problems.OtherCluster, "The other cluster goes on")
	p.down(all...)
	_, err = offline.Undo(l.ctx, cfgs[1].Dir, "r1")
	l.is(err, offline.ErrNothingToUndo)
	_, err = offline.Undo(l.ctx, cfgs[0].Dir, "r2")
	l.is(err, offline.ErrNothingToUndo)
	for _, i := range []int{0, 2} {
		undone, err = offline.Undo(l.ctx, cfgs[i].Dir, "r1")
		l.ok(err)
		l.equal(fmt.Sprint(i == 0), undone.Returned)
	}
	report, err := replicate.Check(l.ctx, undone.Kept)
	l.ok(err)
	l.equal(fmt.Sprint("jobs:", restoredJobs+1), backlogOf(report))
	l.is(replicate.Restore(l.ctx, withRestoreID(cfgs[0], "r1"), bytes.NewReader(archive)), bourse.ErrForeignDir)

	all = p.up(cfgs...)
	p.rest(all...)
	p.take(all[2], "later", 2)
	p.take(all[2], "jobs", restoredJobs)
}

func TestRestoreIDInARollingUpdate(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, testRestoreIDInARollingUpdate)
}

// Every pod restores, and pod 0 does so while the others still run the old cluster.
func testRestoreIDInARollingUpdate(t *testing.T) {
	p, all, archive := backedUp(t)
	for i := range all {
		if i == 1 {
			awaitProblem(t, all[0].node, problems.Joining, "has the data of another cluster")
			p.take(all[1], "jobs", restoredJobs)
		}
		p.idle(all[:i]...)
		p.down(all[i])
		all[i] = p.upAt(p.restored(withRestoreID(all[i].cfg, "r1"), archive), "")
	}
	first := all[0]
	for _, in := range all {
		if in.node.ClusterID() < first.node.ClusterID() {
			first = in
		}
	}
	for i := range all {
		if all[i] != first {
			all[i] = p.restartAfterExit(all[i], "exists already")
		}
	}
	p.rest(all...)
	p.take(all[2], "jobs", restoredJobs)
}

func TestRecoverAndImportWithARestoreID(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, testRecoverAndImportWithARestoreID)
}

func testRecoverAndImportWithARestoreID(t *testing.T) {
	p, all, _ := backedUp(t)
	l, yes := newCallers(t), func(replicate.Recovery) bool { return true }
	p.down(all...)
	cfg := withRestoreID(all[0].cfg, "r1")
	_, err := replicate.Recover(l.ctx, cfg, []string{cfg.Dir}, func(replicate.Recovery) bool { return false })
	l.is(err, replicate.ErrNotConfirmed)
	p.holdsJobs(cfg.Dir)
	for range 2 {
		_, err = replicate.Recover(l.ctx, cfg, []string{cfg.Dir}, yes)
		l.ok(err)
	}
	p.holdsJobs(cfg.Dir, datadir.BeforeFolder+"r1")
	empty := p.place(withRestoreID(p.volume("web-1"), "r1"), "")
	_, err = replicate.Recover(l.ctx, empty, []string{empty.Dir}, yes)
	l.is(err, replicate.ErrNothingToImport)
	all = append(p.up(cfg, withRestoreID(all[2].cfg, "r1")), p.run(empty))
	p.rest(all...)
	p.take(all[2], "jobs", restoredJobs)
	p.down(all...)

	dir := filepath.Join(dataDir(t), "single")
	single := &instance{broker: openSingle(t, dir, nil)}
	p.put(single, "imported", 2)
	l.ok(single.broker.Close())
	cfg = withRestoreID(cfg, "r2")
	for range 2 {
		l.ok(replicate.Import(l.ctx, cfg, dir))
	}
	all = p.up(cfg, withRestoreID(all[1].cfg, "r2"), withRestoreID(all[2].cfg, "r2"))
	p.rest(all...)
	p.take(all[1], "imported", 2)
}
