package advice

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
)

// An old volume that has yielded sees the restored node as a refused member. Starting that one with its old data would undo the restore.
func TestARefusedNodeIsNotToBeStarted(t *testing.T) {
	c := Cluster{Voters: 3, Members: []engine.MemberStats{
		{Node: 1, State: engine.MemberRefused}, {Node: 2, State: engine.MemberJoining}, {Node: 3, State: engine.MemberJoining},
	}}
	require.Empty(t, c.Advice())
	c.Members[0].State = engine.MemberDown
	require.Len(t, c.Advice(), 1)
}

func TestARefusedNodeIsToBeCorrected(t *testing.T) {
	c := Cluster{Voters: 5}
	for i, state := range []engine.MemberState{engine.MemberUp, engine.MemberRefused, engine.MemberUp, engine.MemberUp, engine.MemberUp} {
		c.Members = append(c.Members, engine.MemberStats{Node: uint64(i + 1), State: state, Replicas: 1})
	}
	for _, c.Stopped = range [][]string{{"q"}, nil} {
		require.Regexp(t, "^correct what the problems say about the refused node 2[.,]", c.Advice()[0].Text)
	}
	c.Members[2].State = engine.MemberDown
	require.Regexp(t, "^start node 3, and correct .* node 2[.]", c.Advice()[0].Text)
}

func TestRemovalWithoutAMajorityIsNotCalledPossible(t *testing.T) {
	c := Cluster{Voters: 3}
	for i, state := range []engine.MemberState{engine.MemberCatchingUp, engine.MemberDown, engine.MemberDown} {
		c.Members = append(c.Members, engine.MemberStats{Node: uint64(i + 1), State: state, Role: engine.RoleVoter})
	}
	require.Contains(t, c.RemovalWarning(2), "a removal cannot bring a majority back")
}
