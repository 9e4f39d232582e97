package bourse

// Goal: Health of a single process follows its log and its shutdown. Package replicate tests it in a cluster.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/storage"
)

func TestHealth(t *testing.T) {
	b := openHeld(t, &storage.MemFS{})
	require.NoError(t, b.Declare(t.Context(), Queue{Name: "q"}))
	require.Equal(t, Health{Live: true, Ready: true, SafeToStop: true}, b.Health())

	b.drain()
	require.Equal(t, Health{Live: true, SafeToStop: true, WhyNotReady: "the broker is shutting down"}, b.Health())

	b.failing.Store(true)
	require.ErrorIs(t, b.Publish(t.Context(), Message{RoutingKey: "q"}), ErrStorage)
	require.False(t, b.Health().Live)
	require.Contains(t, b.Health().WhyNotReady, "the log has failed")

	require.ErrorIs(t, b.Close(), ErrStorage)
	require.Equal(t, Health{SafeToStop: true, WhyNotReady: "the broker is closed"}, b.Health())
}
