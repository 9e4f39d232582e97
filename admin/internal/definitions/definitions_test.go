package definitions_test

// Goal: a file of RabbitMQ becomes declarations that do what RabbitMQ did, all that is left out is listed, and a wrong file is
// refused with its place. Method: the exports of real nodes and what those nodes did with some messages (testdata/rabbitmq,
// see realrabbitmq_test.go), and small files for what they lack.

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/iotest"
	"time"
	"unicode"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/definitions"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func readFile(t testing.TB, name string) []byte {
	text, err := os.ReadFile(name)
	require.NoError(t, err)
	return text
}

func declaredBroker(t *testing.T, ds ...bourse.Declaration) *bourse.Broker {
	b, err := bourse.NewBroker(t.Context(), bourse.Options{InMemory: true})
	require.NoError(t, err)
	t.Cleanup(func() { b.Close() })
	require.NoError(t, b.Declare(t.Context(), ds...))
	return b
}

func imported(t *testing.T, file []byte, vhost string) (*bourse.Broker, definitions.Result) {
	t.Helper()
	b := declaredBroker(t)
	d, err := importHost(t.Context(), b, bytes.NewReader(file), vhost)
	require.NoError(t, err)
	return b, d
}

// probed publishes rabbitProbes, and returns the numbers that each queue then has.
func probed(t *testing.T, b *bourse.Broker) map[string][]int {
	for _, m := range rabbitProbes() {
		if err := b.Publish(t.Context(), m); !errors.Is(err, bourse.ErrQueueFull) {
			require.NoError(t, err)
		}
	}
	testenv.Until(t, func() bool {
		return !slices.ContainsFunc(inspect.Stats(t, b).Queues, func(q bourse.QueueStats) bool {
			return q.Dying > 0 || q.Name == "now-or-never" && q.Ready > 0
		})
	})
	all := map[string][]int{}
	for _, q := range inspect.Stats(t, b).Queues {
		if q.Name == bourse.ParkingQueue {
			require.Zero(t, q.Ready)
			continue
		}
		all[q.Name] = []int{}
		for m, err := range b.Browse(t.Context(), q.Name, bourse.BrowseOptions{}) {
			require.NoError(t, err)
			n, _ := strconv.Atoi(string(m.Body))
			all[q.Name] = append(all[q.Name], n)
		}
		slices.Sort(all[q.Name])
	}
	return all
}

// omitted returns "kind name setting" for each omission.
func omitted(t *testing.T, all []definitions.Omission) (lines []string) {
	for _, o := range all {
		require.NotEmpty(t, o.Reason)
		lines = append(lines, strings.Join(strings.Fields(o.Kind+" "+o.Name+" "+o.Setting), " "))
	}
	return lines
}

func TestDefinitionsOfRealNodes(t *testing.T) {
	dirs, err := filepath.Glob("testdata/rabbitmq/[0-9]*")
	require.NoError(t, err)
	require.Len(t, dirs, 2)
	for _, dir := range dirs {
		t.Run(filepath.Base(dir), func(t *testing.T) { checkRabbitFiles(t, dir, filepath.Base(dir)) })
	}
}

// withoutLostRoutes requires that an export is refused, and removes what the errors ask for.
func withoutLostRoutes(t *testing.T, file []byte) []byte {
	_, err := readHost(bytes.NewReader(file), "shop")
	require.ErrorContains(t, err, "remove")
	return admintest.WithoutLostRoutes(t, file)
}

// withInternalExchange is withoutLostRoutes for an export of rabbitmqctl, which also needs an addition.
func withInternalExchange(t *testing.T, file []byte) []byte {
	const entry = `{"name": "inner", "vhost": "shop", "durable": true, "internal": true, "type": `
	file = withoutLostRoutes(t, file)
	_, err := readHost(bytes.NewReader(file), "shop")
	require.ErrorContains(t, err, "add "+entry)
	return bytes.Replace(file, []byte(`"exchanges":[`), []byte(`"exchanges":[`+entry+`"fanout"},`), 1)
}

