package deploymenttest

// Goal: a reload applies to open connections, deletes no data, and changes nothing if the file is bad. Method: clients stay connected to a
// deployment while its file is replaced.

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/deployment"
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
		`host "z": reconcile`:    bad(`queues {"name":"q","vhost":"z"}`, `queues {"name":"q","vhost":"z","durable":false}`),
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
	s := serve(t, file(`queues {"name":"q","durable":false}`, `queues {"name":"q","vhost":"shop","durable":false}`),
		bourse.Options{MemoryLimit: limit}, amqp.Options{})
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
	require.Greater(t, first*len(m.Body), limit*2/3, "one virtual host may use what the others leave")
	require.LessOrEqual(t, (first+fill(root))*len(m.Body), limit)

	waiting := make(chan error, 1)
	go func() { waiting <- root.Publish(ctx, m) }() // ends when there is room; awaited below
	testenv.Until(t, func() bool { return inspect.Stats(t, root).Memory.Waiters == 1 })
	_, err := shop.Purge(ctx, "q")
	require.NoError(t, err)
	testenv.Within("the publish", func() { require.NoError(t, <-waiting) })
}
