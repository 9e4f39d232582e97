package prometheus

// Goal: a user's AMQPServer that blocks holds up no other scrape. Method: one that tries the handler's lock.

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

type connectionsFunc func() []amqp.Connection

func (f connectionsFunc) Connections() []amqp.Connection { return f() }

func TestConnectionsAreListedWithoutTheLock(t *testing.T) {
	h := &handler{b: brokertest.Open(t, bourse.Options{})}
	h.amqp = connectionsFunc(func() []amqp.Connection {
		require.True(t, h.mu.TryLock())
		h.mu.Unlock()
		return []amqp.Connection{{VHost: "/"}}
	})
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	require.Contains(t, w.Body.String(), "amqp_connections 1\n")
}
