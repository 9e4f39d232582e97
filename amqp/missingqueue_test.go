package amqp

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// As in RabbitMQ, and unlike in Go, a persistent message for a queue that does not exist is confirmed and dropped.
func TestPublishToAMissingQueue(t *testing.T) {
	publish := func(connect func() *peer) {
		p := connect()
		p.confirms()
		p.publish(method{RoutingKey: "nowhere"}, persistent, "dropped")
		p.expect(frame.BasicAck)
		p.publish(method{RoutingKey: "nowhere", Mandatory: true}, persistent, "back")
		p.expect(frame.BasicReturn)
		p.expect(frame.BasicAck)

		tx := connect()
		tx.call(method{ID: frame.TxSelect}, frame.TxSelectOk)
		tx.publish(method{RoutingKey: "nowhere"}, persistent, "dropped")
		tx.publish(method{RoutingKey: "jobs"}, persistent, "stored")
		tx.call(method{ID: frame.TxCommit}, frame.TxCommitOk)
		require.Equal(tx.t, "stored", p.get("jobs").body)
	}
	s := newTestServer(t, jobs)
	publish(s.connect)
	require.EqualValues(t, 2, inspect.Stats(t, s.broker).Unroutable)

	synctest.Test(t, func(t *testing.T) { publish(serveRemote(t, brokertest.Open(t, bourse.Options{InMemory: true}, jobs))) })
}
