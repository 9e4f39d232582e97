package admin_test

// Goal: what is declared over HTTP is what the Go call would declare, and reads back the same; what is wrong is refused by its field.

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// These are the requests of a broker's API as it is commonly drawn, with RabbitMQ's words.
func TestDeclareAndPublish(t *testing.T) {
	f := newFixture(t)
	f.ok(`PUT /exchanges/events { "type": "topic", "durable": true, "alternate_exchange": "unrouted" }`)
	const orders = `PUT /queues/orders { "durable": true, "max_priority": 9, "max_length": 1000000,
		"message_ttl_ms": 60000, "dead_letter_exchange": "dlx", "replicas": 3, "overflow": "dead-letter" }`
	f.fails("invalid", "replicas", strings.Replace(orders, `"replicas": 3`, `"replicas": 2`, 1))
	f.ok(orders).has(t, `{"replicas":3}`)
	f.ok(`PUT /bindings { "exchange": "events", "queue": "orders", "routing_key": "order.*.created" }`)
	require.NoError(t, f.b.CheckContext(f.ctx,
		bourse.Exchange{Name: "events", Kind: bourse.Topic, Alternate: "unrouted"},
		bourse.Queue{
			Name: "orders", Priorities: 10, MaxMessages: 1e6, TTL: time.Minute, Overflow: bourse.DeadLetterHead,
			DeadLetter: bourse.DeadLetter{Exchange: "dlx"}, Replicas: 3,
		},
		bourse.Binding{Exchange: "events", Queue: "orders", Key: "order.*.created"}))

	const publish = `POST /publish {"exchange": "events", "routing_key": "order.us.created", "body": "hello", "headers": {"a": 1},
		"priority": 5, "delivery_mode": "persistent", "expiration_ms": 60000, "timeout_ms": 1500, "message_id": "9f2a", "mandatory": true}`
	f.ok(publish).has(t, `{"acked":true,"message_id":"9f2a"}`)
	m, err := inspect.Find(f.ctx, f.b, "orders", "9f2a")
	require.NoError(t, err)
	assert.Equal(t, bourse.Message{
		Exchange: "events", RoutingKey: "order.us.created", Body: []byte("hello"), Headers: map[string]any{"a": int64(1)}, Priority: 5,
		TTL: time.Minute, Timeout: 1500 * time.Millisecond, ID: "9f2a",
	}, m.Message)
	f.ok("GET /queues/orders/messages").has(t, `{"messages.0.timeout_ms":1500}`)
	f.fails("invalid", "timeout_ms", strings.Replace(publish, "1500", "1e9", 1))
	f.ok(`PUT /schedules/s {"every_ms": 60000, "message": {"routing_key": "orders", "timeout_ms": 1500}}`)
	f.ok("GET /schedules").has(t, `{"schedules.0.settings.message.timeout_ms":1500}`)
	f.ok("DELETE /schedules/s")
	f.fails("unroutable", "", strings.Replace(publish, "created", "lost", 1))
	id := f.ok(`POST /publish {"routing_key":"orders"}`).text("message_id")
	assert.Equal(t, id, f.ids("orders", "id="+id))

	f.ok("GET /bindings?queue=orders").has(t, `{"total":1,"bindings.0.routing_key":"order.*.created"}`)
	f.ok("GET /bindings?exchange=other").has(t, `{"total":0}`)
	f.ok("GET /exchanges?search=VENT").has(t, `{"total":1,"exchanges.0.type":"topic"}`)
	f.fails("in_use", "", "DELETE /exchanges/events?if_unused=true")
	f.fails("not_empty", "", "DELETE /queues/orders?if_empty=true")
	f.ok(`DELETE /bindings { "exchange": "events", "queue": "orders", "routing_key": "order.*.created" }`)
	f.ok("DELETE /exchanges/events?if_unused=true")
	f.ok("DELETE /queues/orders")
	assert.Empty(t, inspect.Declarations(t, f.b))
}