func checkRabbitFiles(t *testing.T, dir, version string) {
	file := withInternalExchange(t, readFile(t, filepath.Join(dir, "rabbitmqctl.json")))
	b, d := imported(t, file, "shop")
	require.NoError(t, b.CheckContext(t.Context(), admintest.AsImported(
		bourse.Queue{Name: "billing", MaxRetries: 5, Replicas: 1, DeadLetter: bourse.DeadLetter{Exchange: "dead", RoutingKey: "billing"}},
		bourse.Queue{Name: "mail", Priorities: 10, TTL: time.Hour, Expires: 24 * time.Hour, MaxBytes: 1e6, Overflow: bourse.DropHead},
		bourse.Queue{Name: "session", Transient: true, AutoDelete: true, SingleActiveConsumer: true},
		bourse.Queue{Name: "late"},
		bourse.Queue{Name: "typed.quorum", MaxRetries: 7, MaxMessages: 3, Overflow: bourse.DropHead},
		bourse.Binding{Exchange: "shards", Queue: "shard.2", Weight: 3},
		bourse.Binding{Exchange: "by-customer", Queue: "shard.1", Weight: 25},
		bourse.Binding{Exchange: "by-customer", Queue: "shard.2", Weight: 100},
	)...))
	listed := []string{
		"exchange inner internal", "exchange by-customer hash-header", "exchange by-customer weights", "exchange lottery",
		"exchange passing durable", "exchange passing auto_delete", "queue mail expires",
		"queue mail max-length-bytes", "queue mail x-owner", "queue mail x-queue-mode", "queue events", "queue session durable",
		"queue session x-single-active-consumer",
		"queue bourse.mine", "queues delivery-limit", "binding orders -> mail (order.#) note",
		"policy short pattern", "policy urgent pattern", "policy retries pattern",
		"policy lazy pattern", "policy lazy queue-mode", "policy fallback pattern", "policy unused", "operator policy cap pattern",
		"parameter other federation-upstream", "parameter limits vhost-limits", "user guest", "user billing", "permission guest",
		"permission billing", "topic permission billing", "vhost /", "vhost empty", "vhost shop limits",
	}
	if version[0] == '3' {
		listed = append(listed, "policy mirror ha-mode")
		require.NoError(t, b.CheckContext(t.Context(), admintest.AsImported(bourse.Queue{Name: "once", MaxRetries: bourse.NoRetry})...))
	} else {
		listed = append(listed, "policy quorum-only pattern", "queues priorities")
		require.NoError(t, b.CheckContext(t.Context(), admintest.AsImported(
			bourse.Queue{Name: "once", MaxRetries: bourse.NoRetry, MaxMessages: 8, Overflow: bourse.DropHead},
			bourse.Queue{Name: "slow", Retry: bourse.Backoff{Min: time.Nanosecond, AtTail: true},
				MaxRetries: bourse.NoLimit, AckDeadline: 2 * time.Hour})...))
	}
	require.ElementsMatch(t, listed, slices.DeleteFunc(omitted(t, d.Omissions), func(s string) bool {
		return strings.HasPrefix(s, "global parameter ")
	}))
	require.NotContains(t, fmt.Sprint(d), "not-in-the-result")

	var delivered map[string][]int
	require.NoError(t, json.Unmarshal(readFile(t, filepath.Join(dir, "delivered.json")), &delivered))
	require.Equal(t, delivered, probed(t, b), "the same messages in the same queues as in RabbitMQ")

	_, err := importHost(t.Context(), b, bytes.NewReader(file), "shop")
	require.NoError(t, err, "a second time")
	other, _ := imported(t, withoutLostRoutes(t, readFile(t, filepath.Join(dir, "management.json"))), "shop")
	require.ElementsMatch(t, inspect.Declarations(t, b), inspect.Declarations(t, other))
	other, _ = imported(t, admintest.WithoutLostRoutes(t, readFile(t, filepath.Join(dir, "shop.json"))), "")
	require.ElementsMatch(t, inspect.Declarations(t, b), inspect.Declarations(t, other))
	root, _ := imported(t, file, "/")
	require.Len(t, inspect.Declarations(t, root), 1)
	hello := bourse.Queue{Name: "hello", MaxMessages: 1, Overflow: bourse.DropHead}
	require.NoError(t, root.CheckContext(t.Context(), admintest.AsImported(hello)...))
	_, err = readHost(bytes.NewReader(file), "")
	require.ErrorContains(t, err, `choose one of ["/" "shop"]`)
	_, err = readHost(bytes.NewReader(file), "shpo")
	require.ErrorContains(t, err, `is "shpo", but the file has ["/" "empty" "shop"]`)
}

