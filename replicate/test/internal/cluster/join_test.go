package cluster

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: nodes with Config.Join form one cluster, and it keeps its messages while members come and go. Method: instances of an application
// in this process.

func TestMoreThanExpectFormOneCluster(t *testing.T) { simulate(t, testMoreThanExpectFormOneCluster) }

func testMoreThanExpectFormOneCluster(t *testing.T) {
	c := newJoinCluster(t, 5, 3)
	all := c.form()
	spare := all[slices.IndexFunc(all, func(in *instance) bool { return !partsOf(in.node).cluster.IsVoter(in.node.Node()) })]
	c.put(spare, "jobs", 20) // a spare can create a Raft group, in which it is no founder
	c.take(all[0], "jobs", 20)
	c.await(3, all...)
}

func TestFormingWaitsForEveryJoinAddress(t *testing.T) {
	simulate(t, testFormingWaitsForEveryJoinAddress)
}

func testFormingWaitsForEveryJoinAddress(t *testing.T) {
	c := newJoinCluster(t, 3, 2)
	a, b := c.run(c.config(c.base.Join[0])), c.run(c.config(c.base.Join[1]))
	awaitProblem(t, a.node, problems.Joining, c.base.Join[2]+" does not answer")
	b.stop()
	b = c.run(b.cfg)
	c.await(2, a, b, c.run(c.config(c.base.Join[2])))
}

func TestGrowingAndShrinking(t *testing.T) { simulate(t, testGrowingAndShrinking) }

func testGrowingAndShrinking(t *testing.T) {
	c, ctx := newJoinCluster(t, 1, 1), ctxOf(t)
	one := c.form()[0]
	c.put(one, "first", 30)
	if err := one.node.Leave(ctx); !errors.Is(err, bourse.ErrUnsafeChange) || !strings.Contains(err.Error(), "last voter") {
		t.Fatalf("the only node leaves: %v", err)
	}
	two, three := c.add(one), c.add(one)
	c.await(1, one, two, three)
	if why := one.node.Report().NotSafeToStop + two.node.Report().NotSafeToStop; !strings.HasSuffix(why, "spares stop without it") {
		t.Errorf("why the only voter and a spare are not safe to stop: %q", why)
	}
	c.ok(three.node.SetVoters(ctx, 3))
	c.await(3, one, two, three)
	c.put(two, "second", 30) // its group begins with other members than the first

	c.ok(one.node.Leave(ctx))
	c.await(2, two, three)
	if _, err := one.broker.Enqueue(ctx, "first", bourse.Message{}); !errors.Is(err, bourse.ErrClosed) {
		t.Errorf("the broker of a node that has left: %v", err)
	}
	one.cfg.NoRejoin = true
	if _, err := c.try(one.cfg); !errors.Is(err, replicate.ErrRemoved) {
		t.Errorf("the start of a node that has left: %v", err)
	}
	for _, l := range partsOf(three.node).groups.AllHosted() { // the restart below reads members and founders from snapshots
		_, err := partsOf(three.node).host.NodeHost().SyncRequestSnapshot(ctx, l.ID(), dragonboat.SnapshotOption{})
		c.ok(err)
	}
	c.ok(two.node.Leave(ctx))
	c.await(1, three)
	three.stop()
	three = c.run(three.cfg)
	c.take(three, "first", 30)
	c.take(three, "second", 30)
}

func TestRemovingADeadNode(t *testing.T) { simulate(t, testRemovingADeadNode) }

func testRemovingADeadNode(t *testing.T) {
	c, ctx := newJoinCluster(t, 3, 3), ctxOf(t)
	all := c.form()
	c.put(all[0], "jobs", 30)
	dead := all[2].node.Node()
	all[2].stop()
	until(t, "it is down", func() bool { return !partsOf(all[0].node).coordinator.Statuses()[dead].Up })
	if err := all[0].node.Remove(ctx, all[1].node.Node()); !errors.Is(err, bourse.ErrUnsafeChange) ||
		!strings.Contains(err.Error(), "down: node "+partsOf(all[0].node).cluster.Name(dead)) {
		t.Fatalf("removing a running voter beside a dead one: %v", err)
	}
	if err := all[0].node.Remove(ctx, 7); !errors.Is(err, bourse.ErrNotFound) {
		t.Errorf("removing a stranger: %v", err)
	}
	c.ok(all[0].broker.RemoveNode(ctx, dead))
	c.await(2, all[:2]...)
	pinned := all[2].cfg
	pinned.NoRejoin = true
	if _, err := c.try(pinned); !errors.Is(err, replicate.ErrRemoved) {
		t.Errorf("the start of a node that was removed while it was down: %v", err)
	}
	next := c.run(all[2].cfg)
	c.await(3, all[0], all[1], next)
	c.take(next, "jobs", 30)

	c.ok(next.node.Remove(ctx, all[0].node.Node())) // a running one shuts down by itself
	<-all[0].node.Removed()
	c.await(2, all[1], next)
}