func TestSettingsReadBack(t *testing.T) {
	queues := []bourse.Queue{
		{
			Priorities: 256, Fairness: bourse.Fairness{LowerOneIn: 3, Aging: time.Second}, BumpOnRedelivery: true, MaxMessages: 7,
			MaxBytes: 1 << 40, Overflow: bourse.Block, MaxRetries: bourse.NoRetry, AckDeadline: 1500 * time.Microsecond,
			Retry: bourse.Backoff{Min: 1, Max: bourse.MaxDelay - 1, Factor: 1.07, Jitter: 0.29, AtTail: true}, TTL: bourse.NoWait,
			GroupConcurrency: bourse.NoLimit, SingleActiveConsumer: true, Rate: bourse.Rate{Deliveries: 5, Per: time.Minute, Burst: 2},
			DeadLetter: bourse.DeadLetter{Exchange: "x", RoutingKey: "k"}, Inbox: bourse.InboxMemory{Window: time.Hour, MaxIDs: 9},
			Dedup: bourse.Dedup{Window: time.Hour, OnDuplicate: bourse.BumpWaiting, MaxIDs: 8}, Expires: time.Hour, AtomicSet: "set",
		},
		{
			Transient: true, AutoDelete: true, Exclusive: true, MaxRetries: bourse.NoLimit, DeadLetter: bourse.DeadLetter{Discard: true},
			Retry: bourse.Backoff{Pauses: []time.Duration{0, time.Second}}, Dedup: bourse.Dedup{UntilDone: true}, TTL: time.Second,
		},
		{Shards: 2, Replicas: 5, Status: bourse.StatusMemory{Window: time.Hour, MaxBytes: 1 << 20}},
		{
			Concurrency: 3, GroupRate: bourse.Rate{Deliveries: 2}, BackoffFreesGroup: true, GroupMaxMessages: 4, MaxCrashes: 3,
			Dedup:  bourse.Dedup{UntilStarted: true, OnDuplicate: bourse.DebounceWaiting},
			Status: bourse.StatusMemory{Window: time.Hour, List: true},
		},
		{
			DeleteOnCancel: true, SingleActiveConsumer: true, AllowGet: true, Note: "by <é>\n",
			DeadLetter: bourse.DeadLetter{DefaultExchange: true, EmptyKey: true, DiscardUnroutable: true}, TTLGeneration: 2,
		},
		{StrictLimits: true, ZeroMessages: true, ZeroBytes: true, DeadLetterRefused: true, QuorumPriorities: true},
		{History: bourse.History{Window: time.Hour, MaxBytes: 1 << 20}}, {History: bourse.History{Window: bourse.NoHistory}},
		{},
	}
	for i, field := range reflect.VisibleFields(reflect.TypeFor[bourse.Queue]())[1:] {
		set := slices.ContainsFunc(queues, func(q bourse.Queue) bool { return !reflect.ValueOf(q).Field(i + 1).IsZero() })
		require.True(t, set, "no queue of this test has %s", field.Name)
	}
	f := newFixture(t)
	for _, q := range queues {
		q.Name = "q"
		require.NoError(t, f.b.Declare(f.ctx, q))
		var read struct{ Settings json.RawMessage }
		require.NoError(t, json.Unmarshal(f.serve("GET /queues/q").Body.Bytes(), &read))
		f.ok("DELETE /queues/q")
		f.ok("PUT /queues/q " + string(read.Settings))
		f.ok("PATCH /queues/q " + string(read.Settings))
		f.ok("PATCH /queues/q {}")
		require.NoError(t, f.b.CheckContext(f.ctx, q), "%s", read.Settings)
		stored, _ := inspect.Queue(t, f.b, "q")
		require.Equal(t, q.Note, stored.Note)
		f.ok("DELETE /queues/q")
	}
}

func TestPatchQueue(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q", TTL: time.Hour, MaxRetries: 3, Rate: bourse.Rate{Deliveries: 1}, Priorities: 3})
	f.fails("precondition", "max_priority", `PUT /queues/q {"max_priority":9,"max_retries":3,"rate":{"deliveries":1}}`).has(t,
		`{"error.differences":[{"field":"max_priority","have":2,"want":9},{"field":"message_ttl_ms","have":3600000,"want":null}]}`)
	f.ok(`PATCH /queues/q {"max_length":5,"rate":null,"message_ttl_ms":null}`).has(t, `{"max_length":5,"max_retries":3}`)
	require.NoError(t, f.b.CheckContext(t.Context(), bourse.Queue{Name: "q", MaxMessages: 5, MaxRetries: 3, Priorities: 3}))
	f.ok("PATCH /queues/q \uFEFF{\r\n}\r\n")
	f.fails("precondition", "durable", `PATCH /queues/q {"durable":false}`)
}