func TestDefinitionsRefused(t *testing.T) {
	queue := func(arguments string) string {
		return `{"queues":[{"name":"ok"},{"name":"q","arguments":{` + arguments + `}}]}`
	}
	many := func(list, entry string, n int) string {
		return `{"` + list + `":[` + strings.Repeat(entry+",", n-1) + entry + `]}`
	}
	for _, c := range []struct{ file, field, reason string }{
		{" \r\n", "definitions", "are empty"},
		{"\x1f\x8b\x08", "definitions", "save them as JSON in UTF-8"},
		{"{\n \"queues\": [{},,]}", "definitions", "not JSON: line 2, column 16"},
		{`{"queues":[]} {}`, "definitions", "not JSON"},
		{`[{"name":"q"}]`, "definitions", "not those of RabbitMQ"},
		{`{"name":"a-package"}`, "definitions", "not those of RabbitMQ"},
		{`{"queues":{"name":"q"}}`, "queues", "not a list"},
		{`{"queues":["q"]}`, "queues[0]", "not an object"},
		{`{"queues":[{"durable":true}]}`, "queues[0].name", "is missing"},
		{`{"queues":[{"name":"q","durable":"yes"}]}`, "queues[0].durable", `is "yes", want true or false`},
		{`{"queues":[{"name":"q","durable":{}}]}`, "queues[0].durable", `is an object`},
		{queue(`"x-message-ttl":"1000"`), "queues[1].arguments.x-message-ttl", "want a whole number"},
		{queue(`"x-message-ttl":1.5`), "queues[1].arguments.x-message-ttl", "want a whole number"},
		{queue(`"x-max-length":-1`), "queues[1].arguments.x-max-length", "at least 0"},
		{queue(`"x-overflow":"drop-tail"`), "queues[1].arguments.x-overflow", "want drop-head"},
		{`{"bindings":[{"source":"a","destination":"b","destination_type":"q"}]}`, "bindings[0].destination_type", "queue or exchange"},
		{`{"policies":[{"name":"p","pattern":"(a)\\2"}]}`, "policies[0].pattern", `policy "p" cannot be matched`},
		{`{"policies":[{"name":"p","pattern":"(?=a)(a+)+\\1$"}],"queues":[{"name":"` + strings.Repeat("a", 200) + `!"}]}`,
			"policies[0].pattern", "takes too long"},
		{many("queues", `{"name":"q"}`, bourse.MaxQueues+1), "queues", "the limit is 10000"},
		{many("policies", `{}`, definitions.MaxPolicies+1), "policies", "the limit is 10000"},
		{many("users", `{}`, definitions.MaxEntries+1), "definitions", "500000 entries"},
		{strings.Repeat(" ", definitions.MaxBytes+1), "definitions", "67108864 bytes"},
	} {
		b := declaredBroker(t)
		_, err := importHost(t.Context(), b, strings.NewReader(c.file), "")
		invalid, ok := errors.AsType[*bourse.InvalidError](err)
		require.True(t, ok, "%.80q: %v", c.file, err)
		require.Equal(t, c.field, invalid.Field)
		require.Contains(t, invalid.Reason, c.reason)
		require.Empty(t, inspect.Declarations(t, b))
	}
	_, err := readHost(iotest.ErrReader(io.ErrClosedPipe), "")
	require.ErrorIs(t, err, io.ErrClosedPipe)

	b := declaredBroker(t, bourse.Queue{Name: "q"})
	_, err = importHost(t.Context(), b, strings.NewReader(queue(`"x-message-ttl":6e4`)), "")
	require.ErrorAs(t, err, new(*bourse.PreconditionError))
	require.Len(t, inspect.Declarations(t, b), 1, "all or nothing")
}

func TestDefinitionsPatterns(t *testing.T) {
	names := []string{"amq.x", "jobs", "jobs.dead", "mail.dead", "é"}
	for pattern, want := range map[string]string{
		``: "amq.x jobs jobs.dead mail.dead é", `dead`: "jobs.dead mail.dead", `^(?!amq\.).*`: "jobs jobs.dead mail.dead é",
		`^(?!.*\.dead$)(?=j|a).+`: "amq.x jobs", `^(?!jobs|[(|]|amq).*dead|x$`: "amq.x mail.dead", `^((?!dead).)*$`: "amq.x jobs é",
		`^..$`: "é", `(?i)^JOBS$`: "jobs", `^jobs(?!\.dead).*`: "jobs", `(?<!jobs)\.dead`: "mail.dead",
	} {
		file := fmt.Sprintf(`{"policies":[{"name":"p","pattern":%q,"definition":{"message-ttl":5}}],"queues":[{"name":"%s"}]}`,
			pattern, strings.Join(names, `"},{"name":"`))
		_, d := imported(t, []byte(file), "")
		var have []string
		for _, q := range d.Declarations {
			if q := q.(bourse.Queue); q.TTL != 0 {
				have = append(have, q.Name)
			}
		}
		require.Equal(t, want, strings.Join(have, " "), pattern)
	}
}

