package deploymenttest

// Goal: the queues of subscribers that an export happens to contain cannot block publishers, and still serve a subscriber that returns.
// Method: more than the memory limit is published to them.

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestTemporaryQueuesOfAFile(t *testing.T) {
	text := file(`exchanges {"name":"events","type":"fanout","durable":false}`, `queues {"name":"lasting"}`,
		`queues {"name":"gone","durable":false,"auto_delete":true}`, binding("events", "gone"),
		`queues {"name":"idle","durable":false}`, binding("events", "idle"))
	opts := bourse.Options{Dir: t.TempDir(), MemoryLimit: 8 << 20}
	s := serve(t, text, opts, amqp.Options{})
	require.Regexp(t, `(?s)temporary queue.*gone.*temporary queue.*idle`, s.logged())
	require.NotContains(t, s.logged(), "lasting")
	for range 20 {
		confirm, err := s.Main().Broker.TryPublish(ctx, bourse.Message{Exchange: "events", Body: make([]byte, 512<<10)})
		require.NoError(t, err)
		require.NoError(t, confirm.Wait(ctx))
	}
	s.stop()

	s = serve(t, text, opts, amqp.Options{})
	require.NotContains(t, s.logged(), "inequivalent")
	for _, forClients := range []bool{false, true} {
		_, err := admin.DefinitionsOptions{AMQP: forClients}.Import(ctx, s.Main().Broker, strings.NewReader(text))
		require.NoError(t, err, "the same file can still be imported")
	}
	s.answers("admin / queue idle", "406")
	s.answers("admin / queue idle transient; queue gone transient auto-delete; publish events -; count gone", "21 messages")
	s.answers("admin / purge gone; consume gone", "ok")
	testenv.Until(t, func() bool { return strings.HasPrefix(ask(t, s.address, "admin / count gone"), "404") })
}