func TestNoteOfAQueueIsFixed(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q", Note: "first"})
	f.ok(`PUT /queues/q {"note":"second"}`).has(t, `{"note":"first"}`)
	f.fails("precondition", "note", `PATCH /queues/q {"note":"second","max_length":1}`).has(t,
		`{"error.differences":[{"field":"note","have":"first","want":"second"}]}`)
	f.fails("precondition", "note", `PATCH /queues/q {"note":null}`)
	f.fails("precondition", "delete_on_cancel", `PATCH /queues/q {"delete_on_cancel":true}`)
	f.ok(`PATCH /queues/q {"max_retries":1}`).has(t, `{"note":"first","max_length":null}`)
}

func TestPatchDeadLetterFlags(t *testing.T) {
	for patch, want := range map[string]bourse.DeadLetter{
		`{"max_length":1}`:                      {DefaultExchange: true, EmptyKey: true},
		`{"dead_letter_exchange":"x"}`:          {Exchange: "x", EmptyKey: true},
		`{"dead_letter_exchange":null}`:         {},
		`{"dead_letter_routing_key":"k"}`:       {RoutingKey: "k"},
		`{"dead_letter_routing_key":null}`:      {DefaultExchange: true},
		`{"dead_letter_discard":true}`:          {Discard: true},
		`{"dead_letter_empty_key":false}`:       {DefaultExchange: true},
		`{"dead_letter_empty_key":null}`:        {DefaultExchange: true},
		`{"dead_letter_default_exchange":null}`: {},
	} {
		f := newFixture(t, bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{DefaultExchange: true, EmptyKey: true}})
		f.ok("PATCH /queues/q " + patch)
		q, _ := inspect.Queue(t, f.b, "q")
		require.Equal(t, want, q.DeadLetter, patch)
	}
}

func TestExchangesAndBindingsReadBack(t *testing.T) {
	ex := bourse.Exchange{Name: "e", Kind: bourse.Topic, Alternate: "a", AutoDelete: true, Internal: true, Transient: true, Note: "n"}
	hashing := []bourse.Exchange{
		{Name: "h", Kind: bourse.ConsistentHash, HashHeader: "id", Delayed: true},
		{Name: "h", Kind: bourse.ConsistentHash, HashProperty: bourse.HashMessageID},
	}
	for field := range reflect.TypeFor[bourse.Exchange]().Fields() {
		has := func(x bourse.Exchange) bool { return !reflect.ValueOf(x).FieldByIndex(field.Index).IsZero() }
		require.True(t, has(ex) || slices.ContainsFunc(hashing, has), "no exchange of this test has %s", field.Name)
	}
	for _, x := range hashing {
		from, to := newFixture(t, x, bourse.Binding{Exchange: "h", Destination: "h", WeightFactor: 500}), newFixture(t)
		binding, err := json.Marshal(from.ok("GET /bindings").at("bindings.0"))
		require.NoError(t, err)
		to.ok("PUT /exchanges/h " + from.serve("GET /exchanges/h").Body.String())
		to.ok("PUT /bindings " + string(binding))
		require.Equal(t, inspect.Declarations(t, from.b), inspect.Declarations(t, to.b))
	}
	q := bourse.Queue{Name: "q"}
	from, to := newFixture(t, ex, q, bourse.Binding{Exchange: "e", Queue: "q", Key: "k", Note: "m"}), newFixture(t, q)
	binding, err := json.Marshal(from.ok("GET /bindings").at("bindings.0"))
	require.NoError(t, err)
	to.ok("PUT /exchanges/e " + from.serve("GET /exchanges/e").Body.String())
	to.ok("PUT /bindings " + string(binding))
	require.Equal(t, inspect.Declarations(t, from.b), inspect.Declarations(t, to.b))

	const put = `PUT /exchanges/e {"type":"topic","alternate_exchange":"a","auto_delete":true,"internal":true,"durable":false}`
	to.ok(put).has(t, `{"note":"n"}`)
	to.fails("precondition", "durable", strings.Replace(put, "false", "true", 1)).has(t, `{"error.differences.0.have":false}`)
	to.fails("invalid", "exchange", `POST /publish {"exchange":"e","routing_key":"k"}`)
	to.ok("DELETE /bindings " + string(binding))
	to.fails("no_exchange", "", "GET /exchanges/e")
}

