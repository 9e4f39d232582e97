package durable_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/boursetest"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: each mistake of a handler has a stated result, and none skips or repeats work silently. Method: boursetest, whose clock skips the
// waits. What must hold on every backend is in internal/test/jobtest.

var (
	orders = bourse.Queue{Name: "orders", Status: bourse.StatusMemory{Window: 30 * 24 * time.Hour}, MaxRetries: 2}
	order  = bourse.Kind[int]{Name: "order", Queue: "orders"}
)

type body = func(ctx context.Context, r *durable.Run) error

func handler(f body) bourse.Handler {
	return bourse.Mux(order.Handle(durable.Handler(func(ctx context.Context, r *durable.Run, _ int) error { return f(ctx, r) })))
}

func enqueue(t *testing.T, b *bourse.Broker, id string) {
	t.Helper()
	_, err := order.With(bourse.Message{ID: id}).Enqueue(t.Context(), b, 0)
	require.NoError(t, err)
}

// start returns a broker with the job "job", and f as its handler.
func start(t *testing.T, f body) *boursetest.Broker {
	b := boursetest.New(t, orders)
	b.Handle("orders", handler(f), bourse.WorkOptions{})
	enqueue(t, b.Broker, "job")
	return b
}

func status(t *testing.T, b *bourse.Broker, id string) bourse.Status {
	t.Helper()
	s, err := b.Status(t.Context(), "orders", id)
	require.NoError(t, err)
	return s
}

// step is a Step that counts its calls, and returns v.
func step[T any](ctx context.Context, r *durable.Run, name string, calls *int, v T) error {
	_, err := durable.Step(ctx, r, name, func(context.Context) (T, error) {
		*calls++
		return v, nil
	})
	return err
}

func await(ctx context.Context, r *durable.Run, timeout time.Duration) error {
	_, err := durable.Await[bool](ctx, r, "approval", timeout)
	return err
}

func TestLimitsAreThoseOfTheModel(t *testing.T) {
	require.Equal(t, []int{model.MaxJournalEntries, model.MaxEarlySignals}, []int{durable.MaxEntries, durable.MaxEarlySignals})
	require.Equal(t, []int{model.MaxLargeValueBytes, model.MaxLargeJournalBytes, model.MaxLargeSignalsBytes, model.MaxJobBytes},
		[]int{durable.ValueBytesLimit, durable.JournalBytesLimit, durable.EarlySignalBytesLimit, durable.JobBytesLimit})
}

func TestWhatNoRetryCuresIsDeadAtOnce(t *testing.T) {
	fill := func(value string) func(context.Context, *durable.Run, *int) error {
		return func(ctx context.Context, r *durable.Run, calls *int) (err error) {
			for i := 0; err == nil; i++ {
				err = step(ctx, r, fmt.Sprintf("%03d", i), calls, value)
			}
			return err
		}
	}
	for name, c := range map[string]struct {
		run           func(ctx context.Context, r *durable.Run, calls *int) error
		note          string
		calls, stored int
	}{
		"a large value": {func(ctx context.Context, r *durable.Run, calls *int) error {
			return errors.Join(step(ctx, r, "fits", calls, strings.Repeat("v", durable.ValueBytesLimit-2)),
				step(ctx, r, "large", calls, strings.Repeat("v", durable.ValueBytesLimit-1)))
		}, "durable.ValueBytesLimit is 1048576", 2, 1},
		"too many entries":          {fill(""), "durable.MaxEntries", 256, 256},
		"a journal that is full":    {fill(strings.Repeat("v", 1<<20-5)), "durable.JournalBytesLimit is 16777216", 16, 16},
		"a value that overflows it": {fill(strings.Repeat("v", 1e6)), "durable.JournalBytesLimit is 16777216", 17, 16},
		"a long name": {func(ctx context.Context, r *durable.Run, calls *int) error {
			return step(ctx, r, strings.Repeat("n", 256), calls, 1)
		}, "has 256 bytes, the limit is 255", 0, 0},
		"a long sleep": {func(ctx context.Context, r *durable.Run, _ *int) error {
			return durable.Sleep(ctx, r, "nap", bourse.MaxDelay+1)
		}, "bourse.MaxDelay", 0, 0},
		"no JSON": {func(ctx context.Context, r *durable.Run, calls *int) error {
			return step(ctx, r, "pay", calls, make(chan int))
		}, "cannot be encoded", 1, 0},
		"a loop without its index": {func(ctx context.Context, r *durable.Run, calls *int) error {
			return errors.Join(step(ctx, r, "mail", calls, 1), step(ctx, r, "mail", calls, 2))
		}, "add the index", 1, 1},
		"a nested step": {func(ctx context.Context, r *durable.Run, calls *int) error {
			_, err := durable.Step(ctx, r, "outer", func(ctx context.Context) (int, error) { return 0, step(ctx, r, "inner", calls, 1) })
			return err
		}, `is in the call "outer"`, 0, 0},
		"a concurrent wait": {func(ctx context.Context, r *durable.Run, _ *int) error {
			_, err := durable.Step(ctx, r, "slow", func(ctx context.Context) (int, error) {
				beside := make(chan error)
				go func() { beside <- await(ctx, r, time.Hour) }()
				return 0, <-beside
			})
			return err
		}, `is in the call "slow"`, 0, 0},
		"an unhandled timeout": {func(ctx context.Context, r *durable.Run, _ *int) error {
			return await(ctx, r, 0)
		}, "not come in time", 0, 1},
		"Reject in a step": {func(ctx context.Context, r *durable.Run, _ *int) error {
			_, err := durable.Step(ctx, r, "pay", func(context.Context) (int, error) { return 0, bourse.Reject(errors.New("declined")) })
			return err
		}, "declined", 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.SkipUnlessSampled(t, 2)
			calls := 0
			b := start(t, func(ctx context.Context, r *durable.Run) error { return c.run(ctx, r, &calls) })
			require.Len(t, b.RunAll(), 1)
			s, err := b.Wait(t.Context(), "orders", "job")
			require.NoError(t, err)
			require.Contains(t, s.Note, c.note)
			b.Clock.Advance(0)
			dead, err := inspect.Find(t.Context(), b, bourse.ParkingQueue, "job")
			require.NoError(t, err)
			require.Equal(t, []any{bourse.ReasonRejected, c.calls, c.stored}, []any{s.Reason, calls, len(dead.Journal)})
		})
	}
}

