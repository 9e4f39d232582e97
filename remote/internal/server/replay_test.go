package server

// Goal: a replay through a server waits for a quorum once for each batch, and not for each message. Method: a backend whose Peek takes
// virtual time, as it does in a cluster.

import (
	"context"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

const quorumRoundTrip = 10 * time.Millisecond

type distantQuorum struct {
	relayingBackend
	quorums *atomic.Int64
}

func (n distantQuorum) Peek(ctx context.Context, l backend.Locator) (backend.Browsed, error) {
	time.Sleep(quorumRoundTrip)
	if !backend.IsCaughtUp(ctx) {
		n.quorums.Add(1)
	}
	return n.relayingBackend.Peek(ctx, l)
}

func TestTheMessagesOfAReplayShareARoundTrip(t *testing.T) {
	withRawClient(t, func(first *rawClient) {
		b, ctx := first.b, first.Context()
		source := bourse.Queue{Name: "source", DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}}
		require.NoError(first, b.Declare(ctx, bourse.Queue{Name: "dead"}, source))
		for range replayReadSize {
			brokertest.Send(first.T, b, "source", "job")
			d, err := b.Get(ctx, "source")
			require.NoError(first, err)
			require.NoError(first, d.Reject(""))
		}
		time.Sleep(time.Second)
		synctest.Wait()

		parts := backend.PartsOf(b)
		var quorums atomic.Int64
		parts.Backend = distantQuorum{parts.Backend.(relayingBackend), &quorums}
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
		require.Len(c, batch.Moves, replayReadSize)

		c.send(protocol.FrameCall, callOf(firstFreeID, protocol.Replay, batch))
		time.Sleep(4 * quorumRoundTrip)
		synctest.Wait()
		stats, err := b.QueueStatsContext(ctx, "source")
		require.NoError(c, err)
		require.Equal(c, replayReadSize, stats.Ready)
		require.EqualValues(c, 1, quorums.Load())
	})
}

// countingReplays records the size of each Replay, and refuses those above a limit as a server does.
type countingReplays struct {
	relayingBackend
	limit int
	sizes []int
}

func (n *countingReplays) Replay(ctx context.Context, moves []backend.Revision) ([]backend.ReplayOutcome, error) {
	n.sizes = append(n.sizes, len(moves))
	if len(moves) > n.limit {
		return nil, engine.Invalid("Moves", "has %d, the limit is %d", len(moves), n.limit)
	}
	return n.relayingBackend.Replay(ctx, moves)
}

func TestBatchesOfAReplay(t *testing.T) {
	const n = 150
	ds := []bourse.Declaration{
		bourse.Queue{Name: "source", TTL: time.Minute, DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}}, bourse.Queue{Name: "dead"},
	}
	for name, c := range map[string]struct {
		bodyBytes, limit int
		sizes            []int
	}{
		"small messages":       {1, protocol.MaxMoves, []int{n}},
		"large messages":       {replayBytes / 100, protocol.MaxMoves, []int{128, 22}},
		"a server of a4fbc666": {1, protocol.BaselineMoves, []int{n, 64, 64, 22}},
	} {
		t.Run(name, func(t *testing.T) {
			brokertest.Bubble(t, bourse.Options{}, ds, func(t *testing.T, b *bourse.Broker) {
				ctx := t.Context()
				m := bourse.Message{RoutingKey: "source", Body: make([]byte, c.bodyBytes)}
				require.NoError(t, b.PublishBatch(ctx, slices.Repeat([]bourse.Message{m}, n)))
				brokertest.Elapse(2 * time.Minute)
				var moves []backend.Revision
				for m, err := range b.Browse(ctx, "dead", bourse.BrowseOptions{}) {
					require.NoError(t, err)
					moves = append(moves, backend.Revision{Locator: backend.Locator{Queue: "dead", Position: model.Position{Seq: m.Seq}}})
				}

				parts := backend.PartsOf(b)
				counting := &countingReplays{relayingBackend: parts.Backend.(relayingBackend), limit: c.limit}
				parts.Backend = counting
				srv, err := New(parts, Config{Lease: time.Minute, MaxClients: 1})
				require.NoError(t, err)
				defer func() { require.NoError(t, srv.Shutdown(ctx)) }()
				cl := dialing(func(conn net.Conn) { srv.accept(conn, true) }, slog.New(slog.DiscardHandler))
				defer func() { require.NoError(t, cl.Close()) }()
				outcomes, err := cl.Replay(ctx, moves)
				require.NoError(t, err)
				require.Equal(t, slices.Repeat([]backend.ReplayOutcome{{Moved: true}}, n), outcomes)
				require.Equal(t, c.sizes, counting.sizes)
			})
		})
	}
}
