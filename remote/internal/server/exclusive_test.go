package server

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// lastNode is a single process that acts like a node without a quorum: a deletion waits in vain, and the node's lease lapses meanwhile.
type lastNode struct {
	relayingBackend
	lapses atomic.Uint32
}

func (n *lastNode) Traits() backend.Traits { return backend.Traits{Lapses: n.lapses.Load()} }

type relayingBackend interface {
	backend.Backend
	backend.Relayer
}

func (n *lastNode) Delete(ctx context.Context, _ model.RemoveOnly, _ []model.Declaration) error {
	<-ctx.Done()
	n.lapses.Store(1)
	return ctx.Err()
}

func TestShutdownWithoutAQuorumDoesNotWaitForEachClient(t *testing.T) {
	withRawClient(t, func(first *rawClient) {
		parts := backend.PartsOf(first.b)
		node := &lastNode{relayingBackend: parts.Backend.(relayingBackend)}
		parts.Backend = node
		const clients = len(chans.NameLocks{}) + 1 // so that two of them need the same lock
		srv, err := New(parts, Config{Lease: time.Minute, MaxClients: clients})
		require.NoError(first, err)
		for i := range clients {
			c := &guardedClient{rawClient: &rawClient{T: first.T, b: first.b, srv: srv, end: make(chan protocol.End, 1)}}
			require.NoError(c, c.greet(helloWith()).Refusal)
			go c.readAnswers() // ends with the connection
			q := model.Settings{Name: strconv.Itoa(i), Transient: true, Exclusive: true}
			mustAsk(c, protocol.Declare, protocol.Declarations{All: []model.Declaration{q}})
		}
		began := time.Now()
		require.NoError(first, srv.Shutdown(first.Context()))
		require.Less(first, time.Since(began), 2*exclusiveTimeout)
	})
}
