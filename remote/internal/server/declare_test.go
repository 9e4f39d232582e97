package server

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/tagged"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// Goal: clients and servers that know different settings work together, and neither clears what it cannot see.

func storedQueue(t *testing.T, b *bourse.Broker, name string) bourse.Queue {
	q, err := b.QueueContext(t.Context(), name)
	require.NoError(t, err)
	return q
}

func mustAsk[A, R any](c *guardedClient, call protocol.Call[A, R], args A) R {
	c.Helper()
	result, err := ask(c, call, args)
	require.NoError(c, err)
	return result
}

func TestAnOlderClientKeepsTheSettingsThatItCannotSee(t *testing.T) {
	tagged.Concurrency(t)
	for version, announced := range map[byte][]string{4: clientOfA4fbc666, 5: protocol.ClientFeatures()} {
		for _, q := range []bourse.Queue{
			{Name: "a", StrictLimits: true, MaxBytes: 99, ZeroMessages: true, DeadLetterRefused: true, QuorumPriorities: true},
			{Name: "a", StrictLimits: true, ZeroBytes: true, Overflow: bourse.DropHead, Shards: 2},
		} {
			withClientOfFeatures(t, announced, func(c *guardedClient) {
				q.GroupMaxMessages = 3
				q.Concurrency = 4
				require.NoError(c, c.b.Declare(c.Context(), q))
				want := storedQueue(c.T, c.b, "a")
				encoded := mustAsk(c, protocol.Topology, protocol.TopologyQuery{}).Encoded
				require.Equal(c, version, encoded[0])
				seen, err := topology.Decode(encoded)
				require.NoError(c, err)
				def, _ := seen.Named("a")
				withRetries := func(n int) []model.Declaration {
					want.MaxRetries = n
					def.MaxRetries = n
					return []model.Declaration{def.Settings}
				}
				mustAsk(c, protocol.Update, protocol.Declarations{All: withRetries(4)})
				require.Equal(c, want, storedQueue(c.T, c.b, "a"))
				mustAsk(c, protocol.Reconcile, protocol.Reconciling{All: withRetries(5)})
				require.Equal(c, want, storedQueue(c.T, c.b, "a"))
				mustAsk(c, protocol.Declare, protocol.Declarations{All: withRetries(5)})
				mustAsk(c, protocol.Check, protocol.Declarations{All: withRetries(5)})
				_, err = ask(c, protocol.Check, protocol.Declarations{All: withRetries(6)})
				require.ErrorIs(c, err, bourse.ErrPrecondition)
			})
		}
	}
}

func TestJobQueueWithAnOlderAndACurrentServer(t *testing.T) {
	older := features
	defer func() { features = older }()
	tagged.Concurrency(t)
	for want, announced := range map[int][]string{0: older, tagged.JobQueue: protocol.ServerFeatures()} {
		features = announced
		brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{bourse.Queue{Name: "updated"}}, func(t *testing.T, b *bourse.Broker) {
			var logged bytes.Buffer
			c := clientOf(t, b, slog.New(slog.NewTextHandler(&logged, nil)))
			defer func() { require.NoError(t, c.Close()) }()
			require.NoError(t, c.Declare(t.Context(), bourse.JobQueue("declared")))
			require.NoError(t, c.Update(t.Context(), bourse.JobQueue("updated")))
			_, err := c.Reconcile(t.Context(), bourse.ReconcileOptions{}, bourse.JobQueue("reconciled"))
			require.NoError(t, err)
			for _, name := range []string{"declared", "updated", "reconciled"} {
				require.NoError(t, c.CheckContext(t.Context(), bourse.JobQueue(name)))
				require.Equal(t, want, storedQueue(t, c, name).Concurrency, name)
			}
			require.Equal(t, want == 0, strings.Contains(logged.String(), "settings=[Concurrency]"))

			// A chosen value reaches the server, which refuses a field that it really does not know.
			for _, chosen := range []int{9, 0} {
				require.NoError(t, c.Update(t.Context(), bourse.Queue{Name: "updated", Concurrency: chosen}))
				require.Equal(t, chosen, storedQueue(t, b, "updated").Concurrency)
			}
		})
	}
}
