package flow_test

// Goal: a filtered list does bounded work.

import (
	"context"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// sparseFlows has a hundred scans' worth of flows, of which none matches.
type sparseFlows struct {
	backend.Backend
	scans uint64
}

func (s *sparseFlows) ListFlows(context.Context, backend.FlowsQuery) (backend.FlowsPage, error) {
	s.scans++
	return backend.FlowsPage{Next: 100 - s.scans}, nil
}

func TestFilteredListIsBounded(t *testing.T) {
	parts := backend.PartsOf(brokertest.Open(t, bourse.Options{}))
	for _, opts := range []flow.ListOptions{{Name: "rare"}, {NeedsAttention: true}} {
		sparse := &sparseFlows{Backend: parts.Backend}
		b := backend.NewBroker(sparse, parts.Clock, slog.New(slog.DiscardHandler)).(*bourse.Broker)
		page, err := flow.List(t.Context(), b, opts)
		require.NoError(t, err)
		require.Empty(t, page.Flows)
		require.NotEmpty(t, page.Next)
		require.EqualValues(t, 8, sparse.scans)
	}
}
