package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: the rules of package identity reach the directory, Dragonboat and the operator. The rules themselves are tested there.

func awaitProblem(t *testing.T, n *replicate.Node, kind problems.Kind, part string) {
	t.Helper()
	until(t, fmt.Sprintf("node %d has the problem %s: %s", n.Node(), kind, part), func() bool {
		return slices.ContainsFunc(partsOf(n).problems.All(), func(p problems.Problem) bool {
			return p.Kind == kind && strings.Contains(p.Text, part)
		})
	})
}

func recordOf(n *replicate.Node) identity.Record {
	r, _ := partsOf(n).identity.State()
	return r
}

func TestLateFounder(t *testing.T) { simulate(t, testLateFounder) }

func testLateFounder(t *testing.T) {
	c, l := newCluster(t), newCallers(t)
	logs, ms := make([]logapi.Log, 3), make([]*enginetest.Machine, 3)
	open := func(i int) {
		l.ok(c.startNode(i))
		var err error
		ms[i] = enginetest.NewMachine()
		logs[i], err = c.nodes[i].Open(t.Context(), 1, ms[i])
		l.ok(err)
	}
	open(0)
	n := c.nodes[0]
	awaitProblem(t, n, problems.Rejoining, "to form a new cluster")
	l.equal("false false 0 true", partsOf(n).host.Running(), accepting(logs[0]), n.Leader(1), n.MoveLeader(1, 2) != nil)
	n.Progress(1)
	l.ok(n.Close())

	open(0)
	open(1)
	publish(t, testkit.NewStream(t), 10, logs[:2])
	l.ok(c.nodes[1].Close())
	open(2) // beside a bare majority, and without a broker that could admit it
	until(t, "the late founder has caught up", func() bool { return ms[2].Count() > 0 && ms[2].Hash() == ms[0].Hash() })
}

func TestEmptyDirectoryTakesCorrectedNodeID(t *testing.T) {
	simulate(t, testEmptyDirectoryTakesCorrectedNodeID)
}

func testEmptyDirectoryTakesCorrectedNodeID(t *testing.T) {
	c, l := newCluster(t), newCallers(t)
	l.ok(c.startNode(0))
	l.ok(c.nodes[0].Close())
	c.cfgs[1].Dir = c.cfgs[0].Dir
	l.ok(c.startNode(1))
	l.equal("2", recordOf(c.nodes[1]).Node)
}

func TestEmptyMajorityAndSurvivor(t *testing.T) { simulate(t, testEmptyMajorityAndSurvivor) }

func testEmptyMajorityAndSurvivor(t *testing.T) {
	c := newCluster(t)
	l := newBacklog(t, c)
	l.add(0, 5)
	l.verifyAt(2)
	l.kill(0, 1, 2)
	first, second := c.cfgs[0].Dir, c.cfgs[1].Dir
	c.cfgs[0].Dir = dataDir(t)
	c.cfgs[1].Dir = dataDir(t)
	l.startOnly(0, 1)
	l.ok(l.b.at(0).Declare(ctxOf(t), bourse.Queue{Name: "new"}))
	l.startOnly(2)
	for _, n := range c.nodes {
		awaitProblem(t, n, problems.OtherCluster, "different clusters")
	}
	l.equal("0", c.nodes[2].Leader(1))
	l.kill(0, 1)
	c.cfgs[0].Dir = first
	c.cfgs[1].Dir = second
	l.startOnly(0, 1)
	l.allWhole()
}

// The copy starts while the others are down, so it has opened its replicas when it is found out.
func TestCopyThatIsFoundLate(t *testing.T) { simulate(t, testCopyThatIsFoundLate) }

func testCopyThatIsFoundLate(t *testing.T) {
	c := newCluster(t)
	l := newBacklog(t, c)
	l.stop(2)
	old := l.copyOf(2)
	l.startOnly(2)
	l.stop(1)
	l.add(2, 5)
	l.kill(0, 2)
	var exits atomic.Int32
	c.cfgs[2].Dir = old
	c.prepare = func(cfg *replicate.Config) { cfg.OnFailure = func(error) { exits.Add(1) } }
	l.startOnly(2, 0)
	awaitProblem(t, c.nodes[2], problems.StaleData, "old copy")
	l.equal("0", exits.Load())
	l.startOnly(1)
	until(t, "the node fails", func() bool { return exits.Load() > 0 })
	l.closeFailed(2)
	l.startOnly(2)
	l.allWhole()
	l.equal("1", exits.Load())
}

