package amqp

// Goal: what an import creates for AMQP clients equals what a client declares with the same arguments, and a file still imports over what
// the last release made of it. Method: one broker for each path, and raw frames over loopback.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// Package admin imports this package, so only the external tests can import admin. They set these functions.
var (
	ImportDefinitions func(t *testing.T, b *bourse.Broker, forAMQP bool, file []byte) (omissions string)
	ReadDefinitions   func(t *testing.T, forAMQP bool, file []byte) []bourse.Declaration
	WriteDefinitions  func(t *testing.T, d bourse.Declaration) []byte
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

// anotherBroker is for a test with several brokers, where the leak check of brokertest.Open would find the others.
func anotherBroker(t *testing.T, ds ...bourse.Declaration) *bourse.Broker {
	b, err := bourse.NewBroker(t.Context(), bourse.Options{InMemory: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	require.NoError(t, b.Declare(t.Context(), ds...))
	return b
}

func anotherServer(t *testing.T, ds ...bourse.Declaration) *testServer {
	return serveBroker(t, anotherBroker(t, ds...), Options{})
}

// queueEntry returns an entry of a definitions file.
func queueEntry(name, typ string, parts ...object) object {
	arguments := object{"x-queue-type": typ}
	for _, part := range parts {
		maps.Copy(arguments, part)
	}
	return object{"name": name, "arguments": arguments}
}

func tableOfEntry(entry object) frame.Table {
	text, _ := json.Marshal(entry["arguments"])
	var arguments map[string]json.RawMessage
	json.Unmarshal(text, &arguments)
	return tableOf(arguments)
}

func (p *peer) declareEntry(e object) {
	p.t.Helper()
	p.declare(method{Queue: e["name"].(string), Durable: e["durable"] != false, AutoDelete: e["auto_delete"] == true,
		Table: tableOfEntry(e)})
}

func importFile(t *testing.T, b *bourse.Broker, forAMQP bool, file object) (omissions string) {
	t.Helper()
	text, err := json.Marshal(file)
	require.NoError(t, err)
	return ImportDefinitions(t, b, forAMQP, text)
}

func queuesFile(entries ...object) object { return object{"queues": entries} }

func settingsOf(t testing.TB, b *bourse.Broker, name string) bourse.Queue {
	q, err := b.QueueContext(t.Context(), name)
	require.NoError(t, err)
	return q
}

// observed returns the settings of a queue, and all that the listener, the management API and an export derive from its note.
func (s *testServer) observed(name string) []any {
	q := settingsOf(s.t, s.broker, name)
	var export struct{ Queues []struct{ Arguments object } }
	require.NoError(s.t, json.Unmarshal(WriteDefinitions(s.t.(*testing.T), q), &export))
	v := s.server.vhostNamed("/")
	ch := &channel{conn: v.declarer()}
	derived := []any{ch.termsOfGet(&q), hidesStandby(q), vhostView{vhost: v}.Queue(q), export}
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
	declared, imported := newTestServer(t), anotherServer(t)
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
			declared, imported := anotherServer(t, jobs), anotherServer(t, jobs)
			importFile(t, imported.broker, true, file)
			var observed [2][]any
			for side, s := range []*testServer{declared, imported} {
				p := s.connect()
				p.call(method{
					ID: frame.ExchangeDeclare, Exchange: "x", Type: typ, Durable: i != 1, AutoDelete: i == 2, Internal: i == 3,
					Table: tableOfEntry(entry),
				}, frame.ExchangeDeclareOk)
				p.call(method{ID: frame.QueueBind, Exchange: "x", Queue: "jobs", RoutingKey: "400", Table: table("n", 1)},
					frame.QueueBindOk)
				importFile(t, s.broker, true, file)
				all, err := s.broker.DeclarationsContext(t.Context())
				require.NoError(t, err)
				for _, d := range all {
					if x, ok := d.(bourse.Exchange); ok {
						observed[side] = append(observed[side], vhostView{vhost: s.server.vhostNamed("/")}.Exchange(x))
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

func requirePoisonGoesToTheTail(t *testing.T, s *testServer) {
	t.Helper()
	p := s.connect()
	p.enqueue("q", "poison", "healthy")
	p.send(method{ID: frame.BasicNack, DeliveryTag: p.get("q").DeliveryTag, Requeue: true})
	p.quiet()
	s.until("q", 2, 0)
	require.Equal(t, "healthy", p.get("q").body)
	require.Equal(t, "poison", p.get("q").body)
}

var unlimitedFile = queuesFile(queueEntry("q", "quorum", object{"x-delivery-limit": -1}))

func TestPoisonMessageDoesNotBlockAnImportedQueue(t *testing.T) {
	byPolicy := queuesFile(queueEntry("q", "quorum"))
	byPolicy["policies"] = []object{{"name": "p", "pattern": "q", "definition": object{"delivery-limit": -1}}}
	for _, file := range []object{unlimitedFile, byPolicy} {
		for _, forAMQP := range []bool{true, false} {
			s := anotherServer(t)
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
		s := anotherServer(t, q)
		require.Contains(t, importFile(t, s.broker, forAMQP, unlimitedFile), "Retry.AtTail")
		q.Retry = bourse.Backoff{Min: time.Microsecond, AtTail: true}
		require.NoError(t, s.broker.Update(t.Context(), q))
		require.NotContains(t, importFile(t, s.broker, forAMQP, unlimitedFile), "Retry.AtTail")
		requirePoisonGoesToTheTail(t, s)
	}
}

func TestClosedChannelCountsInAnImportedQueue(t *testing.T) {
	s := newTestServer(t)
	importFile(t, s.broker, true, queuesFile(queueEntry("q", "quorum", object{"x-delivery-limit": 0})))
	p := s.connect()
	p.enqueue("q", "poison")
	p.get("q")
	p.call(method{ID: frame.ChannelClose}, frame.ChannelCloseOk)
	s.until(bourse.ParkingQueue, 1, 0)
}

func TestRedeclarationOfWhatWasImported(t *testing.T) {
	s := newTestServer(t)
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
	p.call(method{ID: frame.ExchangeDeclare, Exchange: "x", Type: "direct", Durable: true, Table: table("alternate-exchange", "a")},
		frame.ExchangeDeclareOk)
	p.declare(method{Queue: "q", Durable: true}) // the client relies on the default type of the virtual host
	for _, other := range []frame.Table{table("x-queue-type", "classic"), table("x-message-ttl", 1)} {
		p.refused(method{ID: frame.QueueDeclare, Queue: "q", Durable: true, Table: other}, preconditionFailed, "inequivalent")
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
		bourse.Queue{Name: "q", Expires: time.Hour, AtomicSet: temporarySet, Note: `{"type":"quorum"}`})
	importFile(t, b, true, queuesFile(queueEntry("q", "quorum", object{"x-expires": 3_600_000})))
}

// Each line of the file has an entry, and the queues that 3b12fdf3 made of it on each path.
func TestQueuesOfTheLastRelease(t *testing.T) {
	text, err := os.ReadFile("testdata/queues-3b12fdf3.jsonl")
	require.NoError(t, err)
	require.NotEmpty(t, text)
	s := twoPriorityServer(t)
	p := s.connect()
	brokers := map[bool]*bourse.Broker{false: anotherBroker(t), true: anotherBroker(t)}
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
			require.Equal(t, []bourse.Declaration{q}, ReadDefinitions(t, forAMQP, file), "programs declare this at every start")
		}
	}
}
