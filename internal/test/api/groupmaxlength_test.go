package api_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// Goal: Queue.GroupMaxMessages holds where time or another log is involved. internal/test/jobtest has the cases for all backends. Method:
// brokers in bubbles.

func backlogOfGroup(t *testing.T, b *bourse.Broker, group string) int {
	t.Helper()
	g, err := b.GroupStats(ctx, "q", group)
	require.NoError(t, err)
	return g.Backlog
}

func TestFullGroupBlocksNobody(t *testing.T) {
	q := bourse.Queue{Name: "q", MaxMessages: 3, Overflow: bourse.Block, GroupMaxMessages: 1}
	brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{q}, func(t *testing.T, b *bourse.Broker) {
		of := func(group string) bourse.Message { return bourse.Message{RoutingKey: "q", GroupID: group} }
		require.NoError(t, b.PublishBatch(ctx, []bourse.Message{of(""), of(""), of("full")}))
		require.ErrorIs(t, b.Publish(ctx, of("full")), bourse.ErrGroupFull, "it does not wait for the queue")
		batch, err := flow.NewBatch(b, flow.Flow{})
		require.NoError(t, err)
		kind := bourse.Kind[int]{Name: "k", Queue: "q", Defaults: bourse.Message{GroupID: "full"}}
		require.NoError(t, batch.Add(ctx, flow.NewJob(kind, 1)))
		require.ErrorIs(t, batch.Flush(ctx), bourse.ErrGroupFull, "and neither does a batch")

		first, second, other := b.PublishAsync(ctx, of("a")), b.PublishAsync(ctx, of("a")), b.PublishAsync(ctx, of("b"))
		synctest.Wait()
		require.Equal(t, 3, stats(t, b, "q").Waiting)
		_, err = b.Purge(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, first.Wait(ctx))
		require.ErrorIs(t, second.Wait(ctx), bourse.ErrGroupFull)
		require.NoError(t, other.Wait(ctx))
		require.EqualValues(t, 2, stats(t, b, "q").Rejected)
	})
}

// The running step holds the only slot of its group, so a refusal would last until the step has no retries left.
func TestStepAddsStepsToItsFullGroup(t *testing.T) {
	q := bourse.Queue{Name: "q", GroupMaxMessages: 1}
	brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{q}, func(t *testing.T, b *bourse.Broker) {
		kind := bourse.Kind[int]{Name: "k", Queue: "q", Defaults: bourse.Message{GroupID: "a"}}
		_, err := flow.Start(ctx, b, flow.Flow{Steps: []flow.Step{flow.NewStep("parent", kind, 1)}})
		require.NoError(t, err)
		synctest.Wait()
		parent := mustGet(t, b, "q")
		_, err = kind.Enqueue(ctx, b, 2)
		require.NoError(t, err)
		_, err = kind.Enqueue(ctx, b, 3)
		require.ErrorIs(t, err, bourse.ErrGroupFull)

		require.NoError(t, flow.Add(ctx, b, parent, flow.NewStep("child", kind, 4)))
		require.NoError(t, parent.AckSync(ctx))
		synctest.Wait()
		require.Equal(t, 2, backlogOfGroup(t, b, "a"))
	})
}

// A transient queue has a log of its own, which messages from the durable log reach by another command.
func TestFullGroupAndMessagesFromElsewhere(t *testing.T) {
	for _, transient := range []bool{false, true} {
		ds := []bourse.Declaration{
			bourse.Queue{Name: "q", GroupMaxMessages: 1, Transient: transient},
			bourse.Exchange{Name: "later", Delayed: true}, bourse.Binding{Exchange: "later", Queue: "q"},
		}
		brokertest.Bubble(t, bourse.Options{}, ds, func(t *testing.T, b *bourse.Broker) {
			m := bourse.Message{RoutingKey: "q", GroupID: "secret"}
			require.NoError(t, b.Publish(ctx, m))
			require.NoError(t, mustGet(t, b, "q").Reject(""))
			synctest.Wait()
			require.NoError(t, b.Publish(ctx, m))
			require.ErrorIs(t, b.Publish(ctx, m), bourse.ErrGroupFull)
			_, err := b.Replay(ctx, bourse.ParkingQueue, bourse.ReplayOptions{})
			require.NoError(t, err)
			require.NoError(t, b.Publish(ctx, bourse.Message{Exchange: "later", GroupID: m.GroupID, Headers: map[string]any{"x-delay": 5}}))
			require.NoError(t, b.Declare(ctx, bourse.Schedule{Name: "s", Every: time.Minute, Message: m}))
			brokertest.Elapse(time.Minute + time.Second)
			require.Equal(t, 3, backlogOfGroup(t, b, m.GroupID), "the replayed and the delayed message have arrived, but not the run")
			waiting := inspect.Stats(t, b).Schedules[0].Waiting
			require.Contains(t, waiting, "GroupMaxMessages")
			require.NotContains(t, waiting, m.GroupID)

			_, err = b.Purge(ctx, "q")
			require.NoError(t, err)
			brokertest.Elapse(30 * time.Second)
			require.Equal(t, 1, backlogOfGroup(t, b, m.GroupID))
		})
	}
}

func TestGroupMaxMessagesOutlastsARestart(t *testing.T) {
	dir, q := simulatedDir(t), bourse.Queue{Name: "q", GroupMaxMessages: 1}
	m := bourse.Message{RoutingKey: "q", GroupID: "a", Delay: time.Hour}
	b := open(t, bourse.Options{Dir: dir}, q)
	require.NoError(t, b.Publish(ctx, m))
	require.NoError(t, b.Close())
	b = open(t, bourse.Options{Dir: dir})
	require.ErrorIs(t, b.Publish(ctx, m), bourse.ErrGroupFull)
	q.GroupMaxMessages = 2
	require.ErrorContains(t, b.Declare(ctx, q), "GroupMaxMessages")
	_, err := b.Reconcile(ctx, bourse.ReconcileOptions{}, q)
	require.NoError(t, err)
	require.NoError(t, b.Publish(ctx, m))
	require.ErrorIs(t, b.Declare(ctx, bourse.Queue{Name: "r", GroupMaxMessages: -1}), bourse.ErrInvalid)
}
