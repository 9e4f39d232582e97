package management

// Goal: monitoring tools find the broker up, with true figures. Method: the test sends the requests that rabbitmq_exporter and Datadog's
// check make with their default settings, and reads the fields that they read. For both, any status but 200 means that the broker is down.

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
)

func TestRequestsOfMonitoringTools(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := likeRabbitMQ(t)
		time.Sleep(time.Minute)
		const query = "?sort=" // from rabbitmq_exporter; Datadog sends none
		overview := get[object](s, "overview"+query)
		require.NotEmpty(t, get[[]object](s, "exchanges"+query))
		require.Len(t, get[[]object](s, "connections"), 3)
		for _, v := range get[[]object](s, "vhosts") {
			require.Equal(t, "ok", get[object](s, "aliveness-test/"+url.QueryEscape(v["name"].(string)))["status"])
		}
		for _, q := range get[[]object](s, "queues"+query) {
			bindings := get[[]object](s, "queues/"+url.QueryEscape(q["vhost"].(string))+"/"+url.QueryEscape(q["name"].(string))+"/bindings")
			if q["name"] == "mail" {
				require.Len(t, bindings, 4)
				require.Subset(t, q, object{"messages_ready": 5.0, "messages_unacknowledged": 2.0, "consumers": 1.0, "node": overview["node"]})
				require.Subset(t, q["message_stats"], object{"publish": 7.0, "deliver": 2.0, "ack": 0.0})
			}
		}

		nodes := get[[]object](s, "nodes"+query)
		require.Len(t, nodes, 1)
		var memory int64
		for _, v := range s.handler.allHosts() {
			memory += inspect.Stats(t, v.Broker()).Memory.Used
		}
		require.Subset(t, nodes[0], object{
			"name": overview["node"], "running": true, "partitions": []any{}, "uptime": 60_000.0, "sockets_used": 3.0,
			"mem_used": float64(memory), "mem_alarm": false, "disk_free_alarm": false,
		})
		require.NotContains(t, nodes[0], "disk_free") // the brokers are in memory
		if runtime.GOOS == "linux" {
			require.Greater(t, nodes[0]["fd_used"], 2.0)
			require.Greater(t, nodes[0]["fd_total"], nodes[0]["fd_used"])
		}
		require.Equal(t, object{"running": true}, get[object](s, "nodes/bourse@localhost?columns=running"))
		doubled, w := newRequest("mon", "GET", "nodes", ""), httptest.NewRecorder()
		doubled.URL.Path = "//api/nodes"
		s.handler.ServeHTTP(w, doubled)
		require.Equal(t, http.StatusOK, w.Code)
		s.refuses("GET", "nodes/rabbit@other", http.StatusNotFound, "Not Found")
		require.Equal(t, http.StatusOK, s.ask("mon", "GET", "nodes", "").Code)
		require.Equal(t, http.StatusUnauthorized, s.ask("mgmt", "GET", "nodes", "").Code)
	})
}

func TestANodeShowsItsDisk(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("not every system reports free space")
	}
	b := brokertest.Open(t, bourse.Options{Dir: t.TempDir()})
	node := get[[]object](newSite(t, b, nil), "nodes")[0]
	require.Equal(t, false, node["disk_free_alarm"])
	require.Positive(t, node["disk_free"])
}
