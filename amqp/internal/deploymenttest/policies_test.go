package deploymenttest

// Goal: the settings of a queue follow from its declaration and today's policies, whoever has declared it and whenever the file has
// changed. Method: the broker's settings are compared after reloads and restarts.

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestFileAndClientGiveEqualSettings(t *testing.T) {
	arguments := map[string][2]string{ // as JSON, and as operands
		"plain":  {``, ``},
		"quorum": {`"x-queue-type":"quorum"`, `x-queue-type=quorum`},
		"limits": {`"x-message-ttl":6e4,"x-max-length":7,"x-max-priority":3`, `x-message-ttl=60000 x-max-length=7 x-max-priority=3`},
		"dead":   {`"x-dead-letter-exchange":"","x-dead-letter-routing-key":"k"`, `x-dead-letter-exchange= x-dead-letter-routing-key=k`},
		"tries": {`"x-queue-type":"quorum","x-delivery-limit":0,"x-consumer-timeout":5000`,
			`x-queue-type=quorum x-delivery-limit=0 x-consumer-timeout=5000`},
		"ruled": {`"x-expires":900000,"x-queue-mode":"lazy"`, `x-expires=900000 x-queue-mode=lazy`},
	}
	entries := []string{policy("ruled", `{"expires":600000,"max-length-bytes":4096,"dead-letter-exchange":"dead"}`)}
	for name, both := range arguments {
		entries = append(entries, `queues {"name":"file.`+name+`","durable":true,"arguments":{`+both[0]+`}}`)
	}
	s := serve(t, file(entries...), bourse.Options{}, amqp.Options{Discard: true})
	runImport := func() {
		text := strings.ReplaceAll(file(entries...), `"file.`, `"import.`)
		_, err := admin.DefinitionsOptions{AMQP: true}.Import(ctx, s.Main().Broker, strings.NewReader(text))
		require.NoError(t, err)
	}
	runImport()
	defer runImport() // it stays idempotent
	for name, both := range arguments {
		s.answers("admin / queue client."+name+" "+both[1]+"; queue file."+name+" "+both[1], "ok")
		want := s.queue("/", "client."+name)
		want.Name = "file." + name
		require.Equal(t, want, s.queue("/", want.Name))
		s.answers("admin / queue import."+name+" "+both[1]+"; get import."+name, "empty")
		byImport := s.queue("/", "import."+name)
		byImport.Name = want.Name
		byImport.Note = want.Note
		require.Equal(t, want, byImport)
	}
	require.Equal(t, bourse.NoLimit, s.queue("/", "file.plain").MaxRetries)
	require.True(t, s.queue("/", "file.plain").DeadLetter.Discard)
}

func TestPoliciesFollowTheFile(t *testing.T) {
	dir := t.TempDir()
	topology := []string{`queues {"name":"file","arguments":{"x-max-length":50}}`, `exchanges {"name":"file","type":"fanout"}`}
	with := func(definition string) string { return file(append(topology, policy("", definition))...) }
	s := serve(t, with(`{"max-length":10,"dead-letter-exchange":"a","alternate-exchange":"a"}`), bourse.Options{Dir: dir}, amqp.Options{})
	require.NoError(t, s.Main().Broker.Declare(ctx, bourse.Queue{Name: "go", MaxMessages: 99}))
	has := func(length int64, target string) {
		t.Helper()
		for _, name := range []string{"file", "client"} {
			s.answers("admin / queue "+name+" x-max-length=50; exchange "+name, "ok")
			require.Equal(t, length, s.queue("/", name).MaxMessages, name)
			require.Equal(t, target, s.queue("/", name).DeadLetter.Exchange, name)
			x, _ := inspect.Exchange(t, s.Main().Broker, name)
			require.Equal(t, target, x.Alternate, name)
		}
		require.EqualValues(t, 99, s.queue("/", "go").MaxMessages)
	}
	has(10, "a")
	tuned := s.queue("/", "client")
	tuned.Concurrency = 3
	require.NoError(t, s.Main().Broker.Update(ctx, tuned))
	s.reload(with(`{"max-length":70,"dead-letter-exchange":"b","alternate-exchange":"b"}`))
	has(50, "b")
	require.Contains(t, s.logged(), "no policy is applied to queue 'go'")
	s.reload(file(topology...))
	has(50, "")
	s.reload(with(`{"max-length":5,"dead-letter-exchange":"c","alternate-exchange":"c"}`))
	has(5, "c")
	s.answers("admin / publish - file times=2", "2 confirmed")
	s.stop()

	s = serve(t, file(), bourse.Options{Dir: dir}, amqp.Options{})
	has(50, "")
	require.Equal(t, 3, s.queue("/", "client").Concurrency, "no policy can set it, so it stays")
	s.reload(file(`queues {"name":"file","arguments":{"x-max-length":1}}`))
	require.Contains(t, s.logged(), "inequivalent arg 'x-max-length' for queue 'file'")
	s.answers("admin / publish - file; count file", "3 messages")
}

