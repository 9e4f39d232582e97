package client

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
)

// Goal: a relaying server can read the settings of a consumer that it has claimed, even if its own session ends just after the answer.
func TestAClaimThatItsSessionHasNotOutlived(t *testing.T) {
	ended := &session{}
	d := &consumer{s: ended, lease: &lease{phase: carried, givenUp: errEnded}}
	var answer backend.ConsumerInfo
	answer.Queue.Name = "mail"

	d.claimed(ended, &answer, nil, nil)

	require.Equal(t, "mail", d.Settings().Name)
	require.Equal(t, carried, d.lease.phase, "the next session must claim it again")
}
