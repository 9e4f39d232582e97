package rebalance

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/health"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/members"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Goal: a node draws the right conclusions from the layout and from its peers, and every wait ends. Method: node 1 of a placed cluster of
// four, without Dragonboat and without open logs, in virtual time. The test sets the layout and the peer table. Moves of real replicas
// are tested in package replicate.

var testTiming = timing.Timeouts{RTT: 50 * time.Millisecond}

type fixture struct {
	testkit.Checker
	table   *membership.Table
	cluster *clustermap.Map
	peers   *peers.Table
	stopper *stopper.Stopper
	groups  *group.Registry
}

// withFixture runs a test in a bubble. Nodes 1 to 3 vote, node 4 is a spare, and all are up.
func withFixture(t *testing.T, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{Checker: testkit.Check(t), peers: new(peers.Table), stopper: stopper.New(), groups: group.NewRegistry(group.Env{})}
		f.table = &membership.Table{Cluster: 1, Version: 1, Voters: 3, Replicas: 3}
		for node := uint64(1); node <= 4; node++ {
			f.table.Members = append(f.table.Members, membership.Member{Node: node, Role: membership.Voter})
			f.setContact(node, peers.Up)
		}
		f.table.Members[3].Role = membership.Spare
		f.cluster = clustermap.New(1, "a:1", nil, f.peers)
		f.cluster.SetTable(f.table)
		test(f)
	})
}

func (f *fixture) setContact(node uint64, contact peers.Contact) {
	f.peers.Update(node, func(v *peers.View) { v.Contact = contact })
}

// place makes a group with replicas on some nodes the only one of the layout.
func (f *fixture) place(groupID uint64, nodes ...uint64) {
	g := layout.Group{ID: groupID, Version: 1}
	for _, node := range nodes {
		g.Slots = append(g.Slots, layout.Slot{Node: node})
	}
	f.cluster.SetLayout(&layout.Layout{Groups: []layout.Group{g}})
}

func (f *fixture) placer() *Placer {
	return NewPlacer(PlacerEnv{
		Timing: testTiming, Cluster: f.cluster, Stopper: f.stopper, Groups: f.groups,
		Tables:      members.NewTables(members.TablesEnv{Groups: f.groups}),
		Coordinator: members.NewCoordinator(members.CoordinatorEnv{Timing: testTiming}),
		Planner:     NewPlanner(PlannerEnv{}),
	})
}

func TestReplicasCountsTheNodesThatCanStoreAQueue(t *testing.T) {
	withFixture(t, func(f *fixture) {
		check := func(want string) {
			f.Helper()
			f.cluster.SetTable(f.table)
			usual, most := f.placer().Replicas()
			f.Equal(want, usual, most)
		}
		check("3 4")
		f.table.Members[1].Leaving = true
		check("3 3")
		f.table.Replicas = 0 // unless the cluster is placed, the spare does not count
		check("0 2")
	})
}

func TestHostsAreStalledOnlyWhileTheVotersHaveAMajority(t *testing.T) {
	withFixture(t, func(f *fixture) {
		check := func(groupID uint64, want string) {
			f.Helper()
			nodes, stalled := f.placer().Hosts(groupID)
			f.Equal(want, nodes == nil, nodes, stalled)
		}
		check(1, "true [] false")  // all members store the metadata group
		check(3, "false [] false") // no node stores a group that is not placed yet
		f.place(3, 2, 3, 4)
		f.setContact(4, peers.Gone)
		check(3, "false [2 3 4] false")
		f.setContact(3, peers.Gone)
		check(3, "false [2 3 4] true")
		f.setContact(2, peers.Gone)
		check(3, "false [2 3 4] false")
	})
}