func TestLeaveGivesUpWithItsContext(t *testing.T) { simulate(t, testLeaveGivesUpWithItsContext) }

func testLeaveGivesUpWithItsContext(t *testing.T) {
	c := newJoinCluster(t, 2, 2)
	all := c.form()
	ctx, cancel := context.WithCancel(ctxOf(t))
	all[0].node.OnRemoval(func(context.Context) error {
		all[1].stop() // so that the removal cannot end
		cancel()
		return nil
	})
	if err := all[0].node.Leave(ctx); !errors.Is(err, context.Canceled) {
		t.Fatalf("Leave without a majority: %v", err)
	}
	until(t, "Close has stopped waiting", func() bool { return partsOf(all[0].node).stopper.Stopped() })
}

func TestOneBackupMakesOneCluster(t *testing.T) { simulate(t, testOneBackupMakesOneCluster) }

func testOneBackupMakesOneCluster(t *testing.T) {
	c, ctx := newJoinCluster(t, 2, 2), ctxOf(t)
	single, err := bourse.NewBroker(ctx, bourse.Options{Dir: t.TempDir()})
	c.ok(err)
	var backup bytes.Buffer
	c.ok(errors.Join(single.Backup(ctx, &backup), single.Close()))
	cfgs := []replicate.Config{c.config(c.base.Join[0]), c.config(c.base.Join[1])}
	for _, cfg := range cfgs {
		c.ok(replicate.Restore(ctx, cfg, bytes.NewReader(backup.Bytes())))
	}
	first := c.run(cfgs[0])
	if _, err := c.try(cfgs[1]); !errors.Is(err, bourse.ErrForeignDir) || !strings.Contains(err.Error(), "on one instance only") {
		t.Fatalf("the start of a second copy: %v", err)
	}

	// Where the two cannot meet at the start, they report it later.
	until(t, "the first has its table", func() bool { return partsOf(first.node).cluster.Table() != nil })
	first.stop()
	second := c.run(cfgs[1])
	until(t, "the second has its table", func() bool { return partsOf(second.node).cluster.Table() != nil })
	awaitProblem(t, c.run(cfgs[0]).node, problems.OtherCluster, "different clusters")
}

func TestEmptyNodesAtFormerAddressesFindTheCluster(t *testing.T) {
	simulate(t, testEmptyNodesAtFormerAddressesFindTheCluster)
}

func testEmptyNodesAtFormerAddressesFindTheCluster(t *testing.T) {
	c := newJoinCluster(t, 1, 1)
	first := c.form()[0]
	second := c.run(c.config(""))
	c.await(1, first, second)
	c.ok(first.node.Leave(ctxOf(t)))
	third := c.run(c.config(c.base.Join[0]))
	until(t, "it is in a cluster", func() bool { return partsOf(third.node).cluster.Table() != nil })
	if partsOf(third.node).cluster.Table().Cluster != partsOf(second.node).cluster.Table().Cluster {
		t.Error("it has formed a second cluster")
	}
}

func TestNoClusterFormsWithAWrongAdvertise(t *testing.T) {
	simulate(t, testNoClusterFormsWithAWrongAdvertise)
}

func testNoClusterFormsWithAWrongAdvertise(t *testing.T) {
	c := newJoinCluster(t, 2, 2)
	c.base.Advertise = c.base.Join[0]
	first, second := c.run(c.config(c.base.Join[0])), c.run(c.config(c.base.Join[1]))
	awaitProblem(t, first.node, problems.Joining, "Config.Advertise must be")
	second.stop()
	second.cfg.Advertise = ""
	c.await(2, first, c.run(second.cfg))
}

