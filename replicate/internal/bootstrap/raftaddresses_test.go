package bootstrap

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/peers"
)

// Empty nodes that have met must give Dragonboat the same addresses, although their Config.Members may differ.
func TestEmptyNodesAgreeOnAddresses(t *testing.T) {
	first := map[uint64]string{1: "a:1", 2: "b:1", 3: "c:1"}
	moved := map[uint64]string{1: "a:1", 2: "elsewhere:1", 3: "c:1"}
	table := new(peers.Table)
	e := New(Env{NodeID: 2, Cluster: clustermap.New(2, moved[2], moved, table), Peers: table})
	require.Equal(t, moved, e.agreedAddresses(nil), "before it has met anyone")

	table.Update(1, func(v *peers.View) { v.Hello = &peers.Hello{Members: first} })
	require.Equal(t, first, e.agreedAddresses(nil), "the members of the lowest node")

	running := map[uint64]string{1: "x:1", 2: "y:1", 3: "z:1"}
	table.Update(3, func(v *peers.View) { v.Hello = &peers.Hello{Members: first, RaftAddresses: running} })
	require.Equal(t, running, e.agreedAddresses(nil), "the addresses of a member whose Dragonboat runs")
	require.Equal(t, first, e.agreedAddresses(first), "the addresses of the member that has admitted it")
}