// The file of the identity is current, as in a copy that was taken a moment before the node died.
func TestCommitBeyondTheLog(t *testing.T) { simulate(t, testCommitBeyondTheLog) }

func testCommitBeyondTheLog(t *testing.T) {
	c := newCluster(t)
	l := newBacklog(t, c)
	l.add(2, 1)
	var exits atomic.Int32
	c.prepare = func(cfg *replicate.Config) { cfg.OnFailure = func(error) { exits.Add(1) } }
	l.stop(2)
	l.startOnly(2)
	l.verifyAt(2)
	n := c.nodes[2]
	beat := func(to, commit uint64) int {
		return len(partsOf(n).handler.Filter([]pb.Message{{Type: pb.Heartbeat, ShardID: 1, From: 1, To: to, Commit: commit}}))
	}
	_, last := storedRange(n, 1)
	l.equal("1 1 true", beat(3, last), beat(3+1<<32, 1<<40), partsOf(n).identity.Votes())
	l.equal("0 false", beat(3, 1<<40), partsOf(n).identity.Votes())
	until(t, "the node fails", func() bool { return exits.Load() > 0 })
	l.closeFailed(2)
	l.startOnly(2)
	l.verifyAt(2)
	l.equal("1", recordOf(c.nodes[2]).Generation)
}

func TestCorruptNodeRejoins(t *testing.T) { simulate(t, testCorruptNodeRejoins) }

func testCorruptNodeRejoins(t *testing.T) {
	c := newCluster(t)
	l, dir := newBacklog(t, c), c.cfgs[2].Dir
	l.add(2, 20)
	l.stop(2)
	l.ok(os.Truncate(filepath.Join(dir, datadir.IdentityFile), 10))
	c.prepare = func(cfg *replicate.Config) { seamsIn(cfg).FreeSpace = func(string) (int64, error) { return 0, nil } }
	l.startOnly(2)
	awaitProblem(t, c.nodes[2], problems.StaleData, "Make room")
	l.equal("false true", datadir.Exists(dir, datadir.RejoinFolder), datadir.Exists(dir, datadir.LogFolder))
	l.stop(2)
	c.prepare = nil
	l.startOnly(2)
	l.verifyAt(2)

	l.stop(2) // as if it had been killed while it moved its data aside
	l.ok(errors.Join(datadir.MarkDamaged(dir, datadir.InterruptedNote),
		os.WriteFile(filepath.Join(dir, datadir.RejoinFolder, datadir.LogFolder, "first"), nil, 0o600)))
	l.startOnly(2)
	l.verifyAt(2)
	l.equal("true false", datadir.Exists(dir, datadir.RejoinFolder, datadir.LogFolder, "first"), datadir.Exists(dir, datadir.DamagedFile))

	until(t, "a full disk gets the room back", func() bool {
		partsOf(c.nodes[2]).problems.Raise(problems.DiskFull, 3, "full")
		return !datadir.Exists(dir, datadir.RejoinFolder)
	})

	l.stop(2)
	l.ok(os.RemoveAll(filepath.Join(dir, datadir.LogFolder)))
	c.cfgs[2].NoRejoin = true
	l.is(c.startNode(2), replicate.ErrDamaged)
	c.cfgs[2].Dir = dataDir(t)
	l.startOnly(2)
	awaitProblem(t, c.nodes[2], problems.StaleData, "replicate.Replace")
}

// Nodes 1 and 2 are copies, and could elect without node 3, which alone has the last messages.
func TestSeveralRestoredVolumes(t *testing.T) { simulate(t, testSeveralRestoredVolumes) }

