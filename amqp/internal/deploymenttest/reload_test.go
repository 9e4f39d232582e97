package deploymenttest

// Goal: a reload applies to open connections, deletes no data, and changes nothing if the file is bad. Method: clients stay connected to a
// deployment while its file is replaced.

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/server/deployment"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func requireClosed(t *testing.T, c *client, reason string) {
	t.Helper()
	require.Regexp(t, "^320 .*"+reason, c.run("count q"))
}

func TestReloadReachesOpenConnections(t *testing.T) {
	const q = `queues {"name":"q"}`
	all := func(name string) string { return allowed(name, "/", ".*", ".*", ".*") }
	s := serve(t, file(q, user("gone", ""), all("gone"), user("moved", ""), all("moved"), user("reader", ""), all("reader"),
		user("writer", "impersonator"), all("writer"), user("late", ""), allowed("late", "/", "", "", "")),
		bourse.Options{}, amqp.Options{})
	clients := map[string]*client{}
	for _, name := range strings.Fields("admin gone moved reader writer late") {
		clients[name] = s.connect(name, "/")
	}
	relay := s.connect("writer", "/")
	require.Equal(t, "1 confirmed", relay.run("publish - q user-id=admin"))
	require.Equal(t, "0 messages", clients["gone"].run("get q; count q"))
	require.Equal(t, "ok", clients["reader"].run("queue own; consume own"))

	s.reload(file(q, all("gone"), user("moved", ""), user("reader", ""), allowed("reader", "/", ".*", ".*", "^q$"),
		user("writer", ""), allowed("writer", "/", "", "default", ""), user("late", ""), all("late")))
	requireClosed(t, clients["gone"], "revoked")
	requireClosed(t, clients["moved"], "revoked")
	requireClosed(t, clients["reader"], "read access to queue 'own'")
	require.Regexp(t, "^403 ", clients["writer"].run("purge q"))
	require.Regexp(t, "^406 .*user_id", relay.run("publish - q user-id=admin"))
	require.Equal(t, "ok", clients["late"].run("queue mine"))
	testenv.Until(t, func() bool { return clients["admin"].run("count q") == "1 messages" }, "the requeue")
	s.answers("gone / login", "403")
	s.answers("moved / login", "530")
}

func binding(exchange, queue string) string {
	return fmt.Sprintf(`bindings {"source":%q,"destination":%q,"destination_type":"queue","routing_key":""}`, exchange, queue)
}

