package durable_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// Goal: a job outlives deploys and mistyped signals, and its mistakes are logged. Method: boursetest, or a bubble where the log counts.

type lockedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

// logged runs f with a broker that works on its queue with h. count says how often the log has a text.
func logged(t *testing.T, h body, f func(t *testing.T, b *bourse.Broker, count func(string) int)) {
	var log lockedLog
	opts := bourse.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}
	brokertest.Bubble(t, opts, []bourse.Declaration{orders}, func(t *testing.T, b *bourse.Broker) {
		ctx, stop := context.WithCancel(t.Context())
		var work sync.WaitGroup
		defer work.Wait()
		defer stop()
		work.Go(func() { _ = b.Work(ctx, "orders", handler(h), bourse.WorkOptions{}) })
		f(t, b, func(text string) int {
			synctest.Wait()
			log.mu.Lock()
			defer log.mu.Unlock()
			return strings.Count(log.text.String(), text)
		})
	})
}

func TestADeployAddsAStepToALoop(t *testing.T) {
	for _, versioned := range []bool{true, false} {
		var mu sync.Mutex
		deployed, s := false, &script{fails: map[string][]error{"pay 1": {errDown}, "pay 4": {errDown}}}
		logged(t, func(ctx context.Context, r *durable.Run) error {
			mu.Lock()
			defer mu.Unlock()
			for month := range 6 {
				if err := s.step(ctx, r, fmt.Sprint("pay ", month)); err != nil {
					return errors.Join(s.step(ctx, r, fmt.Sprint("report ", month)), err)
				}
				version, err := 0, error(nil)
				if deployed && versioned {
					version, err = durable.Version(ctx, r, fmt.Sprint("tax ", month), 1)
				}
				if version == 1 || deployed && !versioned {
					err = s.step(ctx, r, fmt.Sprint("tax ", month))
				}
				if err := errors.Join(err, durable.Sleep(ctx, r, fmt.Sprint("month ", month), time.Hour)); err != nil {
					return err
				}
			}
			return nil
		}, func(t *testing.T, b *bourse.Broker, count func(string) int) {
			enqueue(t, b, "job")
			time.Sleep(150 * time.Minute)
			mu.Lock()
			deployed = true
			s.calls = nil
			mu.Unlock()
			end, err := b.Wait(t.Context(), "orders", "job")
			require.NoError(t, err)
			require.Equal(t, bourse.JobDone, end.State)
			want, warnings := "pay 3,tax 3,pay 4,report 4,pay 4,tax 4,pay 5,tax 5", 0
			if !versioned {
				want = "tax 0,tax 1,tax 2," + want
				warnings = 1
			}
			require.Equal(t, warnings, count("cure=durable.Version"))
			require.Equal(t, want, strings.Join(s.calls, ","))
		})
	}
}

func TestAVersionIsKept(t *testing.T) {
	latest, seen := 2, []any{}
	b := start(t, func(ctx context.Context, r *durable.Run) error {
		v, err := durable.Version(ctx, r, "tax", latest)
		seen = append(seen, v, errors.Is(err, durable.ErrChanged))
		latest = []int{1, 3, 3}[len(seen)/2-1]
		if err != nil {
			return err
		}
		_, again := durable.Version(ctx, r, "tax", latest)
		require.ErrorContains(t, again, "add the index")
		return nap(ctx, r)
	})
	b.RunAll()
	b.RequireEmpty()
	require.Equal(t, []any{2, false, 0, true, 2, false}, seen)
}

func TestValuesThatJSONDropsAreLogged(t *testing.T) {
	type inner struct{ Cents int }
	type payment struct {
		Cents int
		id    string
	}
	type fine struct {
		inner
		At    time.Time
		Sum   *big.Int
		Cache payment `json:"-"`
		unset int
	}
	var value any
	logged(t, func(ctx context.Context, r *durable.Run) error { return step(ctx, r, "pay", new(0), value) },
		func(t *testing.T, b *bourse.Broker, count func(string) int) {
			lost := map[string][]*payment{"a": {nil, {id: "ch_1"}}}
			for i, c := range []struct {
				value    any
				warnings int
			}{{fine{inner{1}, time.Now(), big.NewInt(7), payment{id: "x"}, 0}, 0}, {lost, 1}, {lost, 1}} {
				value = c.value
				enqueue(t, b, fmt.Sprint(i))
				require.Equal(t, c.warnings, count("field=durable_test.payment.id"))
				require.Equal(t, c.warnings, count("level=WARN"))
			}
		})
}

