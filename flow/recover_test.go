package flow_test

// Goal: OnFailure never overlaps with a step, and never follows a failure that a power cut could undo; a retry survives a crash. Method: a
// broker on an in-memory file system, in a synctest bubble where time matters. internal/test/jobtest has what holds on every backend.

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/storage"
)

func openOnFS(t *testing.T, fs storage.FS, ds ...bourse.Declaration) *bourse.Broker {
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs})
	require.NoError(t, err)
	return brokertest.Open(t, bourse.Options{Engine: e}, ds...)
}

func TestOnFailureWaitsForAHandlerThatExtends(t *testing.T) {
	for _, auto := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			ctx := t.Context()
			b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q", AckDeadline: time.Minute})
			var charging, overlapped atomic.Bool
			_, err := b.StartWork(ctx, "q", func(_ context.Context, d *bourse.Delivery) error {
				if d.ID == "f/"+flow.OnFailure {
					overlapped.Store(charging.Load())
					return nil
				}
				charging.Store(true)
				defer charging.Store(false)
				for range 20 {
					time.Sleep(30 * time.Second)
					if !auto {
						_ = d.Extend(time.Minute)
					}
				}
				return nil
			}, bourse.WorkOptions{Concurrency: 2, AutoExtend: auto})
			require.NoError(t, err)
			_, err = flow.Start(ctx, b, flow.Flow{
				ID: "f", Timeout: time.Second, OnFailure: flow.NewJob(number, 0), Steps: []flow.Step{flow.NewStep("charge", number, 1)},
			})
			require.NoError(t, err)
			s, err := flow.Wait(ctx, b, "f")
			require.NoError(t, err)
			time.Sleep(time.Hour)
			require.False(t, overlapped.Load())
			require.Equal(t, []any{flow.Cancelled, flow.Counts{Total: 1, Done: 1}}, []any{s.State, s.Counts})
		})
	}
}

func TestOnFailureWaitsForTheFsyncOfTheFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, disk := t.Context(), brokertest.NewSlowDisk()
		b := openOnFS(t, disk, bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{Discard: true}})
		steps := []flow.Step{flow.NewStep("a", number, 1)}
		_, err := flow.Start(ctx, b, flow.Flow{ID: "f", OnFailure: flow.NewJob(number, 0), Steps: steps})
		require.NoError(t, err)
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		ready := func() int {
			synctest.Wait()
			s, _ := inspect.QueueStats(t, b, "q")
			return s.Ready
		}
		disk.Hang()
		require.NoError(t, d.Reject("no"))
		early := ready()
		disk.Resume(nil)
		require.Equal(t, []int{0, 1}, []int{early, ready()})
	})
}

// The power fails when the retry is durable, and the replay of its dead letter is not.
func TestARetryIsCompletedAfterACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, disk := t.Context(), brokertest.NewSlowDisk()
		b := openOnFS(t, disk, bourse.Queue{Name: "q"})
		_, err := flow.Start(ctx, b, flow.Flow{ID: "f", Steps: []flow.Step{flow.NewStep("a", number, 1)}})
		require.NoError(t, err)
		d, err := b.Get(ctx, "q")
		require.NoError(t, errors.Join(err, d.Reject("no")))
		synctest.Wait()
		disk.SetLatency(time.Second)
		require.NoError(t, flow.Retry(ctx, b, "f"))

		b = openOnFS(t, disk.Crash(storage.CrashLost, func(int) int { return 0 }))
		synctest.Wait()
		d, err = b.Get(ctx, "q")
		require.NoError(t, errors.Join(err, d.Ack()))
		s, err := flow.Wait(ctx, b, "f")
		require.NoError(t, err)
		require.Equal(t, flow.Done, s.State)
	})
}

func TestADeadLetterIsLostWithItsTransientQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, fs := t.Context(), new(storage.MemFS)
		b := openOnFS(t, fs, bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{RoutingKey: "x"}},
			bourse.Queue{Name: "x", Transient: true})
		_, err := flow.Start(ctx, b, flow.Flow{ID: "f", Steps: []flow.Step{flow.NewStep("a", number, 1)}})
		require.NoError(t, err)
		for _, retried := range []bool{false, true} {
			if retried {
				require.NoError(t, flow.Retry(ctx, b, "f"))
				synctest.Wait()
			}
			d, err := b.Get(ctx, "q")
			require.NoError(t, errors.Join(err, d.Reject("no")))
			synctest.Wait()
		}
		require.NoError(t, b.Close())

		s, err := flow.Get(ctx, openOnFS(t, fs), "f")
		require.NoError(t, err)
		require.Equal(t, `step "a" is dead, and its dead letter was in a queue that was deleted or lost: no`, s.Reason.Text)
	})
}

func TestAnInboxLetsOnEndRunAtEachEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q", Inbox: bourse.InboxMemory{Window: time.Hour}})
		inbox, err := b.InboxContext(ctx, "q")
		require.NoError(t, err)
		failed, ends := false, 0
		_, err = b.StartWork(ctx, "q", inbox.Handle(func(_ context.Context, d *bourse.Delivery) error {
			if d.ID == "f/"+flow.OnEnd {
				ends++
			} else if !failed {
				failed = true
				return bourse.Reject(errors.New("planned"))
			}
			return nil
		}), bourse.WorkOptions{Concurrency: 1})
		require.NoError(t, err)
		_, err = flow.Start(ctx, b, flow.Flow{ID: "f", OnDead: flow.CancelRest, OnEnd: flow.NewJob(number, 0), Steps: []flow.Step{step("a")}})
		require.NoError(t, err)
		brokertest.Elapse(time.Second)
		require.NoError(t, flow.Retry(ctx, b, "f"))
		brokertest.Elapse(time.Second)
		require.Equal(t, 2, ends)
	})
}

func TestACopyOfAStepReadsItsFlowButCannotChangeIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q"})
		_, err := flow.Start(ctx, b, one(step("a")))
		require.NoError(t, err)
		sub := brokertest.Consume(t, b, "q", 3)
		original := brokertest.Next(t, sub)
		require.NoError(t, b.Publish(ctx, original.Message))
		require.Equal(t, "f", original.Headers[flow.Header], "the caller's headers stay")

		d := brokertest.Next(t, sub)
		id, name, _ := flow.Of(d.Message)
		require.Equal(t, "f/a", id+"/"+name)
		_, err = flow.Effects(ctx, b, d)
		require.NoError(t, err)
		require.ErrorIs(t, flow.Add(ctx, b, d, step("b")), bourse.ErrPrecondition)

		require.NoError(t, d.Reject("planned"))
		synctest.Wait()
		_, err = b.Replay(ctx, bourse.ParkingQueue, bourse.ReplayOptions{})
		require.NoError(t, err)
		require.NoError(t, brokertest.Next(t, sub).AckSync(ctx))
		require.NoError(t, original.Reject("planned"))
		synctest.Wait()
		s, err := flow.Get(ctx, b, "f")
		require.NoError(t, err)
		require.Equal(t, flow.Counts{Total: 1, Dead: 1}, s.Counts, "the success of the copy is not that of the step")
	})
}