func TestPropertiesAndMoreKeys(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"}, bourse.Queue{Name: "r"})
	properties := base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{0xff}, bourse.MaxPropertyBytes))
	fields := `"more_keys":["r"],"properties_base64":"` + properties + `"`
	f.ok(`POST /publish {"routing_key":"q",` + fields + `}`)
	f.ok(`PATCH /queues/r/messages/1 {"body":"edited","headers":{"a":1}}`)
	f.ok("GET /queues/q/messages/1").has(t, "{"+fields+"}")
	f.ok("GET /queues/r/messages/1").has(t, `{"body":"edited",`+fields+"}")
	f.ok(`POST /publish {"more_keys":["q"],"mandatory":true}`)

	const put = `PUT /schedules/s {"every_ms":1000,"message":{"routing_key":"q","properties_base64":"/w=="}}`
	f.ok(put).has(t, `{"settings.message.properties_base64":"/w=="}`)
	f.fails("precondition", "message.properties_base64", strings.Replace(put, "/w==", "AA==", 1))
	f.ok("GET /schedules").has(t, `{"schedules.0.name":"s","schedules.0.settings.message.properties_base64":null}`)
}

func TestDeleteTransientQueueIfEmpty(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q", Transient: true})
	f.send("q", bourse.Message{})
	f.fails("not_empty", "", "DELETE /queues/q?if_empty=true")
	f.ok("POST /queues/q/purge")
	f.ok("DELETE /queues/q?if_empty=true")
}

func TestSchedules(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	const put = `PUT /schedules/s {"cron":"0 3 * * *","time_zone":"Europe/Berlin","catch_up":"one",
		"message":{"routing_key":"q","body":"x"}}`
	f.ok(put)
	f.ok(put)
	f.fails("precondition", "message.body", strings.Replace(put, `"x"`, `"y"`, 1)).has(t, `{"error.differences.0.have":"x"}`)
	f.clock.Advance(3 * time.Hour)
	f.ok("GET /schedules/s").has(t, `{"last":"2030-01-01T02:00:00Z","next":"2030-01-02T02:00:00Z","fired":1,"settings.message.body":"x"}`)
	f.ok("GET /schedules").has(t, `{"schedules.0.settings.catch_up":"one","schedules.0.settings.message.body":null}`)
	f.ok("DELETE /schedules/s")
	f.fails("not_found", "", "GET /schedules/s")
}

