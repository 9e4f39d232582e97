package definitions_test

// Goal: files that people write by hand import as in RabbitMQ, also beside what a broker already has, and nothing in them is lost or
// changed without a note. Method: a small file for each case.

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/definitions"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/internal/test/inspect"
)

func importInto(t *testing.T, b *bourse.Broker, file string) definitions.Result {
	t.Helper()
	d, err := importHost(t.Context(), b, strings.NewReader(file), "")
	require.NoError(t, err)
	return d
}

// notesOf is omitted without the note that every classic queue gets.
func notesOf(t *testing.T, d definitions.Result) []string {
	return slices.DeleteFunc(omitted(t, d.Omissions), func(s string) bool { return s == "queues delivery-limit" })
}

func TestDefinitionsWithCommentsAndTrailingCommas(t *testing.T) {
	d := importInto(t, declaredBroker(t), `// for development
	{"queues": [
		{"name": "a//b /*c*/,]", /* "durable": false, */ "arguments": {"x-max-priority": 3,},}, // the only one
		// {"name": "old"},
	],}`)
	require.Equal(t, admintest.AsImported(bourse.Queue{Name: "a//b /*c*/,]", Priorities: 4}), d.Declarations)
	require.Empty(t, notesOf(t, d))
}

func TestContradictoryDefaultQueueType(t *testing.T) {
	const file = `{"queues":[],"vhosts":[{"name":"/","default_queue_type":%q,"metadata":{"default_queue_type":"quorum"}}]}`
	for beside, notes := range map[string]int{"classic": 1, "quorum": 0, "undefined": 0} {
		d := importInto(t, declaredBroker(t), fmt.Sprintf(file, beside))
		require.Len(t, d.Omissions, notes, beside)
	}
}

// defaultTypeFile has policies that tell the type of each queue by its MaxMessages: 1 for classic, 2 for quorum.
const defaultTypeFile = `{"vhosts":[{"name":"typed","metadata":{"default_queue_type":"quorum"}}],
"policies":[
	{"vhost":"typed","name":"c","pattern":"","priority":0,"apply-to":"classic_queues","definition":{"max-length":1}},
	{"vhost":"typed","name":"q","pattern":"","priority":0,"apply-to":"quorum_queues","definition":{"max-length":2,"delivery-limit":3}}],
"queues":[
	{"vhost":"typed","name":"plain","durable":true,"auto_delete":false,"arguments":{}},
	{"vhost":"typed","name":"named","durable":true,"auto_delete":false,"arguments":{"x-queue-type":"classic"}},
	{"vhost":"typed","name":"auto","durable":true,"auto_delete":true,"arguments":{}},
	{"vhost":"typed","name":"transient","durable":false,"auto_delete":false,"arguments":{}}]}`

// classicByPolicy returns a queue of defaultTypeFile as a classic queue.
func classicByPolicy(name string) bourse.Queue {
	return bourse.Queue{Name: name, MaxMessages: 1, Overflow: bourse.DropHead, Transient: name == "transient"}
}

func TestDefinitionsDefaultQueueType(t *testing.T) {
	const host = `"vhosts":[{"name":"typed","metadata":{"default_queue_type":"quorum"}}]`
	want := admintest.AsImported(
		bourse.Queue{Name: "plain", MaxMessages: 2, Overflow: bourse.DropHead, MaxRetries: 3},
		classicByPolicy("named"), classicByPolicy("auto"), classicByPolicy("transient"),
	)
	for _, spelling := range []string{
		host,
		`"vhosts":[{"name":"typed","default_queue_type":"quorum","metadata":{"default_queue_type":"undefined"}}]`,
		`"vhosts":[{"name":"typed","default_queue_type":"rabbit_quorum_queue"},{"name":"other","default_queue_type":"stream"}]`,
		`"metadata":{"default_queue_type":"quorum"}`, // the export of one virtual host
	} {
		b, file := declaredBroker(t), strings.Replace(defaultTypeFile, host, spelling, 1)
		require.Equal(t, want, importInto(t, b, file).Declarations, spelling)
		require.Equal(t, want, importInto(t, b, file).Declarations, "a second time")
	}
	d := importInto(t, declaredBroker(t), strings.Replace(defaultTypeFile, `"quorum"`, `"stream"`, 1))
	require.Equal(t, want[1:], d.Declarations)
	require.Contains(t, notesOf(t, d), "queue plain")
}