// routes lists the queues and their bindings, as "queue" and "exchange>queue".
func (s *site) routes() string {
	var all []string
	for _, d := range inspect.Declarations(s.t, s.Main().Broker) {
		if q, ok := d.(bourse.Queue); ok && q.Name != bourse.ParkingQueue {
			all = append(all, q.Name)
		} else if b, ok := d.(bourse.Binding); ok {
			all = append(all, b.Exchange+">"+b.Queue)
		}
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

func TestReloadAppliesOnlyTheChange(t *testing.T) {
	entries := []string{
		`queues {"name":"a"}`, `queues {"name":"b"}`, `queues {"name":"c"}`, `queues {"name":"d"}`, policy("^a", `{"max-length":5}`),
		`exchanges {"name":"x","type":"fanout"}`, `exchanges {"name":"y","type":"fanout"}`,
		binding("x", "a"), binding("x", "b"), binding("x", "c"), binding("y", "b"), binding("x", "d"),
	}
	dir := t.TempDir()
	s := serve(t, file(entries...), bourse.Options{Dir: dir}, amqp.Options{})
	add := func(more ...string) {
		entries = append(entries, more...)
		s.reload(file(entries...))
	}
	s.answers("admin / unbind a x; delete-queue b; delete-queue c; delete-queue d; delete-exchange y", "ok")
	raised := s.queue("/", "a")
	raised.MaxMessages = 50
	require.NoError(t, s.Main().Broker.Update(ctx, raised))

	add(user("ann", ""), allowed("ann", "/", "", "", ""))
	s.answers("ann / login", "ok")
	require.Equal(t, "a", s.routes())
	add(`queues {"name":"new"}`, binding("x", "new"), policy("^new", `{"max-length":1}`))
	require.Equal(t, "a new x>new", s.routes())
	add(binding("amq.fanout", "b"))
	require.Equal(t, "a amq.fanout>b b new x>b x>new", s.routes(), "a new binding brings back its queue, but not the exchange y")
	entries[2] = `queues {"name":"c","arguments":{"x-max-priority":3}}`
	add()
	require.Equal(t, "a amq.fanout>b b c new x>b x>c x>new", s.routes(), "a changed entry is created")
	require.EqualValues(t, 50, s.queue("/", "a").MaxMessages, "its policy has not changed")

	const whole = "a amq.fanout>b b c d new x>a x>b x>c x>d x>new y>b"
	require.NoError(t, s.ReloadAll(ctx, []byte(file(entries...))))
	require.Equal(t, whole, s.routes())
	require.EqualValues(t, 5, s.queue("/", "a").MaxMessages)
	s.answers("admin / unbind a x; delete-queue b", "ok")
	s.stop()
	require.Equal(t, whole, serve(t, file(entries...), bourse.Options{Dir: dir}, amqp.Options{}).routes())
}

func TestChangeThatHasWaitedIsNotLost(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{})
	root, outage := brokertest.WithOutage(b)
	d, err := deployment.Open(ctx, read(t, file(), deployment.Scope{}), root, deployment.Options{})
	require.NoError(t, err)
	defer d.Close()
	outage.Topology.Store(true)
	require.NoError(t, d.Reload(ctx, []byte(file(`queues {"name":"q"}`))))
	require.NoError(t, d.Reload(ctx, []byte(file(`queues {"name":"q"}`, user("ann", "")))))
	exists := func() bool {
		_, ok := inspect.Queue(t, b, "q")
		return ok
	}
	require.False(t, exists())
	outage.Topology.Store(false)
	testenv.Until(t, exists)
}

func TestVHostsComeAndGo(t *testing.T) {
	names := []string{"shop", "Shop", "a/b", "..", "größe", strings.Repeat("X", 255)}[:testenv.Size(2, 6)]
	var entries []string
	for _, name := range names {
		entries = append(entries, allowed("admin", name, ".*", ".*", ".*"), `queues {"name":"q","vhost":"`+name+`"}`)
	}
	dir := t.TempDir()
	s := serve(t, file(), bourse.Options{Dir: dir}, amqp.Options{})
	s.answers("admin shop login", "530 NOT_ALLOWED - vhost shop not found")
	s.reload(file(entries...))
	for _, name := range names {
		s.answers("admin "+name+" publish - q; count q", "1 messages")
	}
	s.answers("admin / count q", "404")

	c := s.connect("admin", "shop")
	s.reload(file(entries[2:]...))
	requireClosed(t, c, "shop")
	s.answers("admin shop login", "530")
	require.Regexp(t, `not in the definitions.* vhost=shop `, s.logged())
	s.stop()

	s = serve(t, file(entries...), bourse.Options{Dir: dir}, amqp.Options{})
	for _, name := range names {
		s.answers("admin "+name+" count q", "1 messages")
	}
}

func TestBadReloadChangesNothing(t *testing.T) {
	dir := t.TempDir()
	s := serve(t, file(`queues {"name":"q"}`, user("ann", ""), allowed("ann", "/", "", "", "q")), bourse.Options{Dir: dir, MaxQueues: 4},
		amqp.Options{})
	c := s.connect("ann", "/")
	require.NoError(t, os.MkdirAll(deployment.DirOf(dir, "foreign"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(deployment.DirOf(dir, "foreign"), "letter.txt"), nil, 0o600))
	digest, declared := s.Config().Digest, inspect.Declarations(t, s.Main().Broker)
	// Each file also removes ann, and adds a queue and a policy.
	bad := func(entries ...string) string {
		return file(append(entries, `queues {"name":"new"}`, policy("", `{"max-length":1}`))...)
	}
	for want, text := range map[string]string{
		"not JSON":               bad()[:100],
		"cannot be matched":      bad(allowed("admin", "z", "^(?!secret", "", "")),
		"restricts the routing":  bad(`topic_permissions {"user":"admin","exchange":"x","write":"^a","read":".*"}`),
		"definition.message-ttl": bad(policy("unused", `{"message-ttl":-1}`)),
		`host "z": invalid arg`:  bad(`queues {"name":"q","vhost":"z","durable":false,"arguments":{"x-queue-type":"quorum"}}`),
		`host "z": reconcile`:    bad(`queues {"name":"q","vhost":"z"}`, `queues {"name":"q","vhost":"z","auto_delete":true}`),
		"listed twice":           bad(`queues {"name":"q","vhost":"z"}`, `queues {"name":"q","vhost":"z","durable":false}`),
		`host "foreign"`:         bad(`queues {"name":"q","vhost":"foreign"}`),
		"the limit is 4 queues":  bad(`queues {"name":"a"}`, `queues {"name":"b"}`, `queues {"name":"c"}`),
	} {
		require.ErrorContains(t, s.Reload(ctx, []byte(text)), want)
		require.Equal(t, digest, s.Config().Digest)
		require.Equal(t, declared, inspect.Declarations(t, s.Main().Broker))
		require.Len(t, s.VHosts(), 1)
		require.Equal(t, "empty", c.run("get q"))
	}
}

func TestVHostsShareTheMemoryLimit(t *testing.T) {
	const limit = 16 << 20
	s := serve(t, file(allowed("admin", "shop", ".*", ".*", ".*")), bourse.Options{MemoryLimit: limit}, amqp.Options{})
	for _, v := range s.VHosts() {
		require.NoError(t, v.Broker.Declare(ctx, bourse.Queue{Name: "q", Transient: true}))
	}
	m := bourse.Message{RoutingKey: "q", Body: make([]byte, 512<<10)}
	fill := func(b *bourse.Broker) (n int) {
		for ; n < 64; n++ {
			confirm, err := b.TryPublish(ctx, m)
			if err != nil {
				require.ErrorIs(t, err, bourse.ErrMemoryFull)
				break
			}
			require.NoError(t, confirm.Wait(ctx))
		}
		return n
	}
	root, shop := s.VHost("/").Broker, s.VHost("shop").Broker
	first := fill(shop)
	require.Greater(t, first*len(m.Body), limit/3, "the share of a queue is half of what all virtual hosts leave")
	require.LessOrEqual(t, (first+fill(root))*len(m.Body), limit)
	alarm := regexp.MustCompile(`memory limit is reached.* vhost=shop queue=q queue_bytes=\d{7} `)
	testenv.Until(t, func() bool { return alarm.MatchString(s.logged()) })

	waiting := make(chan error, 1)
	go func() { waiting <- root.Publish(ctx, m) }() // ends when there is room; awaited below
	testenv.Until(t, func() bool { return inspect.Stats(t, root).Memory.Waiters == 1 })
	_, err := shop.Purge(ctx, "q")
	require.NoError(t, err)
	testenv.Within("the publish", func() { require.NoError(t, <-waiting) })
}