func TestAWrongSignalCanBeReplacedAfterAReplay(t *testing.T) {
	b := start(t, func(ctx context.Context, r *durable.Run) error { return await(ctx, r, time.Hour) })
	signal := func(v any) error { return durable.Signal(t.Context(), b.Broker, "orders", "job", "approval", v) }
	b.RunUntilAwait("orders", "job", "approval")
	require.NoError(t, signal("approved"))
	b.RunAll()
	require.Contains(t, status(t, b.Broker, "job").Note, `send the signal "approval" again`)
	require.ErrorIs(t, signal(true), durable.ErrDead)
	replay(t, b)
	require.Len(t, b.RunFor(time.Minute), 1, "the job has used up its retries before anybody could send the signal")
	require.NoError(t, signal(true))
	require.ErrorIs(t, signal(false), durable.ErrConflict)
	require.Len(t, b.RunFor(0), 1)
	b.RequireEmpty()
}

func TestASignalIsNotReplacedOnceTheHandlerHasGoneOn(t *testing.T) {
	for _, how := range []string{"a rollback decodes it", "the handler does without it", "it is replaced just before"} {
		runs, seen := 0, []string{}
		var signal func(v any) error
		b := start(t, func(ctx context.Context, r *durable.Run) error {
			runs++
			if runs == 1 {
				return await(ctx, r, 0)
			}
			var answer string
			var err error
			if how == "a rollback decodes it" {
				answer, err = durable.Await[string](ctx, r, "approval", 0)
			} else {
				err = await(ctx, r, 0)
			}
			if how == "it is replaced just before" {
				require.NoError(t, signal(true))
			}
			_, err = durable.Step(ctx, r, "go on", func(context.Context) (bool, error) {
				seen = append(seen, answer+strconv.FormatBool(err == nil))
				require.ErrorIs(t, signal(false), durable.ErrConflict, how)
				return true, nil
			})
			return err
		})
		signal = func(v any) error { return durable.Signal(t.Context(), b.Broker, "orders", "job", "approval", v) }
		require.NoError(t, signal("yes"))
		b.RunAll()
		b.RequireEmpty()
		want := map[string]string{"a rollback decodes it": "yestrue", "the handler does without it": "false", "it is replaced just before": "true"}
		require.Equal(t, []string{want[how]}, seen)
	}
}

type decimal struct{}

func (decimal) Encode(n int) ([]byte, error) { return []byte("#" + strconv.Itoa(n)), nil }

func (decimal) Decode(body []byte) (int, error) {
	return strconv.Atoi(strings.TrimPrefix(string(body), "#"))
}

func TestContinueUsesTheCodecOfTheHandler(t *testing.T) {
	kind, bodies := bourse.Kind[int]{Name: "order", Queue: "orders", Codec: decimal{}}, []string{}
	h := kind.Handle(durable.Handler(func(ctx context.Context, r *durable.Run, n int) error {
		bodies = append(bodies, string(r.Delivery().Body))
		for i := range durable.MaxEntries {
			require.NoError(t, step(ctx, r, fmt.Sprint(i), new(0), i))
		}
		if n == 0 {
			return durable.Continue(ctx, r, n+1)
		}
		return durable.Continue(ctx, r, "text")
	}))
	brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{orders}, func(t *testing.T, b *bourse.Broker) {
		_, err := kind.With(bourse.Message{ID: "job"}).Enqueue(t.Context(), b, 0)
		require.NoError(t, err)
		for range 2 {
			require.NoError(t, b.WorkOne(t.Context(), "orders", bourse.Mux(h), bourse.WorkOptions{}))
		}
		require.Equal(t, []string{"#0", "#1"}, bodies)
		require.Contains(t, status(t, b, "job").Note, "have the type string")
	})
}