// In an old directory, every queue that was imported without a type is classic.
func TestDefinitionsDefaultQueueTypeKeepsExistingQueues(t *testing.T) {
	for _, typ := range []string{`"quorum"`, `"stream"`} {
		b := declaredBroker(t, classicByPolicy("plain"), classicByPolicy("named"), classicByPolicy("auto"), classicByPolicy("transient"))
		before := inspect.Declarations(t, b)
		d := importInto(t, b, strings.Replace(defaultTypeFile, `"quorum"`, typ, 1))
		require.Equal(t, before, inspect.Declarations(t, b))
		require.ElementsMatch(t, []string{
			"queue plain default_queue_type", "queue auto auto_delete", "queue transient durable", "policy c pattern", "policy q",
		}, notesOf(t, d))
	}
	b := declaredBroker(t, bourse.Queue{Name: "plain", MaxMessages: 7})
	_, err := importHost(t.Context(), b, strings.NewReader(defaultTypeFile), "")
	require.ErrorIs(t, err, bourse.ErrPrecondition, "any other difference is still refused")
}

func TestDefinitionsQuorumPriorities(t *testing.T) {
	for _, c := range []struct {
		version, arguments string
		levels             int
		noted              bool
	}{
		{"4.3.1", "", 0, true}, {"4.0.0", "", 0, true}, {"", "", 0, true}, {"3.13.7", "", 0, false},
		{"4.3.1", `,"x-max-priority":31`, 32, false}, // the remedy that the note names
	} {
		d := importInto(t, declaredBroker(t), fmt.Sprintf(
			`{"rabbit_version":%q,"queues":[{"name":"q","arguments":{"x-queue-type":"quorum"%s}}]}`, c.version, c.arguments))
		require.Equal(t, admintest.AsImported(bourse.Queue{Name: "q", Priorities: c.levels}), d.Declarations)
		require.Equal(t, c.noted, slices.Contains(notesOf(t, d), "queues priorities"), "%+v", c)
	}
}

func TestDefinitionsBindToWhatTheBrokerHas(t *testing.T) {
	b := declaredBroker(t, bourse.Queue{Name: "old", MaxRetries: 2}, bourse.Exchange{Name: "match", Kind: bourse.HeadersMatch},
		bourse.Exchange{Name: "hash", Kind: bourse.ConsistentHash},
		bourse.Exchange{Name: "amq.topic", Kind: bourse.Topic, Alternate: "match"})
	d := importInto(t, b, `{"rabbit_version":"4.2.5","exchanges":[{"name":"new","type":"direct"}],"queues":[{"name":"fresh"}],"bindings":[
		{"source":"new","destination":"old","destination_type":"queue","routing_key":"k"},
		{"source":"new","destination":"match","destination_type":"exchange"},
		{"source":"match","destination":"fresh","destination_type":"queue","arguments":{"a":1}},
		{"source":"amq.topic","destination":"old","destination_type":"queue","routing_key":"#"},
		{"source":"hash","destination":"old","destination_type":"queue","routing_key":"3"},
		{"source":"new","destination":"spring.gen-x","destination_type":"queue"}]}`)
	require.NoError(t, b.CheckContext(t.Context(),
		bourse.Binding{Exchange: "new", Queue: "old", Key: "k"}, bourse.Binding{Exchange: "new", Destination: "match"},
		bourse.Binding{Exchange: "match", Queue: "fresh", Headers: map[string]any{"a": 1}},
		bourse.Binding{Exchange: "amq.topic", Queue: "old", Key: "#"}, bourse.Binding{Exchange: "hash", Queue: "old", Weight: 3},
	))
	require.Equal(t, []string{"binding new -> spring.gen-x"}, notesOf(t, d))
	require.Contains(t, d.Omissions[0].Reason, `queue "spring.gen-x" is neither in the file nor in the broker`)
	_, err := importHost(t.Context(), b, strings.NewReader(
		`{"bindings":[{"source":"hash","destination":"old","destination_type":"queue","routing_key":"no weight"}]}`), "")
	require.ErrorContains(t, err, "bindings[0].routing_key")
}