func TestUnwantedSignalsFailNoStep(t *testing.T) {
	calls := 0
	b := start(t, func(ctx context.Context, r *durable.Run) (err error) {
		for i := 0; i < durable.MaxEntries-1 && err == nil; i++ {
			err = step(ctx, r, fmt.Sprint(i), &calls, i)
		}
		return errors.Join(err, await(ctx, r, time.Hour))
	})
	for i := range durable.MaxEarlySignals {
		require.NoError(t, durable.Signal(t.Context(), b.Broker, "orders", "job", fmt.Sprint(i), i))
	}
	require.ErrorContains(t, durable.Signal(t.Context(), b.Broker, "orders", "job", "more", 1), "durable.MaxEarlySignals")
	b.RunUntilAwait("orders", "job", "approval")
	require.NoError(t, durable.Signal(t.Context(), b.Broker, "orders", "job", "approval", true))
	b.RunAll()
	b.RequireEmpty()
	require.Equal(t, durable.MaxEntries-1, calls)
}

func TestAStepThatIsRepeatedAtOnceStoresNothing(t *testing.T) {
	calls := 0
	b := start(t, func(ctx context.Context, r *durable.Run) error {
		pay := func(context.Context) (int, error) {
			calls++
			switch calls {
			case 1:
				panic("in a step")
			case 2, 3:
				return 0, bourse.RetryAfter(errors.New("busy"), time.Hour)
			}
			return calls, nil
		}
		_, err := durable.Step(ctx, r, "pay", pay)
		if err != nil { // a handler may try again by itself
			_, err = durable.Step(ctx, r, "pay", pay)
		}
		return err
	})
	runs := b.RunAll()
	b.RequireEmpty()
	require.Equal(t, []any{3, 4, time.Hour}, []any{len(runs), calls, runs[2].At.Sub(runs[1].At)})
}

func TestAllRunsSeeTheStoredValue(t *testing.T) {
	var seen []any
	var kept *durable.Run
	start(t, func(ctx context.Context, r *durable.Run) error {
		v, err := durable.Step(ctx, r, "pay", func(context.Context) (any, error) { return 1, nil })
		seen = append(seen, v)
		kept = r
		return errors.Join(err, durable.Sleep(ctx, r, "none", -1), durable.Sleep(ctx, r, "nap", time.Hour))
	}).RunAll()
	require.Equal(t, []any{1.0, 1.0}, seen)
	calls := 0
	require.ErrorIs(t, step(t.Context(), kept, "after the return", &calls, 1), bourse.ErrUnknownDelivery)
	require.Zero(t, calls)
}