func TestAMemberWarnsOfAWrongAdvertise(t *testing.T) { simulate(t, testAMemberWarnsOfAWrongAdvertise) }

func testAMemberWarnsOfAWrongAdvertise(t *testing.T) {
	c := newJoinCluster(t, 1, 1)
	in := c.form()[0]
	in.stop()
	var log testkit.Log
	in.cfg.Advertise = freeAddress(t)
	in.cfg.Logger = log.Logger()
	c.run(in.cfg)
	until(t, "it warns", func() bool { return log.Has("does not reach itself at Config.Advertise") })
}

func TestAbsenceCountsOnlyWithAMajority(t *testing.T) {
	simulate(t, testAbsenceCountsOnlyWithAMajority)
}

func testAbsenceCountsOnlyWithAMajority(t *testing.T) {
	c := newJoinCluster(t, 3, 3)
	all := c.form()
	n, absent := all[0].node, all[2].node.Node()
	all[2].stop()
	until(t, "its absence counts", func() bool { return partsOf(n).coordinator.Statuses()[absent].DownFor > 0 })
	all[1].stop()
	until(t, "the majority is lost", func() bool { return !partsOf(n).coordinator.Statuses()[all[1].node.Node()].Up })
	if counted := partsOf(n).coordinator.Statuses()[absent].DownFor; counted > 0 {
		t.Fatalf("%v of absence count without a majority", counted)
	}
	back := time.Now()
	c.run(all[1].cfg)
	until(t, "its absence counts again", func() bool { return partsOf(n).coordinator.Statuses()[absent].DownFor > 0 })
	if counted := partsOf(n).coordinator.Statuses()[absent].DownFor; counted > time.Since(back) {
		t.Errorf("%v of absence count, which is more than the time since the majority is back", counted)
	}
}

// A table that arrives in a hello is how a node that was paused learns of its replacement.
func TestANodeThatWasReplacedWhilePausedShutsDown(t *testing.T) {
	simulate(t, testANodeThatWasReplacedWhilePausedShutsDown)
}

func testANodeThatWasReplacedWhilePausedShutsDown(t *testing.T) {
	c := newJoinCluster(t, 1, 1)
	voter := c.form()[0]
	c.put(voter, "jobs", 1)
	paused := c.add(voter)
	c.await(1, voter, paused)
	id := paused.node.Node()
	_, err := partsOf(voter.node).tables.Change(ctxOf(t), func(table *membership.Table) (*membership.Table, error) {
		seen := partsOf(voter.node).coordinator.Statuses()
		seen[id] = membership.Status{DownFor: time.Hour}
		if _, member := table.Member(id); !member {
			return table, nil
		}
		p := partsOf(voter.node)
		limits := membership.Timeouts{Absent: p.cfg.ReplaceAfter, Brief: 20 * p.timeouts.Election()}
		next := table.Next(seen, nil, limits).Next(seen, nil, limits)
		next.Version = table.Version + 1 // it does not hear that its removal begins
		return next, nil
	})
	c.ok(err)
	until(t, "it closes by itself", partsOf(paused.node).stopper.Stopped)
	_ = paused.node.Close() // returns when that is complete
	if !chans.IsClosed(paused.node.Removed()) || !paused.node.Replaced() || paused.broker.Health().Live {
		t.Fatalf("replaced: %v; %+v", paused.node.Replaced(), paused.broker.Health())
	}
	awaitProblem(t, paused.node, problems.Removed, "the cluster has replaced it")
	back := c.run(paused.cfg)
	c.await(1, voter, back)
	c.take(back, "jobs", 1)
}

func TestASpareSucceedsAnAbsentVoter(t *testing.T) { simulate(t, testASpareSucceedsAnAbsentVoter) }

func testASpareSucceedsAnAbsentVoter(t *testing.T) {
	c := newJoinCluster(t, 3, 3)
	c.base.ReplaceAfter = 15 * time.Second // ten idle minutes would cost too much CPU time
	all := c.form()
	c.put(all[0], "jobs", 10)
	all[2].stop()
	spare := c.add(all[0])
	c.await(3, all[0], all[1], spare)
	back := c.run(all[2].cfg)
	if back.node.Node() == all[2].node.Node() || !datadir.Exists(back.cfg.Dir, datadir.RejoinFolder, datadir.IdentityFile) {
		t.Errorf("it came back as node %d, or without keeping its data aside", back.node.Node())
	}
	c.await(3, all[0], all[1], spare, back)
	c.take(back, "jobs", 10)
}

