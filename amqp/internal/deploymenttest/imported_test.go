package deploymenttest

// Goal: what an import creates for AMQP clients equals what a client declares with the same arguments, and a file still imports over what
// the last release made of it. Method: one broker for each path, and raw frames over loopback.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

type object = map[string]any

const dayMillis = int64(24 * time.Hour / time.Millisecond)

var argumentCases = []object{
	{}, {"x-delivery-limit": -1}, {"x-delivery-limit": 0}, {"x-delivery-limit": 3},
	{"x-message-ttl": 0}, {"x-message-ttl": 5000}, {"x-expires": dayMillis},
	{"x-consumer-timeout": 60_000}, {"x-consumer-timeout": 365 * dayMillis},
	{"x-max-length": 0}, {"x-max-length": 7}, {"x-max-length-bytes": 0}, {"x-max-length-bytes": 900},
	{"x-overflow": "reject-publish"}, {"x-overflow": "reject-publish-dlx", "x-max-length": 2},
	{"x-max-priority": 0}, {"x-max-priority": 9}, {"x-single-active-consumer": true},
	{"x-dead-letter-exchange": ""}, {"x-dead-letter-exchange": "dead", "x-dead-letter-routing-key": ""},
	{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "key"},
	{"x-bourse-group-concurrency": -1, "x-bourse-group-rate": 5, "x-bourse-group-max-length": 4},
	{"x-bourse-group-rate": 5, "x-bourse-group-rate-period": 30 * dayMillis}, {"x-queue-mode": "lazy"},
	{"x-delayed-retry-type": "failed", "x-delayed-retry-min": 1000, "x-delayed-retry-max": 5000}, {"x-delayed-retry-min": "soon"},
}

// queueEntry returns an entry of a definitions file.
func queueEntry(name, typ string, parts ...object) object {
	arguments := object{"x-queue-type": typ}
	for _, part := range parts {
		maps.Copy(arguments, part)
	}
	return object{"name": name, "arguments": arguments}
}

// tableOf converts arguments, whose values are texts, booleans or whole numbers.
func tableOf(arguments object) (t frame.Table) {
	for _, name := range slices.Sorted(maps.Keys(arguments)) {
		switch v := arguments[name].(type) {
		case string:
			t = t.With(name, frame.Text(v))
		case bool:
			t = t.With(name, frame.Bool(v))
		default:
			t = t.With(name, frame.Int(reflect.ValueOf(v).Convert(reflect.TypeFor[int64]()).Int()))
		}
	}
	return t
}

func tableOfEntry(entry object) frame.Table { return tableOf(entry["arguments"].(object)) }

func (c *client) declareEntry(e object) {
	c.t.Helper()
	c.must(frame.Method{ID: frame.QueueDeclare, Queue: e["name"].(string), Durable: e["durable"] != false,
		AutoDelete: e["auto_delete"] == true, Table: tableOfEntry(e)})
}

func importFile(t *testing.T, b *bourse.Broker, forAMQP bool, file object) (omissions string) {
	t.Helper()
	text, err := json.Marshal(file)
	require.NoError(t, err)
	d, err := admin.DefinitionsOptions{AMQP: forAMQP}.Import(t.Context(), b, bytes.NewReader(text))
	require.NoError(t, err)
	return fmt.Sprint(d.Omissions)
}

// exported returns the definitions file of one queue.
func exported(t *testing.T, q bourse.Queue) (file object) {
	var text bytes.Buffer
	_, err := admin.WriteDefinitions(&text, "", q)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text.Bytes(), &file))
	return file
}

func argumentsOfFirstQueue(file object) any { return file["queues"].([]any)[0].(object)["arguments"] }

func queuesFile(entries ...object) object { return object{"queues": entries} }

func settingsOf(t testing.TB, b *bourse.Broker, name string) bourse.Queue {
	q, err := b.QueueContext(t.Context(), name)
	require.NoError(t, err)
	return q
}

// observed returns the settings of a queue, and all that the listener, the management API and an export derive from its note.
func (s *plainServer) observed(name string) []any {
	q := settingsOf(s.t, s.broker, name)
	note := amqpnote.Parse(q.Note)
	derived := []any{amqpargs.TypeOf(&q, &note), note.ConsumerTimeout, s.vhost.Queue(q), argumentsOfFirstQueue(exported(s.t, q))}
	q.Note = ""
	return append(derived, q)
}

