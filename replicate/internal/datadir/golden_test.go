package datadir

// Goal: every later release reads the files that no golden cluster has: a deflated identity, the addresses of members that have moved, and
// a member table in the middle of a scale-down. Method: the values below were written into testdata/golden, which is never rewritten.

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

var goldenAddresses = Addresses{
	RaftAddresses: map[uint64]string{1: "127.0.0.1:7001"}, Offered: map[uint64]string{2: "127.0.0.2:7002"}, Cluster: 3,
	Moved: map[uint64]MovedMember{4: {Configured: "127.0.0.4:7004", Address: "127.0.0.5:7005"}},
}

var goldenMembers = Members{Node: 1, Stopped: []uint64{2}, Table: &membership.Table{
	Cluster: 5, Version: 9, Voters: 3, Expect: 3, Replicas: 3, OnVoters: true,
	Members: []membership.Member{
		{Node: 1, Name: "node-1:1", Role: membership.Voter, Shutdown: membership.Stopped},
		{Node: 2, Name: "node-2:1", Role: membership.Voter, Shutdown: membership.HandingOver},
	},
	Gone:     []membership.Gone{{Node: 3, Replaced: true, Stopped: true}},
	Restored: membership.Restoration{At: 4, Replicas: 3, OnVoters: true},
}}

func goldenIdentity() identity.Record {
	marks := identity.Marks{Told: map[uint64]uint64{7: 8}, Served: 9, Partial: true}
	r := identity.Record{
		Node: 1, Dir: 2, Generation: 3, Phase: 1, Cause: 1, Witness: 4, Cluster: 5, Upgraded: true, Proposal: 6, Vouches: true,
		Recovering: true, Marks: marks, Peers: map[uint64]identity.Peer{},
	}
	for id := range uint64(100) {
		r.Peers[id] = identity.Peer{Dir: 10, Generation: 11, Retired: true, FirstSeenDir: 12, Start: 13, Marks: marks}
	}
	return r
}

func TestGoldenFiles(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, os.DirFS("testdata/golden")))

	addresses, err := ReadAddresses(dir)
	require.NoError(t, err)
	require.Equal(t, goldenAddresses, addresses)

	members, err := ReadMembers(dir)
	require.NoError(t, err)
	require.Equal(t, goldenMembers, members)

	record, _, err := ReadIdentity(dir)
	require.NoError(t, err)
	require.Equal(t, goldenIdentity(), record)

	store := NewIdentityStore(dir)
	defer store.Close()
	record, _, err = store.Read()
	require.NoError(t, err)
	require.Equal(t, goldenIdentity(), record)
}