func TestNewByteLimitSparesTheBacklog(t *testing.T) {
	const q = `queues {"name":"q"}`
	s := serve(t, file(q), bourse.Options{}, amqp.Options{})
	s.answers("admin / publish - q times=5", "5 confirmed")
	s.reload(file(q, policy("q", `{"max-length-bytes":10,"max-length":9}`)))
	require.EqualValues(t, 10, s.queue("/", "q").MaxBytes)
	s.answers("admin / publish - q; count q", "6 messages") // their bodies are empty
}

func TestPolicyDeadLettersEveryPublish(t *testing.T) {
	s := serve(t, file(`queues {"name":"q"}`, `queues {"name":"dead"}`), bourse.Options{}, amqp.Options{})
	const refusing = `{"max-length":0,"overflow":"reject-publish-dlx","dead-letter-exchange":"","dead-letter-routing-key":"dead"}`
	s.reload(file(policy("q", refusing)))
	_, err := s.Main().Broker.Enqueue(ctx, "q", bourse.Message{})
	require.ErrorIs(t, err, bourse.ErrQueueFull)
	require.EqualValues(t, 1, brokertest.Stats(t, s.Main().Broker, "q").Dead)
}

func TestEarlierImportAndNewerArguments(t *testing.T) {
	s := serve(t, file(), bourse.Options{}, amqp.Options{})
	require.NoError(t, s.Main().Broker.Declare(ctx, bourse.Queue{Name: "q"}, bourse.Exchange{Name: "x", Kind: bourse.ConsistentHash}))
	s.reload(file(`queues {"name":"q","arguments":{"x-queue-type":"quorum"}}`,
		`exchanges {"name":"x","type":"x-consistent-hash","arguments":{"hash-header":"id"}}`))
	require.True(t, s.queue("/", "q").QuorumPriorities)
	require.Contains(t, s.logged(), "inequivalent arg 'hash-header' for exchange 'x'")
}

func TestClientRemovesABindingOfTheFile(t *testing.T) {
	const bound = `bindings {"source":"amq.fanout","destination":"q","destination_type":"queue","routing_key":"","arguments":`
	s := serve(t, file(`queues {"name":"q"}`, bound+`{"a":1}}`, bound+`{"a":"b"}}`), bourse.Options{}, amqp.Options{})
	var exported strings.Builder
	_, err := admin.ExportDefinitions(s.Main().Broker, &exported, "/")
	require.NoError(t, err)
	_, err = admin.ImportDefinitions(ctx, s.Main().Broker, strings.NewReader(exported.String()), "/")
	require.NoError(t, err)
	s.answers("admin / unbind q amq.fanout a=1; publish amq.fanout k; count q", "1 messages")
	s.answers("admin / unbind q amq.fanout a=b; publish amq.fanout k; count q", "1 messages")
}

func TestPolicyTTLAppliesToLaterMessages(t *testing.T) {
	clock, dir := bourse.NewTestClock(time.Now()), t.TempDir()
	const q = `queues {"name":"q"}`
	s := serve(t, file(q), bourse.Options{Dir: dir, Clock: clock}, amqp.Options{})
	after := func(d time.Duration, want string) {
		t.Helper()
		clock.Advance(d)
		brokertest.Barrier(t, s.Main().Broker, clock)
		s.answers("admin / count q", want+" messages")
	}
	s.answers("admin / publish - q times=2", "2 confirmed")
	holder := s.connect("admin", "/")
	require.Equal(t, "ok", holder.run("get q"))
	clock.Advance(time.Hour)
	s.reload(file(q, policy("q", `{"message-ttl":60000}`)))
	holder.close()
	s.answers("admin / publish - q; count q", "3 messages")
	after(time.Minute, "2")
	s.answers("admin / publish - q; count q", "3 messages")
	s.stop()

	s = serve(t, file(q), bourse.Options{Dir: dir, Clock: clock}, amqp.Options{})
	s.answers("admin / publish - q; count q", "4 messages")
	after(time.Minute, "3") // as in RabbitMQ, a TTL outlasts its policy

	byOperator := s.queue("/", "q")
	byOperator.TTL = time.Hour
	require.NoError(t, s.Main().Broker.Update(ctx, byOperator))
	after(0, "1")
}

