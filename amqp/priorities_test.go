package amqp

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

func TestAProgramKeepsStrictPriorities(t *testing.T) {
	s := newTestServer(t)
	p := s.connect()
	p.declare(quorumQueue("q"))
	q := bourse.Queue{Name: "q", AckDeadline: bourse.MaxAckDeadline}
	require.NoError(t, s.broker.Declare(t.Context(), q))
	q.MaxRetries = 5
	_, err := s.broker.Reconcile(t.Context(), bourse.ReconcileOptions{}, q)
	require.NoError(t, err)
	p.publish(method{RoutingKey: "q"}, frame.Properties{frame.Priority: {3}}, "3")
	s.until("q", 1, 0)
	brokertest.Send(t, s.broker, "q", "from Go")
	require.Equal(t, `["from Go" "3"]`, s.drained("q", 2))
}
