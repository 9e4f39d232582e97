package api_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/tagged"
)

// Goal: JobQueue can gain a setting. Programs keep starting, and existing queues stay as they are.

func storedQueue(t *testing.T, b *bourse.Broker) bourse.Queue {
	q, err := b.QueueContext(t.Context(), "q")
	require.NoError(t, err)
	return q
}

func TestJobQueueGainsASetting(t *testing.T) {
	tagged.Concurrency(t)
	values := []int{0, tagged.JobQueue, 9, tagged.Off}
	brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{bourse.JobQueue("q")}, func(t *testing.T, b *bourse.Broker) {
		require.Equal(t, tagged.JobQueue, storedQueue(t, b).Concurrency)
		for _, have := range values {
			for _, declared := range values {
				q := bourse.JobQueue("q")
				q.Concurrency = have
				require.NoError(t, b.Update(t.Context(), q))
				q.Concurrency = declared
				open := declared == 0 || declared == tagged.JobQueue
				matches := open || declared == have || declared == tagged.Off && have == 0
				for _, err := range []error{b.Declare(t.Context(), q), b.CheckContext(t.Context(), q)} {
					if matches {
						require.NoError(t, err)
					} else {
						require.ErrorContains(t, err, fmt.Sprintf("Concurrency is %d, declared %d; use Reconcile", have, declared))
					}
				}
				require.Equal(t, have, storedQueue(t, b).Concurrency)

				changes, err := b.Reconcile(t.Context(), bourse.ReconcileOptions{}, q)
				require.NoError(t, err)
				require.Equal(t, matches, len(changes) == 0)
				q.MaxRetries = 3
				_, err = b.Reconcile(t.Context(), bourse.ReconcileOptions{}, q)
				require.NoError(t, err)
				want := declared
				if open {
					want = have
				}
				require.Equal(t, want, storedQueue(t, b).Concurrency, "it had %d, and %d was declared", have, declared)
			}
		}
	})
}

func TestAConflictNamesItsRemedy(t *testing.T) {
	hourly := bourse.Schedule{Name: "s", Every: time.Hour, Message: bourse.Message{RoutingKey: "q"}}
	ds := []bourse.Declaration{bourse.Queue{Name: "q"}, bourse.Exchange{Name: "x"}, hourly}
	brokertest.Bubble(t, bourse.Options{}, ds, func(t *testing.T, b *bourse.Broker) {
		for want, d := range map[string]bourse.Declaration{
			"MaxRetries is 20, declared 1; use Reconcile":          bourse.Queue{Name: "q", MaxRetries: 1},
			"Reconcile cannot change Shards, so delete the queue":  bourse.Queue{Name: "q", MaxRetries: 1, Shards: 2},
			`Alternate is "", declared "y"; use Reconcile`:         bourse.Exchange{Name: "x", Alternate: "y"},
			"Reconcile cannot change Kind, so delete the exchange": bourse.Exchange{Name: "x", Kind: bourse.Topic},
			"Every is 1h0m0s, declared 1m0s; use Reconcile":        bourse.Schedule{Name: "s", Every: time.Minute, Message: hourly.Message},
		} {
			require.ErrorContains(t, b.Declare(t.Context(), d), want)
		}
		twice := b.Declare(t.Context(), bourse.Queue{Name: "r"}, bourse.Queue{Name: "r", MaxRetries: 1})
		require.NotContains(t, twice.Error(), "Reconcile")
	})
}

func TestReconcileKeepsTheImpliedSettingsOfAnAMQPQueue(t *testing.T) {
	ds := []bourse.Declaration{bourse.Queue{Name: "q", Note: "n", MaxBytes: 99, StrictLimits: true, QuorumPriorities: true}}
	brokertest.Bubble(t, bourse.Options{}, ds, func(t *testing.T, b *bourse.Broker) {
		want := storedQueue(t, b)
		want.MaxRetries = 3
		q := bourse.Queue{Name: "q", MaxBytes: 99, MaxRetries: 3}
		changes, err := b.Reconcile(t.Context(), bourse.ReconcileOptions{}, q)
		require.NoError(t, err)
		fields := []bourse.FieldDiff{{Field: "MaxRetries", Have: "20", Want: "3"}}
		require.Equal(t, []bourse.Change{{Kind: bourse.ChangeUpdate, Declaration: q, Fields: fields}}, changes)
		require.Equal(t, want, storedQueue(t, b))
	})
}
