package admin_test

// Goal: the API and the metrics show the clients of a broker with their consumers, and an operator can disconnect one. Method: real
// clients over loopback.

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

// newClientsFixture has the client "worker", with two of three messages unacked, and then the client "test", which has published them.
func newClientsFixture(t *testing.T) *fixture {
	f := newFixture(t, bourse.Queue{Name: "mail"})
	address := remotetest.Serve(t, f.b, remote.ServerOptions{Lease: testenv.Limit})
	worker, err := remote.Dial(f.ctx, address, remote.Options{Token: remotetest.Token(t, "worker")})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, worker.Close()) })
	f.clock.Advance(1)
	m := bourse.Message{RoutingKey: "mail"}
	require.NoError(t, remotetest.Dial(t, address).PublishBatch(f.ctx, []bourse.Message{m, m, m}))
	sub, err := worker.Subscribe(f.ctx, "mail", bourse.SubscribeOptions{Prefetch: 2})
	require.NoError(t, err)
	for range 2 {
		_, err := sub.Next(f.ctx)
		require.NoError(t, err)
	}
	testenv.Until(t, func() bool {
		all := inspect.Stats(t, f.b).Clients
		return all[0].Delivered == 2 && all[1].Published == 3 && all[1].Pending == 0
	})
	return f
}

func TestListClients(t *testing.T) {
	newFixture(t).ok("GET /clients").has(t, `{"total":0,"clients":[]}`)

	f := newClientsFixture(t)
	list := f.ok("GET /clients")
	list.has(t, fmt.Sprintf(`{"total":2,"clients.0.name":"worker","clients.0.pid":%d,"clients.0.connected":true,"clients.0.delivered":2,
		"clients.0.since":"2030-01-01T00:00:00Z","clients.0.consumers.0.queue":"mail","clients.0.consumers.0.prefetch":2,
		"clients.0.consumers.0.unacked":2,"clients.1.name":"test","clients.1.published":3,"clients.1.consumers":[]}`, os.Getpid()))
	require.Contains(t, list.text("clients.0.address"), "127.0.0.1:")
	require.Equal(t, "worker", f.ok("GET /clients?search=WORKER").column("clients", "name"))
	require.Equal(t, "test", f.ok("GET /clients?offset=1&limit=1").column("clients", "name"))
	f.fails("invalid", "limit", "GET /clients?limit=0")
	f.ok("GET /overview").has(t, `{"clients":2}`)

	_, err := f.b.Subscribe(f.ctx, "mail", bourse.SubscribeOptions{})
	require.NoError(t, err)
	queue := f.ok("GET /queues/mail")
	require.Equal(t, "worker <nil>", queue.column("consumers", "client.name"))
	require.Equal(t, list.at("clients.0.id"), queue.at("consumers.0.client.id"))

	admintest.Scrape(t, admin.Metrics(f.b)).Has(t, map[string]float64{
		"clients": 2, `client_sessions{client="worker"}`: 1, `client_consumers{client="worker"}`: 1, `client_consumers{client="test"}`: 0,
		`client_messages_unacked{client="worker"}`: 2, `client_sessions_reconnecting{client="worker"}`: 0,
	})
}

func TestTokensAndAwaitedQueuesAreShown(t *testing.T) {
	f := newFixture(t)
	const current = "the secret after a rotation, which is long enough"
	srv, err := remote.NewServer(f.b, remote.ServerOptions{Secret: current, PreviousSecret: remotetest.Secret})
	require.NoError(t, err)
	pipes := remotetest.NewPipes()
	go func() { _ = srv.Serve(pipes) }() // ends with the broker
	expires := time.Date(2200, 1, 2, 3, 4, 5, 0, time.UTC)
	token, err := remote.NewExpiringToken(remotetest.Secret, "worker", expires)
	require.NoError(t, err)
	c, err := remote.Dial(f.ctx, "pipes:1", remote.Options{Token: token, Dialer: pipes.Dial})
	require.NoError(t, err)
	defer c.Close()
	idle := func(context.Context, *bourse.Delivery) error { return nil }
	_, err = c.StartWork(f.ctx, "mial", idle, bourse.WorkOptions{WaitForQueue: true})
	require.NoError(t, err)
	testenv.Until(t, func() bool { return len(inspect.Stats(t, f.b).Clients[0].AwaitedQueues) == 1 })

	f.ok("GET /clients").has(t, `{"clients.0.previous_secret":true,"clients.0.token_expires":"2200-01-02T03:04:05Z",
		"clients.0.awaited_queues":["mial"]}`)
	admintest.Scrape(t, admin.Metrics(f.b)).Has(t, map[string]float64{
		`client_sessions_previous_secret{client="worker"}`:       1,
		`client_token_expiry_timestamp_seconds{client="worker"}`: float64(expires.Unix()),
	})
	for _, at := range []*fixture{f, f.on(c)} {
		at.ok("GET /overview").has(t, `{"problems.0.kind":"queue_awaited","problems.0.queue":"mial","problems.0.count":1}`)
	}
	f.on(c).ok("GET /health/ready").has(t, `{"ok":true,"waiting_for":"queue \"mial\""}`)

	public := httptest.NewRecorder()
	admin.Health(c).ServeHTTP(public, httptest.NewRequest(http.MethodGet, "/health/ready", nil))
	require.JSONEq(t, `{"ok":true,"waiting_for":"a queue"}`, public.Body.String(), "a probe without authentication shows no name")
}

func TestDisconnectClient(t *testing.T) {
	f := newClientsFixture(t)
	id := f.ok("GET /clients").text("clients.0.id")
	line, readOnly := "DELETE /clients/"+id, *f
	readOnly.h = admin.Handler(f.b, admin.Options{BehindLogin: true, ReadOnly: true})
	readOnly.fails("read_only", "", line)
	f.fails("cross_origin", "", line, "Sec-Fetch-Site", "cross-site")
	f.fails("invalid", "request", line+` {"force":true}`)
	require.Equal(t, id, f.ok("GET /clients").at("clients.0.id"))

	f.ok(line)
	require.NotContains(t, f.ok("GET /clients").column("clients", "id"), id)
	testenv.Until(t, func() bool { return f.stats("mail").Delivered == 4 }) // the client subscribes again, and gets both once more
	require.Zero(t, f.stats("mail").Failed)
	f.fails("not_found", "", line)
}