func TestADeployThatDoesNotFitCanBeRolledBack(t *testing.T) {
	calls := 0
	before := func(ctx context.Context, r *durable.Run) error {
		return errors.Join(step(ctx, r, "pay", &calls, "ch_1"), await(ctx, r, time.Hour))
	}
	for _, after := range []body{
		func(ctx context.Context, r *durable.Run) error { return step(ctx, r, "pay", &calls, 17) },
		func(ctx context.Context, r *durable.Run) error { return durable.Sleep(ctx, r, "pay", time.Hour) },
		func(ctx context.Context, r *durable.Run) error { return step(ctx, r, "approval", &calls, true) },
	} {
		calls = 0
		b := start(t, before)
		b.RunUntilAwait("orders", "job", "approval")
		require.NoError(t, durable.Signal(t.Context(), b.Broker, "orders", "job", "approval", true))
		require.NoError(t, b.WorkOne(t.Context(), "orders", handler(func(ctx context.Context, r *durable.Run) error {
			err := after(ctx, r)
			require.ErrorIs(t, err, durable.ErrChanged)
			return err
		}), bourse.WorkOptions{}))
		require.Equal(t, 2, b.RunAll()[0].Attempt)
		b.RequireEmpty()
		require.Equal(t, 1, calls)
	}
}

func TestASuspensionIsNoError(t *testing.T) {
	var log bytes.Buffer
	b := boursetest.New(t, orders)
	total := bourse.ResultKind[int, int]{Kind: order}
	b.Handle("orders", bourse.Mux(total.Handle(durable.ResultHandler(func(ctx context.Context, r *durable.Run, n int) (int, error) {
		return n + 1, durable.Sleep(ctx, r, "nap", time.Hour)
	}))), bourse.WorkOptions{Middleware: bourse.Chain(bourse.Logging(slog.New(slog.NewTextHandler(&log, nil))), bourse.Metrics())})
	id, err := total.Enqueue(t.Context(), b, 41)
	require.NoError(t, err)
	runs := b.RunAll()
	require.Equal(t, []any{true, nil, false}, []any{runs[0].Suspended, runs[0].Err, runs[1].Suspended})
	require.Contains(t, runs[0].String(), ": suspended")
	require.Regexp(t, `^\S+ level=INFO msg="job suspended" .*took=0s\n\S+ level=INFO msg="job done" .*took=0s\n$`, log.String())
	kind := inspect.Activity(t, b.Broker).Kinds[0]
	require.Equal(t, []uint64{1, 1, 0}, []uint64{kind.Done, kind.Released, kind.Failed})
	result, err := total.Wait(t.Context(), b, id)
	require.NoError(t, err)
	require.Equal(t, 42, result)
}

func TestASubscriptionCanRunDurableJobs(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{}, orders)
	s := brokertest.Consume(t, b, "orders", 1)
	h := handler(func(ctx context.Context, r *durable.Run) error { return await(ctx, r, time.Hour) })
	for _, id := range []string{"a", "b"} { // the second needs the place of the first
		enqueue(t, b, id)
		d := brokertest.Next(t, s)
		require.NoError(t, h(t.Context(), d))
		require.True(t, d.Suspended())
		require.ErrorIs(t, d.Ack(), bourse.ErrUnknownDelivery)
	}
	require.NoError(t, s.AckUpTo(0))
	require.NoError(t, s.Close())
	require.Equal(t, 2, brokertest.Stats(t, b, "orders").Suspended)
}

func TestAStepIsCommittedAfterItsContextHasEnded(t *testing.T) {
	short := orders
	short.AckDeadline = time.Minute
	for name, c := range map[string]struct {
		opts bourse.WorkOptions
		stop bool
	}{
		"a timeout":                   {opts: bourse.WorkOptions{Timeout: time.Second}},
		"a long step with AutoExtend": {opts: bourse.WorkOptions{Timeout: time.Hour, AutoExtend: true}},
		"a graceful stop":             {stop: true},
	} {
		t.Run(name, func(t *testing.T) {
			brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{short}, func(t *testing.T, b *bourse.Broker) {
				paid, shipped := 0, 0
				work, stop := context.WithCancel(t.Context())
				defer stop()
				h := handler(func(ctx context.Context, r *durable.Run) error {
					_, err := durable.Step(ctx, r, "pay", func(ctx context.Context) (int, error) {
						paid++
						if c.stop {
							stop()
						}
						<-ctx.Done()
						return paid, nil
					})
					return errors.Join(err, step(ctx, r, "ship", &shipped, 1))
				})
				enqueue(t, b, "job")
				require.NoError(t, b.WorkOne(work, "orders", h, c.opts))
				synctest.Wait()
				require.Len(t, status(t, b, "job").Journal, 1)
				require.Zero(t, shipped, "a step has begun after the end of its context")
				require.NoError(t, b.WorkOne(t.Context(), "orders", h, c.opts))
				require.Equal(t, []any{bourse.JobDone, 1, 1}, []any{status(t, b, "job").State, paid, shipped})
			})
		})
	}
}
