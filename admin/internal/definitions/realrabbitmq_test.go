package definitions_test

// Goal: the files under testdata/rabbitmq are what a real RabbitMQ exports and does, and a real one imports our export.
// Method: `.ci/check amqp/rabbitmq` starts a node on the loopback interface in a temporary directory, declares rabbitTopology over its
// HTTP API, exports that in three ways, and publishes rabbitProbes. With -rabbitmq.keep the results are written to a new
// directory for that version, where the tests without RabbitMQ find them.

import (
	"bytes"
	"encoding/json"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/rabbittest"
)

// rabbitTopology has a request on each line: the major version that it is for or *, the path, and the body.
const rabbitTopology = `
* vhosts/shop {}
* vhosts/empty {}
* permissions/shop/guest {"configure":".*","write":".*","read":".*"}
* users/billing {"password":"not-in-the-result","tags":""}
* permissions/shop/billing {"configure":"","write":"^orders$","read":"^billing$"}
* topic-permissions/shop/billing {"exchange":"orders","write":"^order","read":".*"}
* vhost-limits/shop/max-queues {"value":500}
* queues/%2F/hello {"durable":true}
* policies/%2F/everything {"pattern":"","priority":99,"definition":{"max-length":1}}
* exchanges/shop/orders {"durable":true,"type":"topic","arguments":{"alternate-exchange":"unrouted"}}
* exchanges/shop/unrouted {"durable":true,"type":"fanout"}
* exchanges/shop/dead {"durable":true,"type":"direct"}
* exchanges/shop/audit {"durable":true,"type":"fanout"}
* exchanges/shop/inner {"durable":true,"type":"fanout","internal":true}
* exchanges/shop/documents {"durable":true,"type":"headers"}
* exchanges/shop/shards {"durable":true,"type":"x-consistent-hash"}
* exchanges/shop/by-customer {"durable":true,"type":"x-consistent-hash","arguments":{"hash-header":"customer"}}
* exchanges/shop/lottery {"durable":true,"type":"x-random"}
* exchanges/shop/passing {"type":"direct","durable":false,"auto_delete":true}
* queues/shop/billing {"durable":true,"arguments":{"x-queue-type":"quorum","x-delivery-limit":5,"x-dead-letter-exchange":"dead",
	"x-dead-letter-routing-key":"billing","x-dead-letter-strategy":"at-least-once","x-overflow":"reject-publish",
	"x-quorum-initial-group-size":1}}
* queues/shop/once {"durable":true,"arguments":{"x-queue-type":"quorum","x-delivery-limit":0}}
* queues/shop/mail {"durable":true,"arguments":{"x-max-priority":9,"x-message-ttl":3600000,"x-expires":86400000,"x-queue-mode":"lazy",
	"x-max-length-bytes":1000000,"x-owner":"team mail"}}
* queues/shop/events {"durable":true,"arguments":{"x-queue-type":"stream","x-max-age":"7D"}}
* queues/shop/now-or-never {"durable":true,"arguments":{"x-message-ttl":0,"x-dead-letter-exchange":"","x-dead-letter-routing-key":"late"}}
* queues/shop/session {"durable":false,"auto_delete":true,"arguments":{"x-single-active-consumer":true}}
* queues/shop/bourse.mine {"durable":true}
* queues/shop/Gr%C3%B6%C3%9Fe%20%2F%20%F0%9F%90%87 {"durable":true}
* queues/shop/late {"durable":true}
* queues/shop/lost {"durable":true}
* queues/shop/trail {"durable":true}
* queues/shop/graves {"durable":true}
* queues/shop/pdf {"durable":true}
* queues/shop/either {"durable":true}
* queues/shop/shard.1 {"durable":true}
* queues/shop/shard.2 {"durable":true}
* queues/shop/short.plain {"durable":true}
* queues/shop/short.kept {"durable":true}
* queues/shop/short.lower {"durable":true,"arguments":{"x-max-length":2,
	"x-dead-letter-exchange":"dead","x-dead-letter-routing-key":"lower"}}
* queues/shop/short.higher {"durable":true,"arguments":{"x-max-length":50,"x-overflow":"reject-publish"}}
* queues/shop/short.quorum {"durable":true,"arguments":{"x-queue-type":"quorum","x-overflow":"reject-publish"}}
* queues/shop/short.urgent {"durable":true}
* queues/shop/short.capped {"durable":true}
* queues/shop/typed.classic {"durable":true}
* queues/shop/typed.quorum {"durable":true,"arguments":{"x-queue-type":"quorum"}}
4 queues/shop/slow {"durable":true,"arguments":{"x-queue-type":"quorum","x-delivery-limit":-1,"x-consumer-timeout":7200000}}
* policies/shop/short {"pattern":"^(?!short\\.kept)short\\.","priority":1,"apply-to":"queues",
	"definition":{"max-length":4,"overflow":"drop-head","dead-letter-exchange":"dead","dead-letter-routing-key":"short"}}
* policies/shop/urgent {"pattern":"urgent$","priority":5,"definition":{"max-length":6}}
* policies/shop/retries {"pattern":"^typed","priority":9,"definition":{"delivery-limit":7,"max-length":3}}
* policies/shop/lazy {"pattern":"^typed","priority":10,"apply-to":"queues","definition":{"queue-mode":"lazy","max-length":5}}
3 policies/shop/mirror {"pattern":"^(?!amq\\.).*","priority":-1,"apply-to":"queues","definition":{"ha-mode":"all"}}
4 policies/shop/quorum-only {"pattern":"^(once|late)$","priority":2,"apply-to":"quorum_queues","definition":{"max-length":8}}
* policies/shop/fallback {"pattern":"^(documents|amq\\.topic|pdf)$","apply-to":"exchanges","definition":{"alternate-exchange":"unrouted"}}
* policies/shop/unused {"pattern":"^nothing$","definition":{"message-ttl":1}}
* operator-policies/shop/cap {"pattern":"capped","priority":0,"apply-to":"queues","definition":{"max-length":1}}
* parameters/federation-upstream/shop/other {"value":{"uri":"amqp://someone:not-in-the-result@localhost:1"}}
* bindings/shop/e/orders/q/billing {"routing_key":"order.*.paid"}
* bindings/shop/e/orders/q/mail {"routing_key":"order.#","arguments":{"note":"ignored"}}
* bindings/shop/e/orders/q/events {"routing_key":"order.#"}
* bindings/shop/e/orders/q/Gr%C3%B6%C3%9Fe%20%2F%20%F0%9F%90%87 {"routing_key":"größe.*"}
* bindings/shop/e/orders/e/audit {"routing_key":"*.eu.*"}
* bindings/shop/e/audit/q/trail {}
* bindings/shop/e/inner/q/trail {}
* bindings/shop/e/unrouted/q/lost {}
* bindings/shop/e/dead/q/graves {"routing_key":"short"}
* bindings/shop/e/dead/q/late {"routing_key":"lower"}
* bindings/shop/e/amq.topic/q/trail {"routing_key":"sensor.#"}
* bindings/shop/e/documents/q/pdf {"arguments":{"x-match":"all","format":"pdf","pages":3}}
* bindings/shop/e/documents/q/either {"arguments":{"x-match":"any","signed":true,"ratio":1.5}}
* bindings/shop/e/documents/q/trail {"arguments":{"tags":["a","b"]}}
* bindings/shop/e/shards/q/shard.1 {"routing_key":"1"}
* bindings/shop/e/shards/q/shard.2 {"routing_key":"3"}
* bindings/shop/e/by-customer/q/shard.1 {"routing_key":"100"}
* bindings/shop/e/by-customer/q/shard.2 {"routing_key":"400"}
* bindings/shop/e/lottery/q/lost {}`