func TestAwaitHostsEnds(t *testing.T) {
	withFixture(t, func(f *fixture) {
		await := func(ctx context.Context, hosts int) chan error {
			result := make(chan error, 1)
			go func() { result <- f.placer().AwaitHosts(ctx, 3, hosts) }() // ends with ctx at the latest
			synctest.Wait()
			return result
		}
		result := await(f.Context(), 3)
		f.place(3, 1, 2, 9) // node 9 is no member, so its replica does not count
		synctest.Wait()
		f.Equal("0", len(result))
		f.place(3, 1, 2, 3)
		f.OK(<-result)

		ctx, cancel := context.WithCancel(f.Context())
		result = await(ctx, 5)
		cancel()
		f.Is(<-result, context.Canceled)

		result = await(f.Context(), 5)
		f.stopper.Stop()
		f.Is(<-result, bourse.ErrClosed)
	})
}

func TestRequestsThatCannotWorkAreRefused(t *testing.T) {
	withFixture(t, func(f *fixture) {
		_, invalid := errors.AsType[*bourse.InvalidError](f.placer().Rebalance(f.Context(), 2))
		f.Equal("true", invalid)
		f.Is(f.placer().PauseMoves(f.Context(), true), bourse.ErrClosed) // no broker has opened the metadata group
	})
}

func TestWantedReplica(t *testing.T) {
	withFixture(t, func(f *fixture) {
		r := NewReconciler(ReconcilerEnv{NodeID: 1, Cluster: f.cluster})
		other := layout.Slot{Node: 2, Replica: 22}
		wanted := func(slot layout.Slot) uint64 {
			return r.WantedReplica(&layout.Group{ID: 3, Slots: []layout.Slot{slot}})
		}
		f.Equal("0", wanted(other))
		f.Equal("11", wanted(layout.Slot{Node: 1, Replica: 11}))
		f.Equal("1", wanted(layout.Slot{Node: 1}))                             // a slot from before the cluster was placed
		f.Equal("0", wanted(layout.Slot{Node: 1, Generation: 4, Replica: 11})) // a slot of another generation of this node
		move := &layout.Move{From: other, To: layout.Slot{Node: 1, Replica: 12}}
		f.Equal("12", r.WantedReplica(&layout.Group{ID: 3, Slots: []layout.Slot{other}, Move: move}))
	})
}

func TestAReplicaDoesNotLearnThatItsRemovalIsCommitted(t *testing.T) {
	const self, other = 11, 22
	removal := func(index, replica uint64) pb.Entry {
		change := pb.ConfigChange{Type: pb.RemoveNode, ReplicaID: replica}
		return pb.Entry{Index: index, Type: pb.ConfigChangeEntry, Cmd: pb.MustMarshal(&change)}
	}
	var m mover
	commitOf := func(commit uint64, entries ...pb.Entry) uint64 {
		message := pb.Message{To: self, Commit: commit, Entries: entries}
		m.hideRemoval(&message)
		return message.Commit
	}
	c := testkit.Check(t)
	c.Equal("5", commitOf(5, removal(5, other)))
	c.Equal("6", commitOf(8, pb.Entry{Index: 6}, removal(7, self), pb.Entry{Index: 8}))
	c.Equal("6", commitOf(9))                     // a heartbeat
	c.Equal("9", commitOf(9, pb.Entry{Index: 7})) // a new leader has overwritten the removal
}

// A log keeps its mover while its replica moves away and back.
func TestTheRemovalOfAnEarlierReplicaHidesNoCommit(t *testing.T) {
	const earlier, later = 11, 12
	change := pb.ConfigChange{Type: pb.RemoveNode, ReplicaID: earlier}
	removal := pb.Entry{Index: 7, Type: pb.ConfigChangeEntry, Cmd: pb.MustMarshal(&change)}
	var m mover
	m.hideRemoval(&pb.Message{To: earlier, Commit: 7, Entries: []pb.Entry{removal}})
	heartbeat := pb.Message{To: later, Commit: 100}
	m.hideRemoval(&heartbeat)
	testkit.Check(t).Equal("100", heartbeat.Commit)
}

