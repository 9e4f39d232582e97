package cluster

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/remotetest"
	serving "github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: what a node does not know is no "not found" for its clients or in its HTTP API either, and operators still get their figures.
// Method: a node restarts without its peers, after they have declared a queue.

func TestClientsAndHTTPOfANodeThatStartsAlone(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, all := placedCluster(t, 3, 3, 1)
		all[0].stop()
		c.put(all[1], "q", 1)
		together(2, func(i int) { all[1+i].stop() })
		node := c.run(all[0].cfg).broker
		client, err := serving.Dial(backend.ForOperator(t.Context()), serveAt(t, node), serving.Options{
			Token: remotetest.Token(t, "test"),
			Dialer: func(ctx context.Context, _, address string) (net.Conn, error) {
				return testkit.NetworkOf(t).Dial(ctx, address)
			},
		})
		require.NoError(t, err)
		defer func() { _ = client.Close() }()

		for name, ask := range map[string]func(context.Context) (any, error){
			"Queue":        func(ctx context.Context) (any, error) { return client.QueueContext(ctx, "q") },
			"QueueStats":   func(ctx context.Context) (any, error) { return client.QueueStatsContext(ctx, "q") },
			"Declarations": func(ctx context.Context) (any, error) { return client.DeclarationsContext(ctx) },
			"Consumers":    func(ctx context.Context) (any, error) { return client.ConsumersContext(ctx, "q") },
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := ask(ctx)
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded, name)
		}
		for _, b := range []*bourse.Broker{node, client} {
			stats, err := b.StatsContext(ctxOf(t))
			require.NoError(t, err)
			require.True(t, stats.Stale)
			_, err = b.QueueStatsContext(ctxOf(t), bourse.ParkingQueue) // by which the CLI finds out whether a server answers
			require.NoError(t, err)
			for _, path := range []string{"/overview", "/queues", "/cluster"} {
				require.Equal(t, http.StatusOK, httpGet(b, path).Code, path)
			}
			for _, path := range []string{"/queues/q", "/definitions"} {
				require.Contains(t, httpGet(b, path).Body.String(), `"no_quorum"`, path)
			}
			_, err = admin.ExportDefinitions(b, io.Discard, "")
			require.ErrorIs(t, err, bourse.ErrNoQuorum)
		}

		c.run(all[1].cfg)
		_, err = client.QueueContext(ctxOf(t), "q")
		require.NoError(t, err)
		require.Equal(t, http.StatusOK, httpGet(client, "/queues/q").Code)
		require.Equal(t, http.StatusNotFound, httpGet(client, "/queues/none").Code)
	})
}

func httpGet(b *bourse.Broker, path string) *httptest.ResponseRecorder {
	page := httptest.NewRecorder()
	admin.Handler(b, admin.Options{BehindLogin: true}).ServeHTTP(page, httptest.NewRequest("GET", "http://localhost"+path, nil))
	return page
}

func TestAWaitThatHasLostItsQuorumSaysSo(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, all := placedCluster(t, 3, 3, 1)
		b := all[0].broker
		c.ok(b.Declare(ctxOf(t), bourse.Queue{Name: "q", Status: bourse.StatusMemory{Window: time.Hour}}))
		id, err := b.Enqueue(ctxOf(t), "q", bourse.Message{})
		c.ok(err)
		time.AfterFunc(time.Second, all[1].stop)
		time.AfterFunc(time.Second, all[2].stop)
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		_, err = b.Wait(ctx, "q", id)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, bourse.ErrNoQuorum)
	})
}
