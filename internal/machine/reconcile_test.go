package machine

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: the versions of Reconcile are bounded, and survive a snapshot.
func TestVersionKeys(t *testing.T) {
	m := NewMachine(RoleAll, topology.New(topology.Limits{}))
	call := func(v model.Version) engine.Answer {
		res, _ := m.Apply(1, Reconcile{Version: v}.AppendTo(nil, 1, 0, topology.Limits{}, nil), nil)
		return res.Answer
	}
	for i := range topology.MaxVersionKeys {
		require.Equal(t, AnswerOK, call(model.Version{Key: fmt.Sprint(i), Number: 5}).Code)
	}
	require.ErrorIs(t, DecodeError(call(model.Version{Key: "one more", Number: 5}).Data), engine.ErrTooMany)
	require.Equal(t, AnswerOK, call(model.Version{Key: "7", Number: 6}).Code, "a known key needs no room")

	var err error
	m, err = DecodeMachine(m.AppendTo(nil), func(engine.Ref) {})
	require.NoError(t, err)
	older, err := model.DecodeReconciled(call(model.Version{Key: "7", Number: 5}).Data)
	require.NoError(t, err)
	require.EqualValues(t, 6, older.Newer)
}
