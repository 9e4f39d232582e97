package jobs

// Goal: the memory of a job does not depend on its values, each limit is named, and no reference to the log is lost or leaked.

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func durableHandler(f func(context.Context, *durable.Run) error) bourse.Handler {
	h := durable.Handler(func(ctx context.Context, r *durable.Run, _ int) error { return f(ctx, r) })
	return func(ctx context.Context, d *bourse.Delivery) error { return h(ctx, 0, d) }
}

// steps makes n steps whose values have that many bytes, and checks what they return.
func steps(ctx context.Context, r *durable.Run, n, bytes int) error {
	for i := range n {
		want := fmt.Sprintf("%-30s", fmt.Sprint("step ", i, " of ", r.Delivery().ID))[:30] + strings.Repeat("v", bytes-32)
		got, err := durable.Step(ctx, r, fmt.Sprint(i), func(context.Context) (string, error) { return want, nil })
		if err != nil {
			return err
		}
		if got != want {
			panic("another value")
		}
	}
	return nil
}

func withStatus(name string) bourse.Queue {
	q := bourse.JobQueue(name)
	q.Status.Window = time.Hour
	return q
}

// It needs real time, because a bubble keeps stopped timers alive.
func TestSuspendedJobsStayWithinTheMemoryLimit(t *testing.T) {
	testenv.NotQuick(t)
	skipIfCostly(t)
	const jobs, limit = 6000, 8 << 20
	grown := brokertest.HeapGrowth()
	b := brokertest.Open(t, bourse.Options{Dir: t.TempDir(), MemoryLimit: limit}, withStatus("q"), bourse.Queue{Name: "other"})
	brokertest.Backlog(t, b, jobs, bourse.Message{}, "q")
	h := durableHandler(func(ctx context.Context, r *durable.Run) error {
		return errors.Join(steps(ctx, r, 5, 4000), durable.Sleep(ctx, r, "sleep", time.Hour))
	})
	go func() { _ = b.Work(t.Context(), "q", h, bourse.WorkOptions{Concurrency: 16}) }() // ends with the broker
	require.Eventually(t, func() bool { return brokertest.Stats(t, b, "q").Suspended == jobs }, testenv.Limit, 10*time.Millisecond)
	heap := grown()
	t.Logf("heap %d, %+v", heap, inspect.Stats(t, b).Memory)
	require.Less(t, heap, int64(limit))
	brokertest.Send(t, b, "other", "is not blocked")
}

func TestEachLimitIsNamed(t *testing.T) {
	testenv.NotQuick(t)
	for limit, c := range map[string]struct{ body, steps, bytes int }{
		"durable.ValueBytesLimit":   {0, 1, durable.ValueBytesLimit + 1},
		"durable.JournalBytesLimit": {0, 16, durable.ValueBytesLimit},
		"durable.JobBytesLimit":     {16 << 20, 14, durable.ValueBytesLimit},
	} {
		withHost(t, bourse.Options{}, func(h *host) {
			h.work(bourse.WorkOptions{}, durableHandler(func(ctx context.Context, r *durable.Run) error {
				return steps(ctx, r, c.steps, c.bytes)
			}))
			h.ok(h.Publish(h.ctx, bourse.Message{RoutingKey: "q", ID: "j", Body: make([]byte, c.body)}))
			brokertest.Elapse(time.Minute)
			j := h.job("j")
			require.Contains(h, j.Error, limit)
			require.Equal(h, []any{bourse.ParkingQueue, c.steps - 1}, []any{j.Queue, len(j.Journal)})
			require.Less(h, inspect.Stats(h, h.Broker).Memory.Waiting, int64(8<<10))
			listed := h.all(bourse.JobQuery{})
			grown := brokertest.HeapGrowth()
			for range 3 {
				listed = append(listed, h.all(bourse.JobQuery{})...)
			}
			require.Less(h, grown(), int64(3*2*c.body+4<<20), "a listed job does not keep the journal of its dead letter alive")
			require.Len(h, listed, 4)
		}, bourse.JobQueue("q"))
	}
}

func TestAResultThatLooksLikeAHandleStaysWhatItIs(t *testing.T) {
	withHost(t, bourse.Options{}, func(h *host) {
		secret := strings.Repeat("s", 1000)
		for i, result := range []string{secret, model.HandleOf(secret)} {
			d := h.take("q", fmt.Sprint(i), "")
			h.ok(errors.Join(d.SetResult([]byte(result)), d.Ack()))
			s, err := h.Wait(h.ctx, "q", d.ID)
			h.ok(err)
			require.Equal(h, []string{result, result}, []string{string(s.Result), string(h.job(d.ID).Result)})
		}
	}, withStatus("q"))
}