// What real nodes cannot be made to export here: other plugins, other versions, and files that people wrote.
func TestDefinitionsNearest(t *testing.T) {
	_, d := imported(t, []byte(`{"later":[1],"exchanges":[
		{"name":"later","type":"x-delayed-message","arguments":{"x-delayed-type":"topic"}},
		{"name":"h","type":"x-consistent-hash","internal":true}],
	"policies":[{"name":"b","pattern":"tie","definition":{"max-length":2}},{"name":"a","pattern":"tie","definition":{"max-length":3}}],
	"queues":[{"name":"tie"},{"name":"\u001b[2J","arguments":{}},{"name":"amq.gen-x"},{"name":"kept","auto_delete":true},
		{"name":"zero","arguments":{"x-max-length":0,"x-overflow":"reject-publish-dlx","x-message-ttl":9000000000000000000,"\u009b":1}},
		{"name":"key","arguments":{"x-dead-letter-routing-key":"k"}},{"name":"self","arguments":{"x-dead-letter-exchange":""}},
		{"name":"own","arguments":{"x-dead-letter-exchange":"amq.fanout"}}],
	"bindings":[{"source":"h","destination":"tie","destination_type":"queue","routing_key":"2"},
		{"source":"h","destination":"tie","destination_type":"queue","routing_key":"5"},
		{"source":"amq.match","destination":"tie","destination_type":"queue","arguments":{"there":null,"big":9007199254740993}},
		{"source":"amq.rabbitmq.trace","destination":"tie","destination_type":"queue"}]}`), "")
	require.Equal(t, admintest.AsImported(
		bourse.Exchange{Name: "later", Kind: bourse.Topic}, bourse.Exchange{Name: "h", Kind: bourse.ConsistentHash},
		bourse.Exchange{Name: "amq.match", Kind: bourse.HeadersMatch}, bourse.Exchange{Name: "amq.fanout", Kind: bourse.Fanout},
		bourse.Queue{Name: "tie", MaxMessages: 3, Overflow: bourse.DropHead}, bourse.Queue{Name: "kept"},
		bourse.Queue{Name: "zero", MaxMessages: 1, TTL: bourse.MaxDelay}, bourse.Queue{Name: "key"}, bourse.Queue{Name: "self"},
		bourse.Queue{Name: "own", DeadLetter: bourse.DeadLetter{Exchange: "amq.fanout"}},
		bourse.Binding{Exchange: "h", Queue: "tie", Weight: 2},
		bourse.Binding{Exchange: "amq.match", Queue: "tie", Headers: map[string]any{"there": nil, "big": int64(9007199254740993)}},
	), d.Declarations)
	require.ElementsMatch(t, []string{
		"exchange later type", "exchange h internal",
		"queue tie policy", "queue \x1b[2J", "queue amq.gen-x", "queue kept auto_delete", "queue zero max-length",
		"queue zero overflow", "queue zero message-ttl", "queue zero \u009b", "queue key dead-letter-routing-key",
		"queue self dead-letter-exchange", "binding h -> tie", "binding amq.rabbitmq.trace -> tie", "queues delivery-limit",
		"policy a pattern", "policy b", "section later",
	}, omitted(t, d.Omissions))
	require.False(t, strings.ContainsFunc(fmt.Sprint(d.Omissions), unicode.IsControl))
}

// asRabbitReads returns an export without the fields that RabbitMQ ignores.
func asRabbitReads(t *testing.T, export []byte) []byte {
	var file map[string]any
	d := json.NewDecoder(bytes.NewReader(export))
	d.UseNumber()
	require.NoError(t, d.Decode(&file))
	delete(file, "product_name")
	for _, entry := range slices.Concat(file["exchanges"].([]any), file["queues"].([]any), file["bindings"].([]any)) {
		delete(entry.(map[string]any), "bourse")
	}
	text, err := json.Marshal(file)
	require.NoError(t, err)
	return text
}

