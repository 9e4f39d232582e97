package api_test

// Goal: a durable step, or a handler behind an inbox, that outlasts its delivery and succeeds runs once, and stands for no other run.
// Method: as in late_return_test.go.

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

const afterDelivery = 2*slowDeadline + 10*time.Second

var lateKind = bourse.Kind[int]{Name: "slow", Queue: "q", Defaults: bourse.Message{ID: "job"}}

// lateStep is a step that outlasts its delivery. Its value is the number of its call.
func lateStep(ctx context.Context, r *durable.Run, name string, calls *atomic.Int32) (int32, error) {
	return durable.Step(ctx, r, name, func(context.Context) (int32, error) {
		n := calls.Add(1)
		time.Sleep(afterDelivery)
		return n, nil
	})
}

func TestSlowStepRunsOnce(t *testing.T) {
	withSlowQueue(t, 0, func(t *testing.T, b *bourse.Broker, work func(bourse.Handler)) {
		var calls atomic.Int32
		work(bourse.Mux(lateKind.Handle(bourse.WithResult(durable.ResultHandler(
			func(ctx context.Context, r *durable.Run, round int) (values [2]int32, err error) {
				for i, name := range []string{"a", "b"} {
					values[i], err = lateStep(ctx, r, name, &calls)
					if err != nil {
						return values, err
					}
				}
				if round == 0 {
					err = durable.Continue(ctx, r, 1)
				}
				return values, err
			})))))
		_, err := lateKind.Enqueue(ctx, b, 0)
		require.NoError(t, err)
		brokertest.Elapse(8 * afterDelivery)
		s := slowJobStatus(t, b)
		require.Equal(t, []any{bourse.JobDone, "[3,4]", int32(4)}, []any{s.State, string(s.Result), calls.Load()})
	})
}

func TestLateStepIsNotTakenForAnotherRun(t *testing.T) {
	start := func(t *testing.T, b *bourse.Broker, work func(bourse.Handler)) *atomic.Int32 {
		calls := new(atomic.Int32)
		work(bourse.Mux(lateKind.Handle(durable.Handler(func(ctx context.Context, r *durable.Run, _ int) error {
			_, err := lateStep(ctx, r, "a", calls)
			return err
		}))))
		_, err := lateKind.Enqueue(ctx, b, 0)
		require.NoError(t, err)
		return calls
	}
	t.Run("dead and replayed", func(t *testing.T) {
		withSlowQueue(t, bourse.NoRetry, func(t *testing.T, b *bourse.Broker, work func(bourse.Handler)) {
			calls := start(t, b, work)
			brokertest.Elapse(2 * afterDelivery)
			require.Equal(t, bourse.JobDead, slowJobStatus(t, b).State)
			_, err := b.Replay(ctx, bourse.ParkingQueue, bourse.ReplayOptions{})
			require.NoError(t, err)
			brokertest.Elapse(2 * afterDelivery)
			require.EqualValues(t, 2, calls.Load())
		})
	})
	t.Run("aborted and enqueued again", func(t *testing.T) {
		withSlowQueue(t, 0, func(t *testing.T, b *bourse.Broker, work func(bourse.Handler)) {
			calls := start(t, b, work)
			brokertest.Elapse(afterDelivery - 5*time.Second)
			require.NoError(t, b.Abort(ctx, "q", "job"))
			brokertest.Elapse(time.Minute)
			require.Equal(t, bourse.JobCancelled, slowJobStatus(t, b).State)
			_, err := lateKind.Enqueue(ctx, b, 0)
			require.NoError(t, err)
			brokertest.Elapse(3 * afterDelivery)
			require.Equal(t, []any{bourse.JobDone, int32(2)}, []any{slowJobStatus(t, b).State, calls.Load()})
		})
	})
}

func TestSlowSuccessBehindAnInboxRunsOnce(t *testing.T) {
	q := bourse.Queue{
		Name: "q", AckDeadline: slowDeadline, Status: bourse.StatusMemory{Window: time.Hour}, Inbox: bourse.InboxMemory{Window: time.Hour},
	}
	brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{q}, func(t *testing.T, b *bourse.Broker) {
		inbox, err := b.InboxContext(ctx, "q")
		require.NoError(t, err)
		var runs atomic.Int32
		_, err = b.StartWork(ctx, "q", inbox.Handle(func(_ context.Context, d *bourse.Delivery) error {
			runs.Add(1)
			_ = d.SetResult([]byte("7"))
			time.Sleep(afterDelivery)
			return nil
		}), bourse.WorkOptions{})
		require.NoError(t, err)
		job := bourse.Message{RoutingKey: "q", ID: "job"}
		require.NoError(t, b.Publish(ctx, job))
		brokertest.Elapse(3 * afterDelivery)
		s := slowJobStatus(t, b)
		require.Equal(t, []any{bourse.JobDone, "7", int32(1)}, []any{s.State, string(s.Result), runs.Load()})
		require.NoError(t, b.Publish(ctx, job))
		brokertest.Elapse(3 * afterDelivery)
		require.EqualValues(t, 1, runs.Load(), "the inbox has the ID")
	})
}
