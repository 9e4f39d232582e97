package members

import (
	"context"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/fencing"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/health"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// Goal: a node follows the newest member table, and shuts down in the right order when it is removed. Method: the parts of node 1 are
// connected as in a real node, but its transport is never opened and Dragonboat never starts.

var three = map[uint64]string{1: "a:1", 2: "b:1", 3: "c:1"}

type node struct {
	env         TablesEnv
	tables      *Tables
	coordinator *Coordinator
	departure   *Departure
	events      []string // what the departure has called; read it after synctest.Wait
}

func newNode(t *testing.T, dir string) *node {
	n, views, log := new(node), new(peers.Table), slog.New(slog.DiscardHandler)
	env := TablesEnv{
		NodeID: 1, Joins: true, Dir: dir, Timing: timing.Timeouts{RTT: 50 * time.Millisecond}, Logger: log,
		Cluster: clustermap.New(1, three[1], three, views), Peers: views, Problems: problems.NewList(log), Stopper: stopper.New(),
		Groups: group.NewRegistry(group.Env{}),
	}
	env.Host = rafthost.New(1, env.Cluster)
	env.Identity = fencing.New(fencing.Env{NodeID: 1, Dir: dir, Cluster: env.Cluster, Peers: views, Announce: func() {}})
	env.Identity.Begin(identity.Record{Node: 1, Dir: 5, Phase: identity.Member, Cluster: 9})
	env.Transport = transport.New(transport.Env{NodeID: 1, Dir: dir, Logger: log, Cluster: env.Cluster, Peers: views})
	t.Cleanup(func() { require.NoError(t, env.Transport.Close()) })
	n.env = env
	n.tables = NewTables(env)
	n.coordinator = NewCoordinator(CoordinatorEnv{
		NodeID: 1, Joins: true, Timing: env.Timing, Cluster: env.Cluster, Stopper: env.Stopper, Groups: env.Groups, Tables: n.tables,
	})
	n.departure = NewDeparture(DepartureEnv{
		NodeID: 1, Timing: env.Timing, Logger: log, Cluster: env.Cluster, Problems: env.Problems, Stopper: env.Stopper,
		Identity: env.Identity, Host: env.Host, Groups: env.Groups, Health: health.New(health.Env{Timing: env.Timing}),
		Peers:       views,
		Announce:    func() {},
		IsOnlyRelay: func() bool { return false },
		HandOver:    func() { n.events = append(n.events, "hand over") },
		Close: func() error {
			n.departure.AwaitRemoval()
			n.events = append(n.events, "close")
			return nil
		},
	})
	n.departure.OnRemoval(func(context.Context) error {
		n.events = append(n.events, "shut down")
		return nil
	})
	return n
}

// tableOf returns a version of the table of cluster 9 in which the given nodes vote.
func tableOf(version uint64, nodes ...uint64) *membership.Table {
	names := maps.Clone(three)
	maps.DeleteFunc(names, func(id uint64, _ string) bool { return !slices.Contains(nodes, id) })
	table := membership.First(9, names, names, len(nodes))
	table.Version = version
	return table
}

func TestOnlyNewerTablesOfTheClusterAreAdopted(t *testing.T) {
	n := newNode(t, t.TempDir())
	foreign := tableOf(7, 1, 2, 3)
	foreign.Cluster = 8
	n.tables.Adopt(foreign)
	require.Nil(t, n.env.Cluster.Table())

	n.env.Problems.Raise(problems.Unreachable, 3, "")
	newest := tableOf(3, 1, 2)
	for _, table := range []*membership.Table{tableOf(1, 1, 2, 3), newest, tableOf(2, 1, 2, 3), foreign, nil} {
		n.tables.Adopt(table)
	}
	require.Same(t, newest, n.env.Cluster.Table())
	require.Empty(t, n.env.Problems.All(), "the problems of a former member")
	file, err := datadir.ReadMembers(n.env.Dir)
	require.NoError(t, err)
	require.Equal(t, newest, file.Table)
}

func TestOnlyTheFirstTableMustBeStored(t *testing.T) {
	n := newNode(t, filepath.Join(t.TempDir(), "missing"))
	require.Error(t, n.tables.Install(tableOf(1, 1, 2, 3)))
	require.Nil(t, n.env.Cluster.Table())
	n.tables.Adopt(tableOf(2, 1, 2, 3))
	require.NotNil(t, n.env.Cluster.Table())
}

func TestRequestsFailWithoutABroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, t.TempDir())
		require.ErrorAs(t, n.coordinator.SetVoters(t.Context(), 4), new(*bourse.InvalidError))
		time.AfterFunc(time.Second, n.env.Stopper.Stop)
		require.ErrorIs(t, n.coordinator.Remove(t.Context(), 2), bourse.ErrClosed, "it waits for a broker until the node stops")
		n.env.Groups.Share()
		require.ErrorIs(t, n.coordinator.SetVoters(t.Context(), 5), bourse.ErrClosed, "the broker has closed its logs")
	})
}

// beginRemoval gives the node a table that removes it, and lets it drain.
func (n *node) beginRemoval(nodes ...uint64) {
	table := tableOf(2, nodes...)
	table.Members[0].Role = membership.Removing
	n.tables.Adopt(table)
	n.departure.FollowTable()
	n.departure.FollowTable()
	testkit.Passes(3 * n.env.Timing.Request())
}

func TestNodeClosesOnlyAfterItsRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, t.TempDir())
		n.beginRemoval(1, 2, 3)
		require.Equal(t, []string{"shut down", "hand over"}, n.events)

		n.tables.Adopt(tableOf(3, 2, 3))
		n.departure.FollowTable()
		require.NoError(t, n.departure.Leave(t.Context()))
		require.Equal(t, []string{"shut down", "hand over", "close"}, n.events)
		require.Empty(t, n.env.Problems.All())
	})
}

func TestSecondOfTwoVotersHidesCommitsUntilItGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, t.TempDir())
		commit := func() uint64 { return n.departure.HideCommits([]pb.Message{{Type: pb.Heartbeat, Commit: 7}})[0].Commit }
		n.tables.Adopt(tableOf(1, 1, 2))
		require.EqualValues(t, 7, commit())
		n.beginRemoval(1, 2)
		require.Zero(t, commit())
		testkit.Passes(time.Minute)
		require.Contains(t, n.events, "close")
	})
}
