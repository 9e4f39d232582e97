package server

// Goal: a replay through a server waits for a quorum once for each batch, and not for each message. Method: a backend whose Peek takes
// virtual time, as it does in a cluster.

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

const quorumRoundTrip = 10 * time.Millisecond

type distantQuorum struct{ relayingBackend }

func (n distantQuorum) Peek(ctx context.Context, l backend.Locator) (backend.Browsed, error) {
	time.Sleep(quorumRoundTrip)
	return n.relayingBackend.Peek(ctx, l)
}

func TestTheMessagesOfAReplayShareARoundTrip(t *testing.T) {
	withRawClient(t, func(first *rawClient) {
		b, ctx := first.b, first.Context()
		source := bourse.Queue{Name: "source", DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}}
		require.NoError(first, b.Declare(ctx, bourse.Queue{Name: "dead"}, source))
		for range protocol.MaxMoves {
			brokertest.Send(first.T, b, "source", "job")
			d, err := b.Get(ctx, "source")
			require.NoError(first, err)
			require.NoError(first, d.Reject(""))
		}
		time.Sleep(time.Second)
		synctest.Wait()

		parts := backend.PartsOf(b)
		parts.Backend = distantQuorum{parts.Backend.(relayingBackend)}
		srv, err := New(parts, Config{Lease: time.Minute, MaxClients: 1})
		require.NoError(first, err)
		defer func() { require.NoError(first, srv.Shutdown(ctx)) }()
		c := &rawClient{T: first.T, b: b, srv: srv, end: make(chan protocol.End, 1)}
		require.NoError(c, c.greet(helloWith()).Refusal)
		go c.read() // ends with the connection
		var batch protocol.Replaying
		for m, err := range b.Browse(ctx, "dead", bourse.BrowseOptions{}) {
			require.NoError(c, err)
			batch.Moves = append(batch.Moves, backend.Locator{Queue: "dead", Position: model.Position{Seq: m.Seq}})
		}
		require.Len(c, batch.Moves, protocol.MaxMoves)

		c.send(protocol.FrameCall, callOf(firstFreeID, protocol.Replay, batch))
		time.Sleep(4 * quorumRoundTrip)
		synctest.Wait()
		stats, err := b.QueueStatsContext(ctx, "source")
		require.NoError(c, err)
		require.Equal(c, protocol.MaxMoves, stats.Ready)
	})
}