// rabbitProbes are messages whose bodies are their numbers.
func rabbitProbes() (all []bourse.Message) {
	all = []bourse.Message{
		{Exchange: "orders", RoutingKey: "order.eu.paid"}, {Exchange: "orders", RoutingKey: "order.us.new"},
		{Exchange: "orders", RoutingKey: "refund"}, {Exchange: "orders", RoutingKey: "größe.xl"},
		{Exchange: "amq.topic", RoutingKey: "sensor.1"}, {Exchange: "amq.topic", RoutingKey: "other"},
		{Exchange: "documents", Headers: map[string]any{"format": "pdf", "pages": 3}},
		{Exchange: "documents", Headers: map[string]any{"format": "pdf", "pages": "3"}},
		{Exchange: "documents", Headers: map[string]any{"ratio": 1.5}}, {Exchange: "documents", Headers: map[string]any{"signed": true}},
		{RoutingKey: "now-or-never"},
	}
	for _, q := range strings.Fields("short.plain short.kept short.lower short.higher short.quorum short.urgent short.capped " +
		"typed.classic typed.quorum") {
		all = append(all, slices.Repeat([]bourse.Message{{RoutingKey: q}}, 8)...)
	}
	for i := range all {
		all[i].Body = []byte(strconv.Itoa(i))
	}
	return all
}

// probeRabbit publishes rabbitProbes, and returns the numbers in each of the queues that want has, once there are as many as there.
func probeRabbit(t *testing.T, n *rabbittest.Node, vhost string, want map[string][]int) map[string][]int {
	for _, m := range rabbitProbes() {
		properties := map[string]any{}
		if m.Headers != nil {
			properties["headers"] = m.Headers
		}
		body, err := json.Marshal(map[string]any{
			"routing_key": m.RoutingKey, "payload": string(m.Body), "payload_encoding": "string", "properties": properties,
		})
		require.NoError(t, err)
		if m.Exchange == "" {
			m.Exchange = "amq.default"
		}
		n.Try("POST", "exchanges/"+vhost+"/"+m.Exchange+"/publish", string(body)) // a full queue refuses some
	}
	have := map[string][]int{}
	for queue := range want {
		have[queue] = []int{}
		for round := range 200 { // dead letters may be on their way
			var got []struct{ Payload json.Number }
			require.NoError(t, json.Unmarshal(n.Call("POST", "queues/"+vhost+"/"+url.PathEscape(queue)+"/get",
				`{"count":100,"ackmode":"ack_requeue_false","encoding":"auto"}`), &got))
			for _, m := range got {
				number, _ := m.Payload.Int64()
				have[queue] = append(have[queue], int(number))
			}
			if round > 0 && len(have[queue]) >= len(want[queue]) {
				break
			}
		}
		slices.Sort(have[queue])
	}
	return have
}