func TestACorruptValueFailsItsJobUntilARepair(t *testing.T) {
	withHost(t, bourse.Options{}, func(h *host) {
		two := durableHandler(func(ctx context.Context, r *durable.Run) error { return steps(ctx, r, 2, 5000) })
		h.ok(two(h.ctx, h.take("q", "corrupt", "")))
		h.ok(h.Close())
		h.corrupt("step 1 of corrupt")
		h.open()
		require.ErrorIs(h, two(h.ctx, brokertest.Next(h, brokertest.Consume(h.T, h.Broker, "q", 1))), bourse.ErrStorage)
		h.ok(h.Close())
		require.NotEmpty(h, h.repair().Losses)
		h.open()
		h.ok(two(h.ctx, brokertest.Next(h, brokertest.Consume(h.T, h.Broker, "q", 1))))
	}, bourse.JobQueue("q"))
}

func TestASmallValuePinsNoLargeRecord(t *testing.T) {
	withHost(t, bourse.Options{}, func(h *host) {
		h.ok(h.take("q", "edited", strings.Repeat("b", 2<<20)).Reject("an error that stays in the log"))
		brokertest.Elapse(time.Second)
		h.ok(h.Edit(h.ctx, h.job("edited").Locator, func(m *bourse.Message) error {
			m.Body = nil
			return nil
		}))
		require.EqualValues(h, 1, h.references())

		d := h.take("q", "publishes", "")
		h.ok(d.SetResult(make([]byte, 1000)))
		h.ok(d.AckAndPublish(h.ctx, bourse.Message{RoutingKey: "q", Body: make([]byte, 1<<20)}))
		require.EqualValues(h, 3, h.references(), "one for each message")
		require.Len(h, h.job("publishes").Result, 1000)
	}, withStatus("q"))
}

func TestALongPurgeFreesAllValuesButThoseOfRunningJobs(t *testing.T) {
	withHost(t, bourse.Options{}, func(h *host) {
		two := durableHandler(func(ctx context.Context, r *durable.Run) error { return steps(ctx, r, 2, 5000) })
		running, purged := h.take("q", "running", ""), h.take("q", "purged", "")
		h.ok(errors.Join(two(h.ctx, running), two(h.ctx, purged), purged.NackAfter(time.Hour)))
		brokertest.Backlog(h.T, h.Broker, 5000, bourse.Message{}, "q")
		_, err := h.Purge(h.ctx, "q")
		h.ok(err)
		require.EqualValues(h, 3, h.references())
		h.ok(two(h.ctx, running))
	}, bourse.JobQueue("q"))
}

func TestTheValuesOfAFlowStayInTheLog(t *testing.T) {
	for _, cancels := range []bool{false, true} {
		withHost(t, bourse.Options{}, func(h *host) {
			kind, large := bourse.Kind[int]{Name: "k", Queue: "q"}, strings.Repeat("s", 500_000)
			_, err := flow.Start(h.ctx, h.Broker, flow.Flow{ID: "f", Retention: time.Minute, Steps: []flow.Step{
				flow.NewStep("a", kind, 0), flow.NewStep("b", kind, 0, "a"), flow.NewStep("c", kind, 0, "b"), flow.NewStep("d", kind, 0, "c"),
			}})
			h.ok(err)
			for _, step := range []string{"a", "b", "c", "d"} {
				h.ok(durable.Signal(h.ctx, h.Broker, "q", "f/"+step, "go", large))
			}
			for i := range 4 {
				h.ok(h.Compact(h.ctx))
				h.kill()
				h.open()
				memory := inspect.Stats(h, h.Broker).Memory
				require.Less(h, memory.Waiting+memory.IDs, int64(32<<10))
				if cancels && i == 2 {
					h.ok(flow.Cancel(h.ctx, h.Broker, "f"))
					break
				}
				h.ok(h.WorkOne(h.ctx, "q", durableHandler(func(ctx context.Context, r *durable.Run) error {
					got, err := durable.Await[string](ctx, r, "go", 0)
					require.True(h, got == large, err)
					return r.Delivery().SetResult([]byte(`"` + large + `"`))
				}), bourse.WorkOptions{}))
			}
			brokertest.Elapse(8 * 24 * time.Hour)
			require.Zero(h, h.references())
		}, withStatus("q"))
	}
}

func TestAFlowGoesOnWithoutTheSignalsThatARepairGaveUp(t *testing.T) {
	withHost(t, bourse.Options{}, func(h *host) {
		kind, padding := bourse.Kind[int]{Name: "k", Queue: "q"}, strings.Repeat("s", 5000)
		_, err := flow.Start(h.ctx, h.Broker, flow.Flow{ID: "f", OnDead: flow.CancelRest, Steps: []flow.Step{
			flow.NewStep("fails", kind, 0), flow.NewStep("shelved", kind, 0), flow.NewStep("held", kind, 0, "shelved"),
		}})
		h.ok(err)
		corrupt := map[string]string{"f/shelved": "what the cancelled job was sent", "f/held": "a value for one that has to wait"}
		for id, text := range corrupt {
			h.ok(durable.Signal(h.ctx, h.Broker, "q", id, "corrupt", text+padding))
			h.ok(durable.Signal(h.ctx, h.Broker, "q", id, "sound", padding))
		}
		d, err := h.Get(h.ctx, "q")
		h.ok(err)
		h.ok(d.Reject("no"))
		brokertest.Elapse(time.Second)
		h.ok(h.Close())
		h.corrupt(corrupt["f/shelved"], corrupt["f/held"])
		require.NotEmpty(h, h.repair().Losses)
		h.open()
		h.ok(flow.Retry(h.ctx, h.Broker, "f"))
		h.work(bourse.WorkOptions{}, func(context.Context, *bourse.Delivery) error { return nil })
		brokertest.Elapse(time.Minute)
		for id := range corrupt {
			j := h.job(id)
			require.Equal(h, bourse.JobDone, j.State)
			require.Len(h, j.Journal, 1)
			require.Equal(h, `"`+padding+`"`, string(j.Journal[0].Value))
		}
	}, withStatus("q"))
}