func TestCatchAllPolicyBoundsEveryQueue(t *testing.T) {
	text := file(`exchanges {"name":"dlx","type":"fanout"}`, `queues {"name":"q"}`, `queues {"name":"dead"}`,
		policy(".*", `{"max-length":2,"dead-letter-exchange":"dlx"}`))
	for _, discard := range []bool{false, true} {
		s := serve(t, text, bourse.Options{}, amqp.Options{Discard: discard})
		settled := func(queue string, dead uint64) (stats bourse.QueueStats) {
			testenv.Until(t, func() bool {
				stats = brokertest.Stats(t, s.Main().Broker, queue)
				return stats.Dead == dead && stats.Dying == 0
			})
			return stats
		}
		s.answers("admin / publish - q times=5", "5 confirmed") // the exchange has no binding yet
		parked := 3 - settled("q", 3).Discarded
		require.Equal(t, discard, parked == 0)
		s.answers("admin / bind dead dlx; publish - q times=9", "9 confirmed")
		require.EqualValues(t, 7, settled("dead", 7).Discarded)
		require.EqualValues(t, parked, brokertest.Stats(t, s.Main().Broker, bourse.ParkingQueue).Ready)
	}
}

// Without a definitions file, nothing but the listener's monitor updates the queue.
func TestDiscardReachesExistingQueues(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{},
		bourse.Queue{Name: "client", DeadLetter: bourse.DeadLetter{Exchange: "x"}, Note: amqpnote.Note{Type: "classic"}.String()},
		bourse.Queue{Name: "imported", DeadLetter: bourse.DeadLetter{Exchange: "x"}, Note: amqpnote.Note{Imported: true}.String()},
		bourse.Queue{Name: "by Go", DeadLetter: bourse.DeadLetter{Exchange: "x"}})
	discards := func(name string) bool {
		q, _ := inspect.Queue(t, b, name)
		return q.DeadLetter.DiscardUnroutable
	}
	for _, discard := range []bool{true, false} {
		server, err := amqp.NewServer(b, amqp.Options{Discard: discard, Login: amqp.Users(map[string]string{"u": "p"})})
		require.NoError(t, err)
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		go server.Serve(l) // ends with Shutdown
		require.Equal(t, "ok", ask(t, l.Addr().String(), "u:p / login"), "the first client starts the monitor")
		testenv.Until(t, func() bool { return discards("client") == discard && discards("imported") == discard })
		require.False(t, discards("by Go"))
		server.Shutdown(ctx)
	}
}

func TestFileTakesOverAnEarlierImport(t *testing.T) {
	dir, text := t.TempDir(), file(`queues {"name":"q"}`, policy("q", `{"max-length":4}`))
	b := brokertest.Open(t, bourse.Options{Dir: dir})
	_, err := admin.ImportDefinitions(ctx, b, strings.NewReader(text), "")
	require.NoError(t, err)
	require.NoError(t, b.Close())

	s := serve(t, text, bourse.Options{Dir: dir}, amqp.Options{Discard: true})
	q := s.queue("/", "q")
	require.Equal(t, []any{bourse.NoLimit, true, int64(4)}, []any{q.MaxRetries, q.DeadLetter.Discard, q.MaxMessages})
	s.answers("admin / queue q", "ok")
	s.reload(file(`queues {"name":"q"}`))
	require.Zero(t, s.queue("/", "q").MaxMessages)
}

// The program that adds the limit knows nothing of StrictLimits, and repeats its call.
func TestByteLimitFromGoSparesTheBacklog(t *testing.T) {
	s := serve(t, file(`queues {"name":"q"}`, `queues {"name":"r"}`), bourse.Options{}, amqp.Options{})
	for _, name := range []string{"q", "r"} {
		s.answers("admin / publish - "+name+" times=5", "5 confirmed")
	}
	q, r := s.queue("/", "q"), s.queue("/", "r")
	for _, limited := range []*bourse.Queue{&q, &r} {
		limited.MaxBytes = 100
		limited.Overflow = bourse.DropHead
	}
	for range 2 {
		require.NoError(t, s.Main().Broker.Update(ctx, q))
		_, err := s.Main().Broker.Reconcile(ctx, bourse.ReconcileOptions{}, r)
		require.NoError(t, err)
	}
	s.answers("admin / publish - q; count q", "6 messages")
	s.answers("admin / publish - r; count r", "6 messages")
}
