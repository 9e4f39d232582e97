package model

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
)

// Clients keep the marks and send them back, so their texts must not change.
func TestWithheldMessageOfASchedule(t *testing.T) {
	stored := Schedule{Name: "daily", Message: Message{RoutingKey: "q", Headers: map[string]any{"to": "ann"}, Body: []byte("secret")}}
	require.False(t, stored.HasWithheldMessage())

	shown := Schedule{Name: "daily", Message: stored.WithheldMessage()}
	want := Message{RoutingKey: "q", Headers: map[string]any{"bourse.withheld": "daily"}, Body: []byte("(withheld by bourse)")}
	require.Equal(t, want, shown.Message)
	require.ErrorIs(t, shown.Message.CheckToStore(1<<20, nil), engine.ErrInvalid)

	shown.Message.Body = []byte("edited")
	require.True(t, shown.HasWithheldMessage())
}

func TestWithheldJobProblem(t *testing.T) {
	problem := JobProblem{Job: "17", Detail: "no such card"}
	problem.Withhold()
	require.Equal(t, JobProblem{Job: Withheld, Detail: Withheld}, problem)
}