func TestRefusals(t *testing.T) {
	f := newFixtureWith(t, bourse.Options{MaxBodyBytes: 10}, bourse.Queue{Name: "q"}, bourse.Exchange{Name: "e"})
	brokertest.Send(t, f.b, "q", "stays")
	for _, c := range []struct{ kind, field, line string }{
		{"invalid", "type", `PUT /exchanges/x {"type":"tropic"}`},
		{"precondition", "durable", `PUT /exchanges/e {"durable":false}`},
		{"precondition", "internal", `PUT /exchanges/e {"internal":true}`},
		{"invalid", "note", `PUT /exchanges/x {"note":"` + strings.Repeat("n", bourse.MaxNoteBytes+1) + `"}`},
		{"invalid", "name", `PUT /exchanges/x {"name":"y"}`},
		{"invalid", "alternate_exchange", `PUT /exchanges/x {"alternate_exchange":"\n"}`},
		{"precondition", "type", `PUT /exchanges/e {"type":"topic"}`},
		{"invalid", "name", `PUT /queues/bourse.x`},
		{"invalid", "max_lenght", `PUT /queues/x {"max_lenght":1}`},
		{"invalid", "max_length", `PUT /queues/x {"max_length":"1"}`},
		{"invalid", "max_length", `PUT /queues/x {"max_length":-1}`},
		{"invalid", "max_priority", `PUT /queues/x {"max_priority":256}`},
		{"invalid", "max_retries", `PUT /queues/x {"max_retries":-2}`},
		{"invalid", "overflow", `PUT /queues/x {"overflow":"explode"}`},
		{"invalid", "overflow", `PUT /queues/x {"overflow":"dead-letter","max_length":1}`},
		{"invalid", "message_ttl_ms", `PUT /queues/x {"message_ttl_ms":-1}`},
		{"invalid", "message_ttl_ms", `PUT /queues/x {"message_ttl_ms":1e999999999}`},
		{"invalid", "message_ttl_ms", `PUT /queues/x {"message_ttl_ms":1e12}`},
		{"invalid", "retry.min_ms", `PUT /queues/x {"retry":{"min_ms":"1"}}`},
		{"invalid", "retry.min_ms", `PUT /queues/x {"retry":{"min_ms":2,"max_ms":1}}`},
		{"invalid", "dedup.max_ids", `PUT /queues/x {"dedup":{"window_ms":1,"max_ids":-1}}`},
		{"invalid", "dedup.on_duplicate", `PUT /queues/x {"dedup":{"on_duplicate":"x"}}`},
		{"invalid", "auto_delete", `PUT /queues/x {"auto_delete":true}`},
		{"invalid", "delete_on_cancel", `PUT /queues/x {"delete_on_cancel":true,"durable":false}`},
		{"invalid", "allow_get", `PUT /queues/x {"allow_get":true}`},
		{"invalid", "dead_letter_empty_key", `PATCH /queues/q {"dead_letter_empty_key":true}`},
		{"invalid", "dead_letter_default_exchange", `PATCH /queues/q {"dead_letter_default_exchange":true,"dead_letter_exchange":"e"}`},
		{"invalid", "request", `PUT /queues/x {"durable":`},
		{"invalid", "request", `PUT /queues/x {} {}`},
		{"invalid", "request", `PUT /queues/x []`},
		{"too_large", "", `PUT /queues/x {}` + strings.Repeat(" ", 1<<20)},
		{"not_found", "", `PATCH /queues/x {}`},
		{"not_found", "", `GET /queues/x`},
		{"no_exchange", "", `GET /exchanges/x`},
		{"no_exchange", "", `PUT /bindings {"exchange":"x","queue":"q"}`},
		{"not_found", "", `PUT /bindings {"exchange":"e","queue":"x"}`},
		{"invalid", "routing_key", `PUT /bindings {"exchange":"e","queue":"q","routing_key":"\n"}`},
		{"invalid", "exchange", `DELETE /bindings`},
		{"invalid", "cron", `PUT /schedules/s {"cron":"never"}`},
		{"invalid", "every_ms", `PUT /schedules/s {"every_ms":1}`},
		{"invalid", "message.message_id", `PUT /schedules/s {"every_ms":1000,"message":{"message_id":"x"}}`},
		{"invalid", "message.body_base64", `PUT /schedules/s {"every_ms":1000,"message":{"body_base64":"?"}}`},
		{"invalid", "message.more_keys", `PUT /schedules/s {"every_ms":1000,"message":{"routing_key":"q","more_keys":["k"]}}`},
		{"invalid", "more_keys", `POST /queues/q/messages {"more_keys":["k"]}`},
		{"invalid", "more_keys", `POST /publish {"routing_key":"q","more_keys":["\n"]}`},
		{"invalid", "properties_base64", `POST /queues/q/messages {"properties_base64":"?"}`},
		{"invalid", "properties_base64", `POST /queues/q/messages {"properties_base64":"` + strings.Repeat("AAAA", 50<<10) + `"}`},
		{"invalid", "routing_key", `POST /publish {"body":"x"}`},
		{"no_exchange", "", `POST /publish {"exchange":"x"}`},
		{"not_found", "", `POST /queues/x/messages {}`},
		{"invalid", "exchange", `POST /queues/q/messages {"exchange":"e"}`},
		{"invalid", "body", `POST /queues/q/messages {"body":"eleven byte"}`},
		{"invalid", "body", `POST /queues/q/messages {"body":{"a":1}}`},
		{"invalid", "request", "POST /queues/q/messages {\"body\":\"\xe9\"}"},
		{"invalid", "body_base64", `POST /queues/q/messages {"body":"","body_base64":""}`},
		{"invalid", "headers", `POST /queues/q/messages {"headers":{"a":[1]}}`},
		{"invalid", "headers", `POST /queues/q/messages {"headers":{"a":null}}`},
		{"invalid", "headers", `POST /queues/q/messages {"headers":{"a":99999999999999999999}}`},
		{"invalid", "header_types", `POST /queues/q/messages {"header_types":{"a":"time"}}`},
		{"invalid", "deliver_at", `POST /queues/q/messages {"deliver_at":"tomorrow"}`},
		{"invalid", "timestamp", `POST /queues/q/messages {"timestamp":"9999-01-01T00:00:00Z"}`},
		{"invalid", "delay_ms", `POST /queues/q/messages {"delay_ms":1e12}`},
		{"invalid", "delivery_mode", `POST /queues/q/messages {"delivery_mode":2}`},
		{"invalid", "message_id", `POST /queues/q/messages {"message_id":"\u0000"}`},
		{"invalid", "limit", `GET /queues/q/messages?limit=1001`},
		{"invalid", "limit", `GET /queues?limit=0`},
		{"invalid", "sort", `GET /queues?sort=size`},
		{"invalid", "after", `GET /queues/q/messages?after=1`},
		{"invalid", "ref", `GET /queues/q/messages/x`},
		{"not_found", "", `GET /queues/q/messages/2`},
		{"not_found", "", `GET /queues/x/messages`},
		// None of these may be taken for "all".
		{"invalid", "all", `POST /queues/q/cancel`},
		{"invalid", "all", `POST /queues/q/cancel?limit=1`},
		{"invalid", "id", `POST /queues/q/cancel?id=`},
		{"invalid", "ids", `POST /queues/q/cancel?all=true&ids=x`},
		{"invalid", "query", `POST /queues/q/cancel?state=ready&id=x;y`},
		{"invalid", "text", `POST /queues/q/cancel?text=stays&text=b`},
		{"invalid", "state", `POST /queues/q/cancel?state=dead`},
		{"invalid", "reason", `POST /queues/q/cancel?reason=x`},
		{"invalid", "min_age_ms", `POST /queues/q/cancel?min_age_ms=NaN`},
		{"invalid", "since", `POST /queues/q/cancel?since=x`},
		{"invalid", "request", `POST /queues/q/cancel?state=ready {"id":"x"}`},
		{"invalid", "state", `POST /queues/q/purge?state=delayed`},
		{"invalid", "request", `DELETE /queues/q {"if_empty":true}`},
		{"invalid", "if_empty", `DELETE /queues/q?if_empty=1`},
		{"invalid", "state", `POST /queues/q/promote?state=ready`},
		{"invalid", "state", `POST /queues/q/replay?state=unacked`},
	} {
		assert.Contains(t, f.fails(c.kind, c.field, c.line).text("error.message"), c.field)
	}
	assert.Equal(t, 1, f.stats("q").Ready)
	assert.Len(t, inspect.Declarations(t, f.b), 2)
}

func TestPublishToFullQueues(t *testing.T) {
	f := newFixture(t, bourse.Exchange{Name: "e", Kind: bourse.Fanout}, bourse.Queue{Name: "full", MaxMessages: 1}, bourse.Queue{Name: "q"},
		bourse.Queue{Name: "blocks", MaxMessages: 1, Overflow: bourse.Block},
		bourse.Binding{Exchange: "e", Queue: "full"}, bourse.Binding{Exchange: "e", Queue: "q"})
	f.ok(`POST /publish {"exchange":"e"}`)
	f.fails("queue_full", "", `POST /publish {"exchange":"e","message_id":"x"}`).has(t,
		`{"error.queues":["full"],"error.stored":1,"error.message_id":"x"}`)

	f.ok("POST /queues/blocks/messages {}")
	w := f.later("POST /queues/blocks/messages {}", func() bool { return f.stats("blocks").Waiting == 1 })
	f.clock.Advance(time.Minute)
	assert.Contains(t, []any{"queue_full", "unknown_outcome"}, w().at("error.type"), "a request does not wait for ever")
}
