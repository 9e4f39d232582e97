package protocol

// Goal: a server of an earlier release does not ignore a filter for flows. Method: the query is decoded into the struct of that release.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/codec"
)

func TestOldServerRefusesFilters(t *testing.T) {
	type oldQuery struct {
		Before uint64
		States uint8
	}
	_, err := codec.DecodeArguments[oldQuery](codec.Append(nil, backend.FlowsQuery{Before: 1, States: 1}))
	require.NoError(t, err)
	for _, q := range []backend.FlowsQuery{{Name: "order"}, {Attention: true}} {
		_, err := codec.DecodeArguments[oldQuery](codec.Append(nil, q))
		require.ErrorIs(t, err, backend.ErrUnsupported)
	}
}