func TestDefinitionsExported(t *testing.T) {
	all := admintest.EveryFeature()
	for field := range reflect.TypeFor[bourse.Queue]().Fields() { // a new field must be exported or listed
		require.True(t, slices.ContainsFunc(all, func(d bourse.Declaration) bool {
			q, _ := d.(bourse.Queue)
			return !reflect.ValueOf(q).FieldByIndex(field.Index).IsZero()
		}), field.Name)
	}
	var file bytes.Buffer
	omissions, err := exportBroker(declaredBroker(t, all...), &file, "shop")
	require.NoError(t, err)
	require.ElementsMatch(t, []string{
		"queue other MaxRetries", "queue other Fairness", "queue other BumpOnRedelivery", "queue other Overflow", "queue other Retry",
		"queue other TTL", "queue other GroupConcurrency", "queue other AtomicSet", "queue other Rate", "queue other Dedup",
		"queue other Inbox", "queue mine", "queue amq.q", "exchange amq.x", "exchange hash Kind", "binding fan -> mine",
		"binding match -> other", "binding hash -> other", "schedule nightly", "queues DeadLetter",
		"queue same MaxMessages, MaxBytes", "binding match -> passing", "queue wide Status", "queue wide Shards", "queue wide History",
		"queue other Concurrency", "queue other GroupRate", "queue other BackoffFreesGroup", "queue other Replicas",
		"queue passing Transient", "queue passing AckDeadline", "queue cancelled Note", "exchange flagged Note",
		"binding flagged -> same Note", "queue strict DeadLetterRefused", "queue other GroupMaxMessages", "queue other MaxCrashes",
	}, omitted(t, omissions))
	b := declaredBroker(t)
	back := bytes.Replace(asRabbitReads(t, file.Bytes()), []byte("{"), []byte(`{"rabbit_version":"4.2.5",`), 1) // for QuorumPriorities
	d, err := definitions.Import(t.Context(), b, bytes.NewReader(back), definitions.Options{AMQP: true})
	require.NoError(t, err)
	require.Equal(t, "shop", d.VHost)
	require.NoError(t, b.CheckContext(t.Context(), admintest.AsImported(all[0], all[1], all[6], all[7], all[8], all[9], all[11],
		all[13], all[23], all[24],
		all[25],
		bourse.Queue{Name: "cancelled", DeleteOnCancel: true, SingleActiveConsumer: true, AllowGet: true, MaxRetries: bourse.NoLimit,
			DeadLetter: bourse.DeadLetter{DefaultExchange: true, EmptyKey: true}},
		bourse.Queue{Name: "other", Priorities: 4, MaxMessages: 5, TTL: time.Millisecond, MaxRetries: bourse.NoLimit},
		bourse.Queue{Name: "passing", DeleteOnCancel: true, MaxRetries: bourse.NoLimit},
		bourse.Binding{Exchange: "hash", Queue: "same", Weight: 5})...))
	require.Len(t, d.Declarations, 16)
}

// Whatever is read can be declared, exported and read again. The exceptions are a file that says two things of one name, and the
// settings in the field "bourse", which only Declare validates.
func FuzzDefinitions(f *testing.F) {
	f.Add(admintest.WithoutLostRoutes(f, readFile(f, "testdata/rabbitmq/3.10.8/shop.json")))
	f.Add([]byte(`{"policies":[{"name":"p","pattern":"^(?!a|[)])b|c","definition":{"expires":1}}],"queues":[{"name":"c"}]}`))
	f.Fuzz(func(t *testing.T, file []byte) {
		d, err := readHost(bytes.NewReader(file), "")
		if err != nil {
			require.ErrorAs(t, err, new(*bourse.InvalidError))
			return
		}
		err = declaredBroker(t).Declare(t.Context(), d.Declarations...)
		if errors.Is(err, bourse.ErrPrecondition) || errors.Is(err, bourse.ErrInvalid) && bytes.Contains(file, []byte(`"bourse"`)) {
			return
		}
		require.NoError(t, err)
		var again bytes.Buffer
		_, err = definitions.Write(&again, "", d.Declarations...)
		require.NoError(t, err)
		_, err = readHost(&again, "")
		require.NoError(t, err)
	})
}

func readHost(r io.Reader, vhost string) (definitions.Result, error) {
	return definitions.Read(r, definitions.Options{VHost: vhost})
}

func importHost(ctx context.Context, b *bourse.Broker, r io.Reader, vhost string) (definitions.Result, error) {
	return definitions.Import(ctx, b, r, definitions.Options{VHost: vhost})
}

func exportBroker(b *bourse.Broker, w io.Writer, vhost string) ([]definitions.Omission, error) {
	return definitions.Write(w, vhost, inspect.Declarations(inspect.OrPanic, b)...)
}
