package fencing

import (
	"path/filepath"
	"testing"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// Goal: Raft messages flow only between members whose data may vote. Method: two trackers exchange hellos without a network.

var two = map[uint64]string{1: "a:1", 2: "b:1"}

// member returns the record of a founding member.
func member(node, cluster uint64) identity.Record {
	return identity.Record{Node: node, Dir: 100 + node, Phase: identity.Member, Cluster: cluster}
}

func begin(t *testing.T, dir string, stored identity.Record) *Tracker {
	views := new(peers.Table)
	tracker := New(Env{
		NodeID: stored.Node, Dir: dir, Cluster: clustermap.New(stored.Node, two[stored.Node], two, views), Peers: views,
		Announce: func() {},
	})
	t.Cleanup(tracker.Close)
	require.True(t, tracker.Carries(3-stored.Node), "before Begin")
	tracker.Begin(stored)
	return tracker
}

// hear passes the answer to a ping from one tracker to another.
func hear(to, from *Tracker) *peers.Refusal {
	return to.Judge(&peers.Hello{Node: from.env.NodeID, Claim: from.Claim()}, true)
}

func store(tracker *Tracker) error {
	_, err := tracker.StoreRecord(func(rules *identity.Node) (identity.Record, bool) { return rules.Next(true, 1) }, nil)
	return err
}

// meet lets two trackers exchange hellos and store records until their counters have advanced.
func meet(t *testing.T, a, b *Tracker) {
	for range 4 {
		hear(a, b)
		require.NoError(t, store(a))
		hear(b, a)
		require.NoError(t, store(b))
	}
}

func TestMessagesFlowOnlyAfterMembersHaveMet(t *testing.T) {
	a, b := begin(t, t.TempDir(), member(1, 9)), begin(t, t.TempDir(), member(2, 9))
	require.Nil(t, hear(a, b))
	require.False(t, a.Carries(2))
	meet(t, a, b)
	require.True(t, a.Carries(2))
	require.False(t, a.Carries(3), "a node that is no member")
	stored, _, err := datadir.ReadIdentity(a.env.Dir)
	require.NoError(t, err)
	require.Equal(t, a.Claim().Marks, stored.Marks, "what is announced is on the disk")

	restored := begin(t, t.TempDir(), member(2, 9))
	require.Contains(t, hear(a, restored).Text, "old copy")
	hear(restored, a)
	require.False(t, a.Carries(2))
	require.False(t, restored.Votes())
}

func TestDataOfAnotherClusterIsRefused(t *testing.T) {
	a, b := begin(t, t.TempDir(), member(1, 9)), begin(t, t.TempDir(), member(2, 8))
	require.Equal(t, problems.OtherCluster, hear(a, b).Kind)
	require.False(t, a.Carries(2))
}

func TestRecordThatCannotBeStoredIsNotAnnounced(t *testing.T) {
	a := begin(t, filepath.Join(t.TempDir(), "missing"), member(1, 9))
	next := member(1, 9)
	next.Generation = 1
	stored, err := a.StoreRecord(func(*identity.Node) (identity.Record, bool) { return next, true }, nil)
	require.Error(t, err)
	require.False(t, stored)
	require.Zero(t, a.Claim().Generation)
	require.True(t, a.Claim().Frozen)
}

func TestNodeThatHasForgottenEntriesStopsVoting(t *testing.T) {
	a, b := begin(t, t.TempDir(), member(1, 9)), begin(t, t.TempDir(), member(2, 9))
	meet(t, a, b)
	beyondLog := func(_, _, commit uint64) (drop, forgotten bool) { return commit > 10, commit > 10 }
	require.Len(t, a.Filter([]pb.Message{{Type: pb.Heartbeat, From: 2, Commit: 10}}, beyondLog), 1)
	require.True(t, a.Votes())
	require.Empty(t, a.Filter([]pb.Message{{Type: pb.Heartbeat, From: 2, Commit: 11}}, beyondLog))
	require.False(t, a.Votes())
	require.False(t, a.Carries(2))
}