func TestDefinitionsLoseNoRoute(t *testing.T) {
	binding := func(source, kind, destination string) string {
		return fmt.Sprintf(`{"source":%q,"destination_type":%q,"destination":%q}`, source, kind, destination)
	}
	var many []string
	for i := range 100 {
		many = append(many, binding(fmt.Sprint("x", i/2), "queue", "q"))
	}
	matching := func(arguments string) string {
		return `{"source":"amq.match","destination_type":"queue","destination":"q","arguments":{` + arguments + `}}`
	}
	const entries = `{"rabbit_version":"4.2.5","exchanges":[{"name":"lottery","type":"x-random"},{"name":"bourse.x","type":"topic"}],
	"queues":[{"name":"q"},{"name":"log","type":"stream"},{"name":"log2","type":"stream"},{"name":"bourse.q"},
		{"name":"mqtt","type":"rabbit_mqtt_qos0_queue","exclusive":true}],"bindings":[`
	toQueue := func(name string) string { return binding("amq.topic", "queue", name) }
	for _, c := range []struct{ bindings, want string }{
		{binding("x", "queue", "q"), `bindings[0]: needs the exchange "x", which is n`},
		{binding("amq.topic", "exchange", "x"), `add {"name": "x", "vhost": "/", "durable": true, "internal": true, "type": TYPE}`},
		{toQueue("typo"), `add {"name": "typo", "vhost": "/", "durable": true} to "queues"`},
		{strings.Join(many, ","), `likewise for ["x1" "x2" "x3" "x4" "x5" "x6" "x7" "x8" "x9"] and more`},
		{toQueue("log"), `"log", which bourse cannot create as it is: give it "arguments": {"x-queue-type": "quorum"}`},
		{toQueue("log") + "," + toQueue("typo") + "," + toQueue("log2"), `or remove its bindings; likewise for ["log2"]`},
		{toQueue("bourse.q"), "rename it"},
		{binding("bourse.x", "queue", "q"), "rename it"},
		{binding("lottery", "queue", "q"), `set its "type" to direct`},
		{binding("amq.topic", "exchange", "lottery"), `set its "type" to direct`},
		{matching(`"x-match":"some"`), "bindings[0]: is invalid, so correct or remove it"},
		{matching(`"x-match":"any","n":99999999999999999999`), "remove that argument"},
		{toQueue("mqtt"), ""},
		{toQueue("amq.gen-1"), ""},
		{toQueue("mqtt-subscription-sensorqos0"), ""},
		{binding("lottery", "queue", "celeryev.0b1e6c52-7c0f-4f0e-9d53-1f6a1c0de9aa"), ""},
		{binding("amq.rabbitmq.event", "queue", "q"), ""},
	} {
		b, file := declaredBroker(t), entries+c.bindings+`]}`
		_, imported := importHost(t.Context(), b, strings.NewReader(file), "")
		_, served := definitions.ReadForServer([]byte(file), false)
		for _, err := range []error{imported, served} {
			if c.want == "" {
				require.NoError(t, err)
				continue
			}
			require.ErrorIs(t, err, bourse.ErrInvalid, c.bindings)
			require.ErrorContains(t, err, c.want)
			require.Empty(t, inspect.Declarations(t, b))
		}
	}
	const remedy = `"type":"stream","arguments": {"x-queue-type": "quorum"}`
	b := declaredBroker(t)
	importInto(t, b, strings.Replace(entries, `"type":"stream"`, remedy, 1)+toQueue("log")+`]}`)
	require.NoError(t, b.CheckContext(t.Context(), bourse.Binding{Exchange: "amq.topic", Queue: "log"}))
}

func TestDefinitionsDelayedRetry(t *testing.T) {
	const file = `{"queues":[{"name":"new","arguments":{"x-queue-type":"quorum"}},{"name":"old","arguments":{"x-queue-type":"quorum"}}],
	"policies":[{"name":"p","pattern":"","definition":{"delayed-retry-type":"all","delayed-retry-min":1000,"delayed-retry-max":2500}}]}`
	b := declaredBroker(t, bourse.Queue{Name: "old"})
	for range 2 {
		notes := notesOf(t, importInto(t, b, file))
		require.Equal(t, []string{"queue old delayed-retry-type", "queues priorities", "policy p pattern"}, notes)
	}
	q, _ := inspect.Queue(t, b, "new")
	require.Equal(t, []time.Duration{1e9, 2e9, 25e8, 25e8}, q.Retry.Pauses[:4])
}

func TestDefinitionsMissingDeadLetterExchange(t *testing.T) {
	const file = `{"exchanges":[{"name":"e","type":"direct","arguments":{"alternate-exchange":"dlx"}}],
	"policies":[{"name":"p","pattern":"^policy$","definition":{"dead-letter-exchange":"dlx"}}],
	"queues":[{"name":"argument","arguments":{"x-dead-letter-exchange":"dlx"}},{"name":"policy"},
		{"name":"key","arguments":{"x-dead-letter-exchange":"","x-dead-letter-routing-key":"dlq"}},
		{"name":"in-file","arguments":{"x-dead-letter-exchange":"e"}},
		{"name":"built-in","arguments":{"x-dead-letter-exchange":"amq.direct"}}]}`
	d := importInto(t, declaredBroker(t), file)
	require.Equal(t, []string{
		"queue argument dead-letter-exchange", "queue policy dead-letter-exchange", "queue key dead-letter-routing-key",
		"exchange e alternate-exchange", "policy p pattern",
	}, notesOf(t, d))
	require.Contains(t, d.Omissions[0].Reason, bourse.ParkingQueue)
	d = importInto(t, declaredBroker(t, bourse.Exchange{Name: "dlx"}, bourse.Queue{Name: "dlq"}), file)
	require.Equal(t, []string{"policy p pattern"}, notesOf(t, d))
}

