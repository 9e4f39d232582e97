package api_test

// Goal: an operator's membership changes reach the engine, and their progress and errors come back. Method: a fake cluster.
// replicate/cmd/bourse-node tests the same with real nodes.

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/resizetest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestChangingMembers(t *testing.T) { synctest.Test(t, testChangingMembers) }

func testChangingMembers(t *testing.T) {
	ctx, cluster := t.Context(), resizetest.New(t)
	b := brokertest.Open(t, bourse.Options{Engine: cluster}, bourse.Queue{Name: "q"})
	require.NoError(t, b.SetVoters(ctx, 5))
	require.NoError(t, b.RemoveNode(ctx, 3))
	c := inspect.Stats(t, b).Cluster
	require.Equal(t, []any{5, engine.RoleSpare}, []any{c.Voters, c.Members[3].Role})
	require.Contains(t, c.Members[2].Change, "being removed")

	require.EqualError(t, b.RemoveNode(ctx, 2), "bourse: remove node 2: the change would cost the majority: node 3 is down")
	require.ErrorIs(t, b.RemoveNode(ctx, 9), bourse.ErrNotFound)
	require.ErrorIs(t, b.CancelRemoval(ctx, 9), bourse.ErrNotFound)
	require.NoError(t, b.CancelRemoval(ctx, 3))
	require.Empty(t, inspect.Stats(t, b).Cluster.Members[2].Stage)
	require.ErrorIs(t, b.SetVoters(ctx, 4), bourse.ErrInvalid)

	testenv.Until(t, func() bool { return len(inspect.Stats(t, b).Cluster.Nodes) == 1 })
	cluster.Drop(1)
	require.Empty(t, inspect.Stats(t, b).Cluster.Nodes, "its session outlasts a removed member")

	require.NoError(t, b.Close())
	require.ErrorIs(t, b.RemoveNode(ctx, 4), bourse.ErrClosed)
	require.ErrorIs(t, b.SetVoters(ctx, 3), bourse.ErrClosed)
}

func TestSingleProcessHasNoMembers(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{})
	for _, err := range []error{b.RemoveNode(t.Context(), 1), b.CancelRemoval(t.Context(), 1), b.SetVoters(t.Context(), 3)} {
		var invalid *bourse.InvalidError
		require.ErrorAs(t, err, &invalid)
		require.Contains(t, invalid.Reason, "not a cluster")
	}
}