func TestImportedQueuesEqualDeclaredOnes(t *testing.T) {
	var entries []object
	for i, a := range argumentCases {
		for j, b := range argumentCases[:i+1] {
			entries = append(entries, queueEntry(fmt.Sprint("c", i, "+", j), "classic", a, b),
				queueEntry(fmt.Sprint("q", i, "+", j), "quorum", a, b))
		}
		for j, flags := range []object{{"durable": false}, {"auto_delete": true}, {"durable": false, "auto_delete": true}} {
			maps.Copy(flags, queueEntry(fmt.Sprint("f", i, "+", j), "classic", a))
			entries = append(entries, flags)
		}
	}
	entries = testenv.Sample(t, 7, entries)
	declared, imported := newServer(t), newServer(t)
	importFile(t, imported.broker, true, queuesFile(entries...))
	creator, redeclarer := declared.connect(), imported.connect()
	for _, e := range entries {
		creator.declareEntry(e)
		redeclarer.declareEntry(e)
		require.Equal(t, declared.observed(e["name"].(string)), imported.observed(e["name"].(string)), e)
	}
	for _, forAMQP := range []bool{false, true} {
		importFile(t, declared.broker, forAMQP, queuesFile(entries...))
		importFile(t, imported.broker, forAMQP, queuesFile(entries...))
	}
}

func TestImportedExchangesEqualDeclaredOnes(t *testing.T) {
	for _, typ := range []string{"direct", "fanout", "topic", "headers", "x-consistent-hash", amqpnote.Delayed} {
		for i, arguments := range []object{{}, {"alternate-exchange": "other"}, {"hash-header": "h"}, {"owner": "ann"}} {
			if typ == amqpnote.Delayed {
				arguments["x-delayed-type"] = "topic"
			}
			entry := object{"name": "x", "type": typ, "durable": i != 1, "auto_delete": i == 2, "internal": i == 3, "arguments": arguments}
			binding := object{"source": "x", "destination": "jobs", "destination_type": "queue", "routing_key": "400",
				"arguments": object{"n": 1}}
			file := object{"exchanges": []object{entry}, "bindings": []object{binding}}
			declared, imported := newServer(t, bourse.Queue{Name: "jobs"}), newServer(t, bourse.Queue{Name: "jobs"})
			importFile(t, imported.broker, true, file)
			var observed [2][]any
			for side, s := range []*plainServer{declared, imported} {
				p := s.connect()
				p.must(frame.Method{
					ID: frame.ExchangeDeclare, Exchange: "x", Type: typ, Durable: i != 1, AutoDelete: i == 2, Internal: i == 3,
					Table: tableOfEntry(entry),
				})
				p.must(frame.Method{ID: frame.QueueBind, Exchange: "x", Queue: "jobs", RoutingKey: "400", Table: tableOf(object{"n": 1})})
				importFile(t, s.broker, true, file)
				all, err := s.broker.DeclarationsContext(t.Context())
				require.NoError(t, err)
				for _, d := range all {
					if x, ok := d.(bourse.Exchange); ok {
						observed[side] = append(observed[side], s.vhost.Exchange(x))
						x.Note = ""
						d = x
					}
					observed[side] = append(observed[side], d)
				}
			}
			require.Equal(t, observed[0], observed[1], entry)
		}
	}
}

func requirePoisonGoesToTheTail(t *testing.T, s *plainServer) {
	t.Helper()
	p := s.connect()
	require.Equal(t, "1 confirmed", p.run("publish - q reply-to=poison; publish - q reply-to=healthy"))
	require.Equal(t, "ok", p.run("get q"))
	p.send(frame.Method{ID: frame.BasicNack, DeliveryTag: p.tag, Requeue: true})
	s.awaitReady("q", 2)
	for _, want := range []string{"healthy", "poison"} {
		require.Equal(t, "ok", p.run("get q"))
		require.Equal(t, want, p.replyTo)
	}
}

var unlimitedFile = queuesFile(queueEntry("q", "quorum", object{"x-delivery-limit": -1}))

func TestPoisonMessageDoesNotBlockAnImportedQueue(t *testing.T) {
	byPolicy := queuesFile(queueEntry("q", "quorum"))
	byPolicy["policies"] = []object{{"name": "p", "pattern": "q", "definition": object{"delivery-limit": -1}}}
	for _, file := range []object{unlimitedFile, byPolicy} {
		for _, forAMQP := range []bool{true, false} {
			s := newServer(t)
			importFile(t, s.broker, forAMQP, file)
			importFile(t, s.broker, forAMQP, file)
			requirePoisonGoesToTheTail(t, s)
		}
	}
}

// Such a queue is not changed unasked, since a program may declare it as it is.
func TestRemedyForAQueueThatTheLastReleaseImported(t *testing.T) {
	for forAMQP, note := range map[bool]string{false: "", true: `{"imported":true}`} {
		q := bourse.Queue{Name: "q", MaxRetries: bourse.NoLimit, AckDeadline: bourse.MaxAckDeadline, QuorumPriorities: forAMQP, Note: note}
		s := newServer(t, q)
		require.Contains(t, importFile(t, s.broker, forAMQP, unlimitedFile), "Retry.AtTail")
		q.Retry = bourse.Backoff{Min: time.Microsecond, AtTail: true}
		require.NoError(t, s.broker.Update(t.Context(), q))
		require.NotContains(t, importFile(t, s.broker, forAMQP, unlimitedFile), "Retry.AtTail")
		requirePoisonGoesToTheTail(t, s)
	}
}

