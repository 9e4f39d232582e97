package machine

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: the versions of Reconcile are bounded, and a snapshot holds them in one order only.
func TestVersionKeys(t *testing.T) {
	m := NewMachine(RoleAll, NewTopology(TopologyLimits{}))
	call := func(v Version) engine.Answer {
		res, _ := m.Apply(1, Reconcile{Version: v}.AppendTo(nil, 1, 0, TopologyLimits{}, nil), nil)
		return res.Answer
	}
	for i := range MaxVersionKeys {
		require.Equal(t, AnswerOK, call(Version{fmt.Sprint(i), 5}).Code)
	}
	require.ErrorIs(t, DecodeError(call(Version{"one more", 5}).Data), engine.ErrTooMany)
	require.Equal(t, AnswerOK, call(Version{"7", 6}).Code, "a known key needs no room")

	var err error
	m, err = DecodeMachine(m.AppendTo(nil), func(engine.Ref) {})
	require.NoError(t, err)
	older, err := DecodeReconciled(call(Version{"7", 5}).Data)
	require.NoError(t, err)
	require.EqualValues(t, 6, older.Newer)

	good := []Version{{"a", 1}, {"b", 1}}
	for _, bad := range [][]Version{{good[1], good[0]}, {good[0], good[0]}, slices.Concat(good, []Version{{"c", 0}})} {
		r := wire.NewReader((&Topology{versions: bad}).appendVersions(nil))
		new(Topology).decodeVersions(&r)
		require.Error(t, r.Err(), "%v", bad)
	}
}