func testSeveralRestoredVolumes(t *testing.T) {
	c := newCluster(t)
	l := newBacklog(t, c)
	l.kill(0, 1, 2)
	first, second := l.copyOf(0), l.copyOf(1)
	l.startOnly(0, 1, 2)
	l.add(2, 5)
	l.allWhole()
	until(t, "node 3 has exchanged messages with both", func() bool {
		return partsOf(c.nodes[2]).identity.Carries(1) && partsOf(c.nodes[2]).identity.Carries(2)
	})
	l.kill(0, 1, 2)
	c.cfgs[0].Dir = first
	c.cfgs[1].Dir = second
	l.startOnly(2, 0, 1)
	for i := range 2 {
		awaitProblem(t, c.nodes[i], problems.StaleData, "create the file "+datadir.RestoredFile)
		l.stop(i)
		l.equal("false", datadir.Exists(c.cfgs[i].Dir, datadir.RejoinFolder))
	}
	l.kill(2)
	for _, cfg := range c.cfgs {
		l.ok(os.WriteFile(filepath.Join(cfg.Dir, datadir.RestoredFile), nil, 0o600))
	}
	l.startOnly(0, 1, 2)
	l.allWhole()
	until(t, "all have recovered", func() bool {
		return !slices.ContainsFunc(c.nodes, func(n *replicate.Node) bool { return recordOf(n).Recovering })
	})
	l.kill(2)
	l.add(0, 1)
}

// Node 1 is a copy, and node 2, which remembers a later state of it, is corrupt.
func TestRestoredVolumeBesideCorruptOne(t *testing.T) {
	simulate(t, testRestoredVolumeBesideCorruptOne)
}

func testRestoredVolumeBesideCorruptOne(t *testing.T) {
	c := newCluster(t)
	l := newBacklog(t, c)
	l.kill(0, 1, 2)
	old := l.copyOf(0)
	l.startOnly(0, 1, 2)
	l.add(2, 5)
	l.allWhole()
	until(t, "node 2 has exchanged messages with node 1", func() bool { return partsOf(c.nodes[1]).identity.Carries(1) })
	l.kill(0, 1, 2)
	c.cfgs[0].Dir = old
	l.ok(datadir.MarkDamaged(c.cfgs[1].Dir, "a bad sector"))
	for _, cfg := range c.cfgs {
		l.ok(os.WriteFile(filepath.Join(cfg.Dir, datadir.RestoredFile), nil, 0o600))
	}
	l.startOnly(1, 0, 2)
	l.allWhole()
	l.equal("false", datadir.Exists(c.cfgs[1].Dir, datadir.RestoredFile))
}

func TestLostVolumeInClusterOfTwo(t *testing.T) { simulate(t, testLostVolumeInClusterOfTwo) }

func testLostVolumeInClusterOfTwo(t *testing.T) {
	c := newClusterOf(t, 2)
	l := newBacklog(t, c)
	l.add(0, 5)
	l.kill(1)
	c.cfgs[1].Dir = dataDir(t)
	l.startOnly(1)
	awaitProblem(t, c.nodes[1], problems.Rejoining, "create the file "+datadir.RestoredFile)
	l.stop(1)
	l.kill(0)
	for _, cfg := range c.cfgs {
		l.ok(os.WriteFile(filepath.Join(cfg.Dir, datadir.RestoredFile), nil, 0o600))
	}
	l.startOnly(0, 1)
	l.allWhole()
}

func TestCloneEvictsNoMember(t *testing.T) { simulate(t, testCloneEvictsNoMember) }

func testCloneEvictsNoMember(t *testing.T) {
	c := newCluster(t)
	l := newBacklog(t, c)
	l.stop(2)
	clone := elsewhereAs(t, c.cfgs[2])
	clone.Dir = l.copyOf(2)
	l.startOnly(2)
	l.add(2, 1)
	for _, cfg := range []replicate.Config{clone, elsewhereAs(t, c.cfgs[2])} {
		n, err := replicate.Start(cfg)
		l.ok(err)
		for _, side := range append(slices.Clone(c.nodes), n) {
			awaitProblem(t, side, problems.DuplicateNode, "as node 3")
		}
		until(t, "it is displaced", func() bool { _, s := partsOf(n).identity.State(); return s.State == identity.Displaced })
		l.add(2, 1)
		l.ok(n.Close())
	}
	l.equal("0 true", recordOf(c.nodes[2]).Generation, partsOf(c.nodes[2]).identity.Votes())
}
