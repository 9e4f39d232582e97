package cli

// Goal: clients and disconnect work through the HTTP API, a shared directory and a served address, and what a client says about itself
// stays text. Method: one broker that can be reached in all three ways, and a worker that holds a delivery.

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestClients(t *testing.T) {
	shared := sharing(t, filled(t))
	tcp := shared.listening(loopback(t), nil)
	web := testBroker{t: t, at: served(t, admin.Handler(shared.b, admin.Options{BehindLogin: true}))}
	require.Equal(t, "no clients\n", web.ok("clients"))
	for _, p := range []testBroker{web, shared, tcp} {
		worker := remoteWorker(t, tcp.at)
		_, err := worker.Subscribe(ctx, "jobs", bourse.SubscribeOptions{Prefetch: 1, Exclusive: true}) // so that it does not come back
		require.NoError(t, err)
		var out string
		testenv.Until(t, func() bool { out = p.ok("clients"); return regexp.MustCompile(` jobs +1 +1\n`).MatchString(out) })
		program := regexp.QuoteMeta(filepath.Base(os.Args[0]))
		row := regexp.MustCompile(`(?m)^(\S+) +worker +127\.0\.0\.1:\d+ +` + program + ` .* connected .* 1$`).FindStringSubmatch(out)
		require.NotNil(t, row, out)
		id := row[1]
		require.Regexp(t, `\n`+id+` +\S+ +jobs `, out)
		require.Contains(t, column(t, p.ok("clients", "-json"), "id"), id)

		require.Equal(t, "client "+id+" is disconnected\n", p.ok("disconnect", id))
		testenv.Until(t, func() bool { q, _ := inspect.QueueStats(t, shared.b, "jobs"); return q.Unacked == 0 })
		require.NotContains(t, p.ok("clients"), id)
		for _, wrong := range []string{id, "", "../queues/jobs"} {
			p.fails("there is no client", "disconnect", wrong)
		}
		require.NoError(t, worker.Close())
	}
	require.NoError(t, shared.b.Close())
	require.Equal(t, "no clients\n", shared.ok("clients"))
	shared.fails("there is no client", "disconnect", "1")
}

func TestClientsStayText(t *testing.T) {
	const odd = `"a\u001b[2J\u009b\n\tb\u202e"`
	p := answering(t, strings.ReplaceAll(`{"total": 1, "clients": [{"id": ODD, "name": ODD, "address": ODD, "program": ODD, "host": ODD,
		"consumers": [{"id": ODD, "queue": ODD}]}]}`, "ODD", odd))
	for out, lines := range map[string]int{p.ok("clients"): 5, p.ok("clients", "-json"): 1} {
		require.Equal(t, lines, strings.Count(out, "\n"), out)
		require.False(t, strings.ContainsFunc(out, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) }), "%q", out)
	}
}
