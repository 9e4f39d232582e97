package server

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// lastNode is a single process that acts like a node without a quorum: a deletion waits in vain, and the node's lease lapses meanwhile.
type lastNode struct {
	relayingBackend
	deletions atomic.Int32
}

func (n *lastNode) Session() model.SessionID {
	if n.deletions.Load() > 0 {
		return 0
	}
	return n.relayingBackend.Session()
}

type relayingBackend interface {
	backend.Backend
	backend.Relayer
}

func (n *lastNode) Delete(ctx context.Context, _ model.RemoveOnly, _ []model.Declaration) error {
	n.deletions.Add(1)
	<-ctx.Done()
	return ctx.Err()
}

func TestShutdownWithoutAQuorumDoesNotWaitForEachClient(t *testing.T) {
	withRawClient(t, func(first *rawClient) {
		parts := backend.PartsOf(first.b)
		node := &lastNode{relayingBackend: parts.Backend.(relayingBackend)}
		parts.Backend = node
		srv, err := New(parts, Config{Lease: time.Minute, MaxClients: 3})
		require.NoError(first, err)
		for _, name := range []string{"a", "b", "c"} {
			c := &guardedClient{rawClient: &rawClient{T: first.T, b: first.b, srv: srv, end: make(chan protocol.End, 1)}}
			require.NoError(c, c.greet(helloWith()).Refusal)
			go c.readAnswers() // ends with the connection
			q := model.Settings{Name: name, Transient: true, Exclusive: true}
			mustAsk(c, protocol.Declare, protocol.Declarations{All: []model.Declaration{q}})
		}
		require.NoError(first, srv.Shutdown(first.Context()))
		require.EqualValues(first, 1, node.deletions.Load())
	})
}
