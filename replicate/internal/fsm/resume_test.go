package fsm

import (
	"testing"

	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"
)

// Goal: a replica that resumes gives its machine no entry twice, and takes no snapshot whose index is older than its state. Method: entries
// without commands, so that no machine is needed.

func TestResumeSkipsWhatIsApplied(t *testing.T) {
	for _, c := range []struct {
		snapshot uint64
		want     replay
	}{{0, replay{until: 7}}, {5, replay{snapshot: true, until: 7}}, {7, replay{snapshot: true}}, {8, replay{}}} {
		r := New(1, nil, nil, Env{})
		r.index.Store(7)
		r.Resume(c.snapshot)
		require.Equal(t, c.want, r.replay, "snapshot %d", c.snapshot)
	}

	r := New(1, nil, nil, Env{})
	r.index.Store(7)
	r.Resume(0)
	results, err := r.Update([]sm.Entry{{Index: 3}, {Index: 6}})
	require.NoError(t, err)
	require.Len(t, results, 2)
	require.EqualValues(t, 6, r.AppliedIndex())
	prepared, _ := r.PrepareSnapshot()
	require.ErrorIs(t, r.SaveSnapshot(prepared, nil, nil, nil), sm.ErrSnapshotAborted)
	require.Equal(t, []sm.Entry{{Index: 9}}, r.replay.skip([]sm.Entry{{Index: 7}, {Index: 9}}))
	require.Zero(t, r.replay)
}
