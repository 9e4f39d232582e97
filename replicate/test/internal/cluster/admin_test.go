package cluster

// Goal: the handler of package admin works at any node. Method: each request goes to another node than the last.

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
)

func TestAdminAtAnyNode(t *testing.T) { simulate(t, testAdminAtAnyNode) }

func testAdminAtAnyNode(t *testing.T) {
	b, turn := startBrokers(t), 0
	call := func(method, target, body string) string {
		turn++
		w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctxOf(t), method, target, strings.NewReader(body))
		admin.Handler(b.at(turn%3), admin.Options{BehindLogin: true}).ServeHTTP(w, r)
		return w.Body.String()
	}
	want := func(part, method, target, body string) string {
		t.Helper()
		got := call(method, target, body)
		if !strings.Contains(got, part) {
			t.Fatalf("%s %s: %s, want %s", method, target, got, part)
		}
		return got
	}
	for range 3 {
		until(t, "it knows all three", func() bool { turn += 2; return strings.Count(call("GET", "/cluster", ""), `"lease_ms"`) == 3 })
		turn++
	}
	want(`"field":"replicas"`, "PUT", "/queues/orders", `{"replicas":5}`)
	want(`"max_priority":9`, "PUT", "/queues/orders", `{"durable":true,"max_priority":9,"max_length":1000000,"message_ttl_ms":600000,
		"dead_letter_exchange":"dlx","replicas":3,"overflow":"dead-letter"}`)
	want(`"max_retries":1`, "PATCH", "/queues/orders", `{"max_retries":1}`)
	for _, id := range []string{"a", "b", "c"} {
		want(`"acked":true`, "POST", "/queues/orders/messages", `{"message_id":"`+id+`"}`)
	}
	_, next, _ := strings.Cut(want(`"message_id":"a"`, "GET", "/queues/orders/messages?limit=1", ""), `"next":"`)
	next, _, _ = strings.Cut(next, `"`)
	want(`"message_id":"b"`, "GET", "/queues/orders/messages?limit=1&after="+next, "")
	want(`"message_id":"a"`, "GET", "/queues/orders/messages/"+next, "")
	want(`"done":1`, "POST", "/queues/orders/cancel?id=c", "")
	for range 2 {
		d, err := b.at(0).Get(ctxOf(t), "orders")
		if err == nil {
			err = d.Reject("no")
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	until(t, "both are parked", func() bool { return strings.Contains(call("GET", "/overview", ""), `"dead_letters":2`) })
	want(`"done":1`, "POST", "/queues/bourse.parked/messages/2/replay", "")
	want(`"done":1`, "POST", "/queues/bourse.parked/replay?reason=rejected", "")
	want(`"matched":2`, "GET", "/queues/orders/summary", "")
	want(`"shard":"`, "GET", "/queues/orders", "")

	// A node that is left alone still shows its figures, and says why it shows no messages.
	defer b.drop(1)()
	defer b.drop(2)()
	turn = 2
	want(`"clustered":true`, "GET", "/overview", "")
	turn = 2
	if got := call("GET", "/queues/orders/messages", ""); !strings.Contains(got, `"type":"no_quorum"`) {
		t.Errorf("without a majority: %s", got)
	}
}

// A node joins a cluster whose queue has a past, and later gets a replica of that queue. Its charts and counters show only the present.
func TestChartsOfANodeThatJoins(t *testing.T) {
	testenv.NotQuick(t)
	for _, replicas := range []int{3, replicate.EveryNode} {
		simulateCase(t, fmt.Sprint(replicas, " replicas"), func(t *testing.T) {
			c, ctx := newJoinCluster(t, 3, 3), ctxOf(t)
			c.base.Replicas = replicas
			all := make([]*instance, 3)
			together(len(all), func(i int) { all[i] = c.run(c.config(c.base.Join[i])) })
			fail := func(n int) {
				for range n {
					_, err := all[0].broker.Enqueue(ctx, "q", bourse.Message{})
					c.ok(err)
					d, err := all[0].broker.Get(ctx, "q")
					c.ok(err)
					c.ok(d.Reject("past"))
				}
			}
			c.put(all[0], "q", 0)
			fail(20)
			passes(time.Second)

			joined := c.add(all...)
			handler := admin.Handler(joined.broker, admin.Options{BehindLogin: true})
			passes(12 * time.Second)
			c.put(all[1], "q", 10)
			c.take(all[2], "q", 10)
			passes(6 * time.Second)
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/overview", nil))
			var overview struct {
				History struct{ Published, Acked, Failed []float64 }
			}
			c.ok(json.Unmarshal(w.Body.Bytes(), &overview))
			h := overview.History
			require.InDeltaSlice(t, []float64{2, 2, 0}, []float64{slices.Max(h.Published), slices.Max(h.Acked), slices.Max(h.Failed)}, 0.1)
			require.Zero(t, inspect.Activity(t, joined.broker, "q").Queues[0].Failed)

			stores := func(s bourse.QueueStats) bool { return s.Nodes == nil || slices.Contains(s.Nodes, joined.node.Node()) }
			if stores(c.statsOf(joined, "q", func(bourse.QueueStats) bool { return true })) {
				return
			}
			fail(20)
			c.ok(all[0].broker.RemoveNode(ctx, all[2].node.Node()))
			c.statsOf(joined, "q", stores)
			c.settle(all[0], all[1], joined)
			fail(1)
			passes(time.Second)
			require.EqualValues(t, 1, inspect.Activity(t, joined.broker, "q").Queues[0].Failed)
		})
	}
}
