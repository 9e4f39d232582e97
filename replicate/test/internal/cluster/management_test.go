package cluster

// Goal: on every node, the management API gives an autoscaler the right figures or an error, and never a false zero. Method: a placed
// cluster in virtual time, which is asked at a node that does not store the queue.

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/amqp/management"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
)

func (c *cluster) managementAPI(in *instance) *management.Handler {
	server, err := amqp.NewServer(in.broker, amqp.Options{Login: amqp.Users(nil)})
	c.ok(err)
	api, err := management.NewHandler(server, management.Options{Login: func(context.Context, string, string) (management.User, error) {
		return management.User{Tags: []string{"management"}, VHosts: []string{"/"}}, nil
	}})
	c.ok(err)
	return api
}

func askManagement(api http.Handler, path string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest("GET", "/api/"+path, nil)
	r.SetBasicAuth("keda", "secret")
	api.ServeHTTP(w, r)
	return w
}

// A node joins a cluster whose queue has a past and is now idle. It is asked from its start, and while it gets a replica of that queue.
func TestManagementRatesOfANodeThatJoins(t *testing.T) {
	testenv.NotQuick(t)
	for _, replicas := range []int{3, replicate.EveryNode} {
		simulateCase(t, fmt.Sprint(replicas, " replicas"), func(t *testing.T) {
			c := newJoinCluster(t, 3, 3)
			c.base.Replicas = replicas
			all := make([]*instance, 3)
			together(len(all), func(i int) { all[i] = c.run(c.config(c.base.Join[i])) })
			c.put(all[0], "q", 20)
			c.take(all[0], "q", 20)
			passes(time.Second)

			joined := c.add(all...)
			api := c.managementAPI(joined)
			defer api.Close()
			watch := func() {
				var body string
				for range 30 {
					for _, path := range []string{"overview", "queues/%2F/q"} {
						body = askManagement(api, path).Body.String()
						require.NotRegexp(t, `"rate":(-|[1-9]|0\.)`, body)
					}
					passes(100 * time.Millisecond)
				}
				require.Contains(t, body, `"ack":20,`)
			}
			watch()
			c.ok(all[0].broker.RemoveNode(ctxOf(t), all[2].node.Node()))
			watch()
			require.True(t, replicas == replicate.EveryNode || slices.Contains(c.nodesOf(joined, "q"), joined.node.Node()))
		})
	}
}

func TestManagementAPIOnACluster(t *testing.T) { simulate(t, testManagementAPIOnACluster) }

func testManagementAPIOnACluster(t *testing.T) {
	c, all := placedCluster(t, 3, 3, 2)
	ctx := ctxOf(t)
	c.ok(all[0].broker.PauseMoves(ctx, true))
	c.declareAll(all[0], 1, "q")
	hosts, rest := hostsAndProxies(all, c.nodesOf(all[0], "q"))
	publish := func(n int) {
		for range n {
			c.ok(hosts[0].broker.Publish(ctx, bourse.Message{RoutingKey: "q"}))
		}
	}
	publish(5)
	asked := rest[0]
	c.statsOf(asked, "q", func(s bourse.QueueStats) bool { return s.Ready == 5 })
	api := c.managementAPI(asked)
	defer api.Close()
	ask := func(path string, status int) string {
		t.Helper()
		w := askManagement(api, path)
		require.Equal(t, status, w.Code, "%s: %s", path, w.Body)
		return w.Body.String()
	}
	const one, byRegex = "queues/%2F/q?columns=messages,message_stats.publish_details", "queues/%2F?page=1&use_regex=true&name=q"

	published := make(chan struct{})
	time.AfterFunc(300*time.Millisecond, func() {
		defer close(published)
		publish(10)
	})
	require.Regexp(t, `"rate":(9|10)\b.*"messages":15`, ask(one, http.StatusOK), "10 messages in the second for which it has waited")
	<-published
	ask("aliveness-test/%2F", http.StatusOK)

	for range 3 {
		d, err := hosts[0].broker.Get(ctx, "q")
		c.ok(err)
		c.ok(d.Release(0))
	}
	until(t, "the proxy has the redeliveries", func() bool {
		return strings.Contains(ask("queues/%2F/q?columns=message_stats.redeliver", http.StatusOK), `"redeliver":2}`)
	})

	hosts[0].stop()
	until(t, "the queue is stopped", func() bool { return slices.Contains(inspect.Stats(t, asked.broker).Cluster.Stopped, "q") })
	until(t, "the node is ready", func() bool { return asked.broker.Health().Ready })
	require.Contains(t, ask(one, http.StatusServiceUnavailable), "queue 'q'")
	require.Contains(t, ask(byRegex, http.StatusServiceUnavailable), "queue 'q'")
	require.JSONEq(t, `[{"state": "down"}]`, ask("queues?columns=state,messages", http.StatusOK))
	require.NotContains(t, ask("overview", http.StatusOK), "queue_totals")
	ask("health/checks/node-is-quorum-critical", http.StatusServiceUnavailable)

	rest[1].stop()
	until(t, "the node has no majority", func() bool { return !asked.broker.Health().Ready })
	for _, path := range []string{one, byRegex, "queues", "health/checks/local-alarms", "aliveness-test/%2F"} {
		require.Contains(t, ask(path, http.StatusServiceUnavailable), "not ready")
	}
	ask("health/checks/virtual-hosts", http.StatusOK)
}