func TestALostVolumeJoinsAsANewNode(t *testing.T) { simulate(t, testALostVolumeJoinsAsANewNode) }

func testALostVolumeJoinsAsANewNode(t *testing.T) {
	c := newJoinCluster(t, 3, 3)
	all := c.form()
	c.put(all[0], "jobs", 10)
	all[1].stop()
	all[1] = c.run(c.config(all[1].cfg.Listen))
	c.await(3, all...)
	c.take(all[1], "jobs", 10)
}

func TestACorruptMemberCatchesUpBeforeItVotes(t *testing.T) {
	simulate(t, testACorruptMemberCatchesUpBeforeItVotes)
}

func testACorruptMemberCatchesUpBeforeItVotes(t *testing.T) {
	c := newJoinCluster(t, 3, 3)
	all := c.form()
	c.put(all[0], "jobs", 10)
	id := all[1].node.Node()
	all[1].stop()
	c.ok(datadir.MarkDamaged(all[1].cfg.Dir, "a test"))
	if _, err := replicate.Check(ctxOf(t), all[1].cfg.Dir); !errors.Is(err, replicate.ErrDamaged) ||
		!strings.Contains(err.Error(), "Empty the directory") ||
		strings.Contains(err.Error(), "replicate.Replace") {
		t.Errorf("the remedy for a corrupt directory with Join: %v", err)
	}
	all[1] = c.run(all[1].cfg)
	until(t, "it has new replicas", func() bool { m, _ := partsOf(all[0].node).cluster.Table().Member(id); return m.Generation > 0 })
	c.await(3, all...)
	c.take(all[1], "jobs", 10)
}

func TestAllNodesMoveAtOnce(t *testing.T) { simulate(t, testAllNodesMoveAtOnce) }

func testAllNodesMoveAtOnce(t *testing.T) {
	c := newJoinCluster(t, 3, 3)
	all := c.form()
	c.put(all[0], "jobs", 10)
	together(3, func(i int) { all[i].stop() })
	join := []string{freeAddress(t), freeAddress(t), freeAddress(t)}
	for i, in := range all {
		cfg := in.cfg
		cfg.Listen = join[i]
		cfg.Join = join
		all[i] = c.run(cfg)
	}
	c.await(3, all...)
	c.take(all[2], "jobs", 10)
}

func TestMovingFromMembersToJoin(t *testing.T) { simulate(t, testMovingFromMembersToJoin) }

func testMovingFromMembersToJoin(t *testing.T) {
	c, ctx := newJoinCluster(t, 3, 3), ctxOf(t)
	members := map[uint64]string{1: c.base.Join[0], 2: c.base.Join[1], 3: c.base.Join[2]}
	var all []*instance
	var fixed []replicate.Config
	for id := uint64(1); id <= 3; id++ {
		cfg := c.config(members[id])
		cfg.Join = nil
		cfg.Expect = 0
		cfg.NodeID = id
		cfg.RaftAddress = members[id]
		cfg.Members = members
		all = append(all, c.run(cfg))
		fixed = append(fixed, cfg)
	}
	c.put(all[0], "jobs", 10)
	early := c.add(all...)
	awaitProblem(t, early.node, problems.Joining, "fixed members")
	for i, in := range all {
		until(t, "it is safe to stop", func() bool { return in.node.Report().NotSafeToStop == "" && in.node.Report().NotReady == "" })
		if _, ok := errors.AsType[*bourse.InvalidError](all[0].node.SetVoters(ctx, 5)); !ok {
			t.Fatalf("a cluster with %d fixed members accepts a change", 3-i)
		}
		in.stop()
		cfg := c.config(in.cfg.Listen)
		cfg.Dir = in.cfg.Dir
		all[i] = c.run(cfg)
	}
	c.await(3, append(all, early)...)
	c.ok(all[0].node.Leave(ctx))
	c.await(3, all[1], all[2], early)
	c.take(early, "jobs", 10)
	all[1].stop()
	if _, err := c.try(fixed[1]); !errors.Is(err, bourse.ErrForeignDir) || !strings.Contains(err.Error(), "uses Config.Join") {
		t.Errorf("back to Members: %v", err)
	}
}