func TestDefinitionsLoseNothingSilently(t *testing.T) {
	queue := func(fields string) string { return `{"queues":[{"name":"q",` + fields + `}]}` }
	binding := func(fields string) string {
		return `{"queues":[{"name":"q"}],"bindings":[{"destination":"q","destination_type":"queue",` + fields + `}]}`
	}
	for _, c := range []struct{ file, note string }{
		{queue(`"autoDelete":true`), `queue "q", autoDelete: left out`},
		{queue(`"x-message-ttl":5`), `queue "q", x-message-ttl: left out`},
		{queue(`"":5`), `queue "q", "": left out`},
		{queue(`"durable":null`), `queue "q", durable: left out: it is null`},
		{queue(`"arguments":{"x-max-length":null}`), `queue "q", x-max-length: left out: it is null`},
		{queue(`"arguments":{"x-expires":null,"x-expires":null}`), `line 1, column 37: the key "x-expires" is repeated`},
		{queue(`"arguments":[["x-message-ttl",1],["x-message-ttl",2]]`), `queues[0].arguments: the key "x-message-ttl" is repeated`},
		{queue(`"arguments":{"x-max-priority":256}`), `x-max-priority: imported as 255`},
		{queue(`"arguments":{"x-delivery-limit":2147483648}`), `delivery-limit: imported as NoLimit`},
		{queue(`"arguments":{"x-dead-letter-strategy":"at-most-once"}`), `dead-letter-strategy: imported as at-least-once`},
		{queue(`"type":"stream","arguments":{"x-queue-type":"classic"}`), `queue "q", type: left out`},
		{queue(`"bourse":{"max_lenght":1}`), `queue "q", bourse: left out with all its settings: max_lenght`},
		{queue(`"bourse":[]`), `queue "q", bourse: left out`},
		{`{"exchanges":[{"name":"e","type":"topic","bourse":{"note":1}}]}`, `exchange "e", bourse: left out`},
		{`{"exchanges":[{"name":"e","type":"topic","bourse":{"note":"{\"type\":\"x-delayed-message\"}"}}]}`, `type contradicts its note`},
		{binding(`"source":"amq.topic","bourse":{"note":"n","more":1}`), `binding "amq.topic -> q", bourse: left out`},
		{`{"queues":[{"name":"q\ud83d"}]}`, `column 22: \ud83d is half of a surrogate pair`},
		{`{"queues":[{"name":"lost"}],"queues":[]}`, `queue: left out with its whole list`},
		{binding(`"source":"amq.topic","routingKey":"#"`), `binding "amq.topic -> q", routingKey: left out`},
		{binding(`"source":"","routing_key":"other"`), `binding " -> q (other)": left out`},
		{`{"exchanges":[{"name":"e","type":"topic","alternate-exchange":"a"}]}`, `exchange "e", alternate-exchange: left out`},
		{`{"exchanges":[{"name":"","type":"topic"}]}`, `exchange: left out: the default exchange`},
		{`{"policies":[{"name":"p","pattern":"","apply_to":"exchanges"}]}`, `policy "p", apply_to: left out`},
		{`{"parameters":[{"name":"p","component":"operator_policy","priority":1,"value":{"pattern":""}}]}`, `"p", priority: left out`},
		{`{"queues":[{"name":"q","vhost":"shop"}],"policies":[{"name":"p","pattern":"","vhost":"shpo"}]}`, `vhost "shpo": left out`},
		{`{"vhosts":[{"name":"v","limits":{"max-queues":1}}]}`, `vhost "v", limits: left out`},
		{`{"vhosts":[{"name":"v","metadata":{"tags":["a"]}}]}`, `vhost "v", tags: left out`},
		{`{"vhosts":[{"name":"v","default_queue_type":"qourum"}]}`, `vhost "v", default_queue_type: left out`},
		{`{"queues":[],"rabbit_version":3.8}`, `section "rabbit_version": left out`},
		{`{"definitions":{"queues":[]},"queue":[{"name":"q"}]}`, `section "queue": left out`},
	} {
		t.Run(c.note, func(t *testing.T) {
			require.Contains(t, fmt.Sprint(importInto(t, declaredBroker(t), c.file).Omissions), c.note, c.file)
		})
	}
}