func TestClosedChannelCountsInAnImportedQueue(t *testing.T) {
	s := newServer(t)
	importFile(t, s.broker, true, queuesFile(queueEntry("q", "quorum", object{"x-delivery-limit": 0})))
	p := s.connect()
	require.Equal(t, "ok", p.run("publish - q; get q"))
	p.must(frame.Method{ID: frame.ChannelClose})
	s.awaitReady(bourse.ParkingQueue, 1)
}

func TestRedeclarationOfWhatWasImported(t *testing.T) {
	s := newServer(t)
	entry := queueEntry("q", "quorum", object{"x-message-ttl": 5000})
	file := queuesFile(entry)
	file["exchanges"] = []object{{"name": "x", "type": "direct", "arguments": object{"alternate-exchange": "a"}}}
	importFile(t, s.broker, true, file)
	q := settingsOf(t, s.broker, "q")
	q.TTL = time.Hour
	_, err := s.broker.Reconcile(t.Context(), bourse.ReconcileOptions{}, q, bourse.Exchange{Name: "x", Alternate: "b"})
	require.NoError(t, err)

	p := s.connect()
	p.declareEntry(entry) // an operator's change locks no client out
	p.must(frame.Method{ID: frame.ExchangeDeclare, Exchange: "x", Type: "direct", Durable: true,
		Table: tableOf(object{"alternate-exchange": "a"})})
	p.must(frame.Method{ID: frame.QueueDeclare, Queue: "q", Durable: true}) // the client relies on the default type of the virtual host
	for _, other := range []frame.Table{tableOf(object{"x-queue-type": "classic"}), tableOf(object{"x-message-ttl": 1})} {
		_, err := s.connect().call(frame.Method{ID: frame.QueueDeclare, Queue: "q", Durable: true, Table: other})
		require.Regexp(t, "^406 .*inequivalent", fmt.Sprint(err))
	}
}

func TestImportAgainWithADefaultType(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{})
	file := queuesFile(object{"name": "q", "vhost": "/"})
	file["vhosts"] = []object{{"name": "/", "default_queue_type": "quorum"}}
	require.Equal(t, importFile(t, b, true, file), importFile(t, b, true, file), "the queue is not taken for a classic one")
}

func TestImportOverATemporaryQueueOfACluster(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{},
		bourse.Queue{Name: "q", Expires: time.Hour, AtomicSet: "amqp.temporary", Note: `{"type":"quorum"}`})
	importFile(t, b, true, queuesFile(queueEntry("q", "quorum", object{"x-expires": 3_600_000})))
}

// Each line of the file has an entry, and the queues that 3b12fdf3 made of it on each path.
func TestQueuesOfTheLastRelease(t *testing.T) {
	text, err := os.ReadFile("../../testdata/queues-3b12fdf3.jsonl")
	require.NoError(t, err)
	require.NotEmpty(t, text)
	s := serveBroker(t, brokertest.WithOldMember(brokertest.Open(t, bourse.Options{})))
	p := s.connect()
	brokers := map[bool]*bourse.Broker{false: brokertest.Open(t, bourse.Options{}), true: brokertest.Open(t, bourse.Options{})}
	for line := range bytes.Lines(text) {
		var old struct {
			Entry                                                  object
			Declared, Imported, ImportedForAMQP, Read, ReadForAMQP bourse.Queue
		}
		require.NoError(t, json.Unmarshal(line, &old))
		p.declareEntry(old.Entry)
		q := settingsOf(t, s.broker, old.Declared.Name)
		require.Equal(t, old.Declared, q, "with the same digest")
		for forAMQP, q := range map[bool]bourse.Queue{false: old.Imported, true: old.ImportedForAMQP} {
			require.NoError(t, brokers[forAMQP].Declare(t.Context(), q))
			importFile(t, brokers[forAMQP], false, queuesFile(old.Entry))
			importFile(t, brokers[forAMQP], true, queuesFile(old.Entry))
		}
		file, _ := json.Marshal(queuesFile(old.Entry))
		for forAMQP, q := range map[bool]bourse.Queue{false: old.Read, true: old.ReadForAMQP} {
			d, err := admin.DefinitionsOptions{AMQP: forAMQP}.Read(bytes.NewReader(file))
			require.NoError(t, err)
			require.Equal(t, []bourse.Declaration{q}, d.Declarations, "programs declare this at every start")
		}
	}
}
