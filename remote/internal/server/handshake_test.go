package server

// Goal: peers from before a4fbc666 are refused with the remedy, and those of a4fbc666 find every feature that they look for. Method: the
// features that those commits announce, written out.

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/remote/internal/client"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

var (
	settingsOf14579dbb = []string{"groupMaxMessages", "setting1", "setting2", "setting3", "setting4", "setting5"}
	clientOf14579dbb   = slices.Concat(settingsOf14579dbb, []string{"pieces", "journalValue", "leases", "added_to"})
	clientOfA4fbc666   = slices.Concat(clientOf14579dbb, []string{"early_confirms"})
	serverOf14579dbb   = slices.Concat(settingsOf14579dbb, []string{"pieces", "jobs", "amqp", "claim", "locate", "probe", "watchDrain"})
	serverOfA4fbc666   = slices.Concat(serverOf14579dbb, []string{"grace"})
)

// helloWith returns the hello of this release, with further features.
func helloWith(more ...string) protocol.Hello {
	return protocol.Hello{Version: protocol.Version, Features: append(protocol.ClientFeatures(), more...)}
}

// dialing returns a client whose connections go to accept, which must not block.
func dialing(accept func(net.Conn), log *slog.Logger) *client.Client {
	targets := []client.Target{{Dial: func(context.Context) (net.Conn, error) {
		near, far := net.Pipe()
		accept(far)
		return near, nil
	}}}
	return client.New(client.Config{
		Targets:    func(context.Context) ([]client.Target, error) { return targets, nil },
		MaxBackoff: time.Second, Clock: clock.New(nil, log), Log: log,
	})
}

// clientOf returns a client of a new server for b.
func clientOf(t *testing.T, b *bourse.Broker, log *slog.Logger) *bourse.Broker {
	srv, err := New(backend.PartsOf(b), Config{Lease: time.Minute, MaxClients: 1})
	require.NoError(t, err)
	c := dialing(func(conn net.Conn) { srv.accept(conn, true) }, log)
	return backend.NewBroker(c, c.Clock, log).(*bourse.Broker)
}

func TestAClientFromBeforeTheBaselineIsRefused(t *testing.T) {
	withRawClient(t, func(c *rawClient) {
		for _, announced := range [][]string{nil, clientOf14579dbb} {
			w := c.greet(protocol.Hello{Version: 1, OldestVersion: 1, Features: announced})
			require.ErrorIs(c, w.Refusal, protocol.ErrUnsupported, "with most other errors, such a client's calls would wait")
			require.ErrorContains(c, w.Refusal, "upgrade the client")
			require.Contains(c, w.Features, "renewToken")
		}
		w := c.greet(protocol.Hello{Version: 1, OldestVersion: 1, Features: clientOfA4fbc666})
		require.NoError(c, w.Refusal)
		require.Subset(c, w.Features, serverOfA4fbc666)
		require.NoError(c, c.conn.Close())
	})
}

func TestAServerFromBeforeTheBaselineIsRefused(t *testing.T) {
	accepts := func(announced []string) protocol.Welcome {
		return protocol.Welcome{Version: 1, Features: announced, Session: "session", Lease: time.Minute}
	}
	for name, c := range map[string]struct {
		welcome protocol.Welcome
		want    error
	}{
		"4df596c9 refuses": {protocol.Welcome{Refusal: protocol.ErrDenied}, protocol.ErrUnsupported},
		"14579dbb":         {accepts(serverOf14579dbb), protocol.ErrUnsupported},
		"a4fbc666 refuses": {protocol.Welcome{Refusal: protocol.ErrDenied, Features: []string{"renewToken"}}, protocol.ErrDenied},
		"a4fbc666":         {accepts(serverOfA4fbc666), nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			answer := func(conn net.Conn) {
				defer conn.Close()
				hello, _ := readHello(conn)
				sendWelcome(conn, c.welcome)
				if len(hello.Features) > 0 {
					assert.Subset(t, hello.Features, clientOfA4fbc666)
				}
			}
			dialed := dialing(func(conn net.Conn) { go answer(conn) }, slog.New(slog.DiscardHandler)) // ends with its answer
			defer func() { require.NoError(t, dialed.Close()) }()
			err := dialed.Await(t.Context(), true)
			require.ErrorIs(t, err, c.want, name)
			if errors.Is(c.want, protocol.ErrUnsupported) {
				require.ErrorContains(t, err, "upgrade the server", name)
			}
		})
	}
}
