package admin_test

// Goal: the API and the metrics show the connections of an AMQP server, and an operator can close one. Method: a fake server, so that a
// connection can be in any state. The tests of internal/cli use a real one.

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/test/admintest"
)

type amqpServer []amqp.Connection

func (s *amqpServer) Connections() []amqp.Connection { return slices.Clone(*s) }

func (s *amqpServer) Drop(name string) error {
	i := slices.IndexFunc(*s, func(c amqp.Connection) bool { return c.Name == name })
	if i < 0 {
		return bourse.ErrNotFound
	}
	*s = slices.Delete(*s, i, i+1)
	return nil
}

func newAMQPFixture(t *testing.T) (*fixture, *amqpServer) {
	f := newFixture(t)
	s := &amqpServer{
		{
			Name: "127.0.0.1:40001 -> 127.0.0.1:5671 (1)", User: "ann", VHost: "/", TLS: true,
			Peer: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 40001}, Since: f.clock.Now().Add(-time.Hour),
			ClientName: "mailer\xff", Product: "pika", Channels: 2, Consumers: 3, Unacked: 4, Pending: 5,
		},
		{Name: "@ -> /run/amqp.sock (2)", User: "bob", VHost: "shop", Peer: &net.UnixAddr{Name: "@", Net: "unix"}, Since: f.clock.Now()},
		{Name: "third", User: "cy", VHost: "/", Since: f.clock.Now(), Channels: 10, Consumers: 10, Unacked: 10, Pending: 10, Blocked: true},
	}
	f.h = admin.Handler(f.b, admin.Options{BehindLogin: true, AMQP: s})
	return f, s
}

func amqpMetrics(t *testing.T, b *bourse.Broker, s admin.AMQPServer) http.Handler {
	h, err := admin.MetricsWith(b, admin.MetricsOptions{AMQP: s})
	require.NoError(t, err)
	return h
}

func TestWithoutAMQPServer(t *testing.T) {
	f := newFixture(t)
	f.ok("GET /amqp-connections").has(t, `{"total":0,"connections":[]}`)
	f.fails("not_found", "", "DELETE /amqp-connections/x")
	require.NotContains(t, f.ok("GET /overview"), "amqp_connections")
	require.NotContains(t, admintest.Scrape(t, admin.Metrics(f.b)).Text, "amqp")
}

func TestListAMQPConnections(t *testing.T) {
	f, s := newAMQPFixture(t)
	f.ok("GET /amqp-connections").has(t, `{"total":3,"now":"2030-01-01T00:00:00Z","connections.0":{
		"name":"127.0.0.1:40001 -> 127.0.0.1:5671 (1)","user":"ann","vhost":"/","address":"127.0.0.1:40001","tls":true,
		"since":"2029-12-31T23:00:00Z","client_name":"mailer\ufffd","product":"pika","channels":2,"consumers":3,"unacked":4,"pending":5,
		"blocked":false},"connections.1.address":"","connections.1.tls":false,"connections.2.blocked":true}`)
	for query, users := range map[string]string{
		"search=MAILER": "ann", "search=pika": "ann", "search=40001": "ann", "search=shop": "bob", "search=cy": "cy", "search=nobody": "",
		"offset=1&limit=1": "bob",
	} {
		require.Equal(t, users, f.ok("GET /amqp-connections?"+query).column("connections", "user"), query)
	}
	f.fails("invalid", "limit", "GET /amqp-connections?limit=0")
	f.ok("GET /overview").has(t, `{"amqp_connections":3,"clients":0}`)
	*s = nil
	f.ok("GET /overview").has(t, `{"amqp_connections":0}`)
}

func TestDropAMQPConnection(t *testing.T) {
	f, s := newAMQPFixture(t)
	line, readOnly := "DELETE /amqp-connections/"+url.PathEscape((*s)[1].Name), *f
	readOnly.h = admin.Handler(f.b, admin.Options{BehindLogin: true, AMQP: s, ReadOnly: true})
	readOnly.fails("read_only", "", line)
	f.fails("cross_origin", "", line, "Sec-Fetch-Site", "cross-site")
	f.fails("invalid", "request", line+` {"force":true}`)
	require.Len(t, *s, 3)

	f.ok(line)
	f.fails("not_found", "", line)
	f.ok("DELETE /amqp-connections/-?name=" + url.QueryEscape((*s)[0].Name))
	require.Equal(t, "cy", f.ok("GET /amqp-connections").column("connections", "user"))
}

func TestAMQPMetrics(t *testing.T) {
	f, s := newAMQPFixture(t)
	h := amqpMetrics(t, f.b, s)
	got := admintest.Scrape(t, h)
	got.Has(t, map[string]float64{
		"amqp_connections": 3, `amqp_vhost_connections{vhost="/"}`: 2, `amqp_vhost_connections_blocked{vhost="/"}`: 1,
		`amqp_vhost_channels{vhost="/"}`: 12, `amqp_vhost_consumers{vhost="/"}`: 13, `amqp_vhost_messages_unacked{vhost="/"}`: 14,
		`amqp_vhost_publishes_pending{vhost="/"}`: 15, `amqp_vhost_connections{vhost="shop"}`: 1,
	})
	require.NotRegexp(t, `\b(ann|mailer|pika)\b`, got.Text)

	*s = nil
	idle := admintest.Scrape(t, h)
	idle.Has(t, map[string]float64{"amqp_connections": 0, `amqp_vhost_connections{vhost="/"}`: 0})

	*s = amqpServer{{VHost: "a\"} 1\n\\\xff"}}
	for i := range 1000 {
		*s = append(*s, amqp.Connection{VHost: fmt.Sprint("v", i%500)})
	}
	got = admintest.Scrape(t, h)
	got.Has(t, map[string]float64{
		"amqp_connections": 1001, `amqp_vhost_connections{vhost="a\"} 1\n\\�"}`: 1, `amqp_vhost_connections{vhost="v97"}`: 2,
		`amqp_vhost_connections{vhost="bourse.other"}`: 804,
	})
	require.Len(t, got.Series, len(idle.Series)+6*100)
}