// A log panics if a reference is freed twice, and a snapshot recounts them all.
func TestDrawnCallsKeepEveryReference(t *testing.T) {
	first := uint64(testenv.Seed())
	for seed := range uint64(testenv.Size(testenv.Quick(2, 4), 60)) {
		r := rand.New(rand.NewPCG(first, seed))
		q := withStatus("q")
		q.Retry = bourse.Backoff{Min: time.Second, AtTail: seed%2 == 0}
		q.Dedup = bourse.Dedup{UntilDone: true, OnDuplicate: bourse.ReplaceWaiting}
		withHost(t, bourse.Options{}, func(h *host) {
			for round := range 4 {
				for range 150 {
					h.draw(r, q)
				}
				brokertest.Elapse(bourse.DefaultDeadline + time.Minute)
				jobs, references := h.all(bourse.JobQuery{}), h.references()
				if round%2 == 0 {
					h.ok(h.Compact(h.ctx))
				}
				h.kill()
				h.open()
				require.Equal(h, jobs, h.all(bourse.JobQuery{}), "seed %d", seed)
				require.Equal(h, references, h.references(), "seed %d", seed)
			}
			h.ok(h.Delete(h.ctx, q))
			_, err := h.Purge(h.ctx, bourse.ParkingQueue)
			h.ok(err)
			require.Zero(h, h.references(), "seed %d", seed)
		}, q)
	}
}

// draw makes one call. Many are refused, such as a signal for a job that has ended.
func (h *host) draw(r *rand.Rand, q bourse.Queue) {
	id := fmt.Sprint(r.IntN(12))
	switch n := r.IntN(100); {
	case n < 25:
		h.ok(h.Publish(h.ctx, bourse.Message{RoutingKey: "q", ID: id}))
	case n < 70:
		if d, err := h.Get(h.ctx, "q"); err == nil {
			h.drawHandler(r, d)
		}
	case n < 82:
		_ = durable.Signal(h.ctx, h.Broker, "q", id, "go", drawValue(r))
	case n < 86:
		_, _ = h.Replay(h.ctx, bourse.ParkingQueue, bourse.ReplayOptions{})
	case n < 89:
		_ = h.Abort(h.ctx, "q", id)
	case n < 92:
		_ = h.EraseJob(h.ctx, "q", id)
	case n < 93:
		h.ok(h.EraseHistory(h.ctx, "q"))
	case n < 94:
		brokertest.Backlog(h.T, h.Broker, r.IntN(2)*5000, bourse.Message{}, "q") // a long purge takes another path
		_, err := h.Purge(h.ctx, "q")
		h.ok(err)
	case n < 96:
		q.History = []bourse.History{q.History, {Window: bourse.NoHistory}, {Window: time.Hour, MaxBytes: 64 << 10}}[r.IntN(3)]
		q.Status.Window *= time.Duration(r.IntN(4))
		h.ok(h.Update(h.ctx, q))
	default:
		brokertest.Elapse(time.Minute)
	}
	synctest.Wait()
}

func drawValue(r *rand.Rand) string {
	return strings.Repeat(fmt.Sprint(r.IntN(3)), []int{1, 300, 4000, 9000}[r.IntN(4)])
}

func (h *host) drawHandler(r *rand.Rand, d *bourse.Delivery) {
	_ = d.SaveProgress(h.ctx, bourse.Progress{Checkpoint: []byte(drawValue(r))})
	_ = d.SetResult([]byte(drawValue(r)))
	err := durableHandler(func(ctx context.Context, withHost *durable.Run) error {
		h.ok(steps(ctx, withHost, r.IntN(4), 300+len(d.ID)/2*5000))
		if r.IntN(3) == 0 {
			if _, _, err := durable.AwaitAny[string](ctx, withHost, "wait", time.Minute, "go"); err != nil {
				return err
			}
		}
		if r.IntN(8) == 0 {
			return durable.Continue(ctx, withHost, 0)
		}
		return nil
	})(h.ctx, d)
	require.NotErrorIs(h, err, bourse.ErrStorage)
	require.NotErrorIs(h, err, bourse.ErrNotFound)
	switch r.IntN(6) { // the rest stay unacked
	case 0:
		_ = d.Ack()
	case 1:
		_ = d.AckAndPublish(h.ctx, bourse.Message{RoutingKey: "q", ID: "next"})
	case 2, 3:
		_ = d.Nack()
	case 4:
		_ = d.Reject(drawValue(r))
	}
}