// reporter returns a reporter whose node has the given headroom, and the number of hellos that the reporter has asked for.
func (f *fixture) reporter(progress *peers.ProgressReport, headroom *int64) (_ *Reporter, hellos *int) {
	hellos = new(int)
	return NewReporter(ReporterEnv{
		NodeID: 1, Cluster: f.cluster, Peers: f.peers, Groups: f.groups,
		Progress: func() peers.ProgressReport { return *progress },
		Space:    func() peers.SpaceReport { return peers.SpaceReport{Headroom: *headroom} },
		Features: func() []string { return nil },
		Announce: func() { *hellos++ },
	}), hellos
}

func TestTheReportWithTheHighestTermCounts(t *testing.T) {
	withFixture(t, func(f *fixture) {
		for node, term := range map[uint64]uint64{2: 6, 3: 7, 4: 5} {
			leads := []peers.LedGroup{{Group: 3, Term: term, Load: -1, Bytes: -1}}
			f.peers.Update(node, func(v *peers.View) { v.Hello = &peers.Hello{Leads: leads} })
		}
		r, _ := f.reporter(new(peers.ProgressReport), new(int64))
		r.exchangeReports()
		led := f.cluster.LedGroup(3)
		f.Equal("3 7 0 0", led.Leader, led.Term, led.Load, led.Bytes) // package placement would refuse negative sizes
		f.setContact(3, peers.Silent)
		r.exchangeReports()
		f.Equal("2", f.cluster.LedGroup(3).Leader)
	})
}

func TestOnlyUrgentChangesAreAnnounced(t *testing.T) {
	withFixture(t, func(f *fixture) {
		var progress peers.ProgressReport
		headroom := int64(800 << 20)
		r, hellos := f.reporter(&progress, &headroom)
		check := func(want string) {
			f.Helper()
			r.exchangeReports()
			f.Equal(want, *hellos)
		}
		check("1")
		progress.Stored = 1000
		headroom -= 60 << 20
		check("1")
		headroom -= 60 << 20 // the two changes add up to more than an eighth
		check("2")
		progress.CaughtUp = true
		check("3")
	})
}

// voting is the identity of a node that votes and accepts all members.
type voting struct{ health.Identity }

func (voting) Votes() bool         { return true }
func (voting) Carries(uint64) bool { return true }

func TestThePlannerSeesWhoIsAwayOncePerElectionTimeout(t *testing.T) {
	withFixture(t, func(f *fixture) {
		no := func() bool { return false }
		monitor := health.New(health.Env{
			NodeID: 1, Timing: testTiming, Cluster: f.cluster, Peers: f.peers, Stopper: f.stopper, Identity: voting{},
			Running: no, Leaving: no, Drained: no,
			Features: func() []string { return nil },
			Space:    func() peers.SpaceReport { return peers.SpaceReport{} },
			Changes:  func() map[uint64]string { return nil },
		})
		var rounds []layout.ClusterState
		p := NewPlanner(PlannerEnv{
			Timing: testTiming, Cluster: f.cluster, Groups: f.groups, Health: monitor,
			Distort: func(s *layout.ClusterState) { rounds = append(rounds, *s) },
		})
		seen := membership.Statuses{1: {Up: true}, 2: {Up: true}, 3: {Up: true}, 4: {DownFor: time.Minute}}
		plan := func(want string) {
			f.Helper()
			p.Plan(f.Context(), f.table, seen, membership.Timeouts{})
			f.Equal(want, len(rounds))
		}
		plan("1")
		first := rounds[0]
		f.Equal("true 1m0s", first.Nodes[2].AwaySince.IsZero(), time.Since(first.Nodes[3].AwaySince))
		f.Equal("true", first.Policy.RebuildAfter < 0) // without Config.ReplaceAfter nothing is ever rebuilt
		plan("1")
		p.PlanSoon()
		plan("2")
		plan("2")
		testkit.Passes(testTiming.Election())
		plan("3")
	})
}