// rabbitPrivate matches what must not be kept of an export. All else stays as RabbitMQ wrote it.
var rabbitPrivate = regexp.MustCompile(`("password_hash":")[^"]*|(rabbitmq-cluster-id-)[^"]*`)

func TestRealRabbitMQ(t *testing.T) {
	n := rabbittest.Start(t, true)
	var overview struct {
		Version string `json:"rabbitmq_version"`
	}
	require.NoError(t, json.Unmarshal(n.Call("GET", "overview", ""), &overview))
	t.Log("RabbitMQ", overview.Version)
	for line := range strings.Lines(strings.ReplaceAll(rabbitTopology, "\n\t", "")[1:]) {
		if part := strings.SplitN(line, " ", 3); part[0] == "*" || part[0] == overview.Version[:1] {
			n.Call(map[bool]string{false: "PUT", true: "POST"}[strings.HasPrefix(part[1], "bindings/")], part[1], part[2])
		}
	}
	n.Control("export_definitions", filepath.Join(n.Dir, "all.json"))
	files := map[string][]byte{
		"rabbitmqctl.json": readFile(t, filepath.Join(n.Dir, "all.json")),
		"management.json":  n.Call("GET", "definitions", ""),
		"shop.json":        n.Call("GET", "definitions/shop", ""),
	}
	b, _ := imported(t, withInternalExchange(t, files["rabbitmqctl.json"]), "shop")
	ours := probed(t, b)
	theirs := probeRabbit(t, n, "shop", ours)
	files["delivered.json"], _ = json.Marshal(theirs)
	dir := t.TempDir()
	if *rabbittest.Keep {
		dir = filepath.Join("testdata", "rabbitmq", overview.Version)
		require.NoError(t, os.MkdirAll(filepath.Dir(dir), 0o777))
		require.NoError(t, os.Mkdir(dir, 0o777), "the files of a version are not written anew")
	}
	for name, text := range files {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), rabbitPrivate.ReplaceAll(text, []byte("$1$2")), 0o666))
	}
	checkRabbitFiles(t, dir, overview.Version)

	// back has RabbitMQ import our export, and returns what it then exports.
	back := func(b *bourse.Broker, vhost string, byHTTP bool) []bourse.Declaration {
		var export bytes.Buffer
		_, err := exportBroker(b, &export, vhost)
		require.NoError(t, err)
		if byHTTP {
			n.Call("POST", "definitions", export.String())
		} else {
			require.NoError(t, os.WriteFile(filepath.Join(n.Dir, "ours.json"), export.Bytes(), 0o600))
			n.Control("import_definitions", filepath.Join(n.Dir, "ours.json"))
		}
		want, _ := imported(t, asRabbitReads(t, export.Bytes()), vhost)
		var have *bourse.Broker
		for range 200 { // rabbitmqctl does not wait for the import
			have, _ = imported(t, n.Call("GET", "definitions", ""), vhost)
			if len(inspect.Declarations(t, have)) == len(inspect.Declarations(t, want)) {
				break
			}
		}
		require.ElementsMatch(t, inspect.Declarations(t, want), inspect.Declarations(t, have))
		return inspect.Declarations(t, have)
	}
	require.NotEmpty(t, back(b, "again", false))
	n.Call("PUT", "permissions/again/guest", `{"configure":".*","write":".*","read":".*"}`)
	// The export lists two differences here: the alternate of a built-in exchange, and that a quorum queue takes one more.
	n.Call("PUT", "policies/again/fallback", `{"pattern":"^amq\\.topic$","definition":{"alternate-exchange":"unrouted"}}`)
	theirs["short.higher"] = append(theirs["short.higher"], 39)
	require.Equal(t, theirs, probeRabbit(t, n, "again", ours), "our export does in RabbitMQ what the original did")

	if overview.Version[0] != '3' {
		n.Call("POST", "definitions", defaultTypeFile)
		b, _ = imported(t, []byte(defaultTypeFile), "")
		typed, _ := imported(t, n.Call("GET", "definitions/typed", ""), "")
		require.ElementsMatch(t, inspect.Declarations(t, typed), inspect.Declarations(t, b),
			"the default queue type applies as in RabbitMQ")
		n = rabbittest.Start(t, false)
		status, _ := n.Try("PUT", "queues/%2F/transient", `{"durable":false}`)
		require.GreaterOrEqual(t, status, 400)
	}
	require.NotEmpty(t, back(declaredBroker(t, admintest.EveryFeature()...), "features", true))
}
