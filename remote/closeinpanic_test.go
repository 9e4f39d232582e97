package remote_test

// Goal: a message that makes its consumer panic uses up its retries. Method: a client closes its subscription in a deferred call.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

func TestCloseContextCountsAPanic(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"})
		brokertest.Send(s, s.b, "q", "poison")
		sub := brokertest.Consume(s, s.client("c"), "q", 1)
		brokertest.Next(s, sub)
		require.Panics(s, func() {
			defer func() { _ = sub.CloseContext(ctx) }() // The cleanup of Consume checks the result.
			panic("poison")
		})
		require.Equal(s, 1, brokertest.Next(s, brokertest.Consume(s, s.b, "q", 1)).Failures)
	})
}
