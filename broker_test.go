package bourse

// Goal: Health of a single process follows its log and its shutdown. replicate/test/internal/cluster tests it in a cluster.

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/storage"
)

func TestHealth(t *testing.T) {
	var failing atomic.Bool
	e, err := NewLocalEngine("data", LocalOptions{FS: &storage.FaultFS{FS: &storage.MemFS{}, Rule: func(op, _ string, _ int) error {
		if op == "sync" && failing.Load() {
			return errors.New("injected fsync failure")
		}
		return nil
	}}})
	require.NoError(t, err)
	b, err := NewBroker(t.Context(), Options{Engine: e})
	require.NoError(t, err)
	require.NoError(t, b.Declare(t.Context(), Queue{Name: "q"}))
	require.Equal(t, Health{Live: true, Ready: true, SafeToStop: true}, b.Health())

	b.drain()
	require.Equal(t, Health{Live: true, SafeToStop: true, WhyNotReady: "the broker is shutting down"}, b.Health())

	failing.Store(true)
	require.ErrorIs(t, b.Publish(t.Context(), Message{RoutingKey: "q"}), ErrStorage)
	require.False(t, b.Health().Live)
	require.Contains(t, b.Health().WhyNotReady, "the log has failed")

	require.ErrorIs(t, b.Close(), ErrStorage)
	require.Equal(t, Health{SafeToStop: true, WhyNotReady: "the broker is closed"}, b.Health())
}

// A checkpoint can end the log while no command is in it. Later commands are refused before they reach the commit goroutine.
func TestHealthAfterAFailureInTheBackground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failing atomic.Bool
		disk := &storage.FaultFS{FS: &storage.MemFS{}, Rule: func(op, _ string, _ int) error {
			if op == "syncdir" && failing.Load() {
				return errors.New("injected fsync failure")
			}
			return nil
		}}
		e, err := NewLocalEngine("data", LocalOptions{FS: disk})
		require.NoError(t, err)
		b, err := NewBroker(t.Context(), Options{Engine: e})
		require.NoError(t, err)
		defer func() { require.ErrorIs(t, b.Close(), ErrStorage) }()
		require.NoError(t, b.Declare(t.Context(), Queue{Name: "q"}))
		synctest.Wait()

		failing.Store(true)
		require.ErrorIs(t, b.Compact(t.Context()), ErrStorage)
		require.ErrorIs(t, b.Publish(t.Context(), Message{RoutingKey: "q"}), ErrStorage)
		require.False(t, b.Health().Live)
		require.Contains(t, b.Health().WhyNotReady, "the log has failed")
	})
}
