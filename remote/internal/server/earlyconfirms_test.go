package server

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// confirmingEarly is a single process that claims to confirm early. Its statistics show which messages have arrived as transient.
type confirmingEarly struct{ relayingBackend }

type relayingBackend interface {
	backend.Backend
	backend.Relayer
}

func (confirmingEarly) ConfirmsEarly() bool  { return true }
func (confirmingEarly) AwaitConfirmed() bool { return true }

func TestOlderClientGetsNoEarlyConfirm(t *testing.T) {
	for transient, announced := range [][]string{nil, {protocol.FeatureEarlyConfirms}} {
		withRawClient(t, func(first *rawClient) {
			c := &rawClient{T: first.T, end: make(chan protocol.End, 1)}
			require.NoError(c, first.b.Declare(c.Context(), bourse.Queue{Name: "plain"}))
			parts := backend.PartsOf(first.b)
			parts.Backend = confirmingEarly{parts.Backend.(relayingBackend)}
			var err error
			c.srv, err = New(parts, Config{Lease: time.Minute, MaxClients: 1})
			require.NoError(c, err)
			welcome := c.greet(protocol.Hello{Version: protocol.Version, Features: announced})
			require.Contains(c, welcome.Features, protocol.FeatureEarlyConfirms)
			go c.read() // ends with the connection
			c.send(protocol.FramePublish, publishOf(1, model.Message{RoutingKey: "plain", Transient: true}))
			synctest.Wait()
			stats, _ := inspect.QueueStats(c.T, first.b, "plain")
			require.Equal(c, []int{1, transient}, []int{stats.Ready, stats.Transient})
		})
	}
}
