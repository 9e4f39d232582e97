package topology

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

func TestUpdateCountsRevisions(t *testing.T) {
	q := model.Settings{Name: "q", Priorities: 4}
	top := declared(t, model.Settings{Name: "q"}, model.Settings{Name: "r"})
	for range 3 {
		q.Priorities++
		next, def, err := top.Update(q)
		require.NoError(t, err)
		require.NotSame(t, top, next)
		top = next
		require.Equal(t, q.Priorities, def.Priorities)
	}
	same, _, err := top.Update(q)
	require.NoError(t, err)
	require.Same(t, top, same)
	require.EqualValues(t, 3, top.Revision(2))
	checkTopology(t, top)
	top, _, err = top.Remove([]model.Declaration{q})
	require.NoError(t, err)
	require.Zero(t, btree.Len(top.updated))
	_, _, err = top.Update(q)
	require.ErrorIs(t, err, engine.ErrNotFound)
	_, _, err = top.Update(model.Settings{Name: "r", MaxRetries: math.MinInt32})
	require.ErrorIs(t, err, engine.ErrInvalid)
}
