package api_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
)

// Goal: the same as in golden_test.go, for journals and signals, and for the keys that jobs have given to other services. Method:
// testdata/goldendurable is what a killed process left, with each kind of entry both in its checkpoint and in the log behind that. It was
// made by
//
//	go test -run TestGoldenDurable ./internal/test/api -rewrite
//
// which writes nothing if the directory is there.

const goldenDurableDir = repositoryRoot + "/testdata/goldendurable/killed"

// goldenRun runs f for the next job of a queue.
func goldenRun(t *testing.T, b *bourse.Broker, queue string, f func(ctx context.Context, r *durable.Run, _ int) error) *bourse.Delivery {
	d := mustGet(t, b, queue)
	require.NoError(t, durable.Handler(f)(ctx, 0, d))
	return d
}

// goldenPay stores its key, and checks that it is still the same.
func goldenPay(ctx context.Context, r *durable.Run, _ int) error {
	key, err := durable.Step(ctx, r, "pay", func(context.Context) (string, error) { return r.Key("pay"), nil })
	if err == nil && key != r.Key("pay") {
		err = errors.New("the key has changed")
	}
	return err
}

func goldenOrder(ctx context.Context, r *durable.Run, _ int) error {
	paid := errors.Join(goldenPay(ctx, r, 0), durable.Sleep(ctx, r, "short", 0))
	_, _ = durable.Await[int](ctx, r, "never", 0)
	_, received := durable.Await[int](ctx, r, "first", time.Hour)
	if r.Delivery().ID == "sleeps" {
		return errors.Join(paid, received, durable.Sleep(ctx, r, "long", 24*time.Hour))
	}
	_, err := durable.Await[int](ctx, r, "last", 24*time.Hour)
	return errors.Join(paid, received, err)
}

func makeGoldenDurable(t *testing.T, to string) {
	dir := t.TempDir()
	b, clock := goldenBroker(t, dir)
	defer b.Close()
	for _, queue := range []string{"early", "late"} {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: queue, Status: bourse.StatusMemory{Window: time.Hour}}))
		for _, id := range []string{"dead", "sleeps", "waits"} {
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: queue, ID: id}))
			require.NoError(t, durable.Signal(ctx, b, queue, id, "first", 1))
		}
		require.NoError(t, goldenRun(t, b, queue, goldenPay).Reject("no"))
		goldenRun(t, b, queue, goldenOrder)
		goldenRun(t, b, queue, goldenOrder)
		clock.Advance(0) // waits for the dead letter
		if queue == "early" {
			require.NoError(t, b.Compact(ctx))
		}
	}
	copyDir(t, dir, to)
}

func TestGoldenDurable(t *testing.T) {
	if _, err := os.Stat(goldenDurableDir); rewriting() && err != nil {
		makeGoldenDurable(t, goldenDurableDir)
	}
	fresh, old := t.TempDir(), t.TempDir()
	makeGoldenDurable(t, fresh)
	copyDir(t, goldenDurableDir, old)
	for _, dir := range []string{old, fresh} {
		b, clock := goldenBroker(t, dir)
		_, err := b.Replay(ctx, bourse.ParkingQueue, bourse.ReplayOptions{})
		require.NoError(t, err)
		for _, queue := range []string{"early", "late"} {
			const begun = "step:pay slept:short timed_out:never received:first "
			for id, want := range map[string]string{
				"dead": "signal:first step:pay ", "sleeps": begun + "sleeping:long ", "waits": begun + "awaiting:last ",
			} {
				s, err := b.Status(ctx, queue, id)
				require.NoError(t, err)
				got := ""
				for _, e := range s.Journal {
					got += fmt.Sprintf("%s:%s ", e.Kind, e.Name)
					require.WithinDuration(t, clock.Now(), e.At, time.Millisecond)
				}
				require.Equal(t, want, got)
			}
			require.NoError(t, goldenRun(t, b, queue, goldenPay).Ack())
			require.NoError(t, durable.Signal(ctx, b, queue, "waits", "last", 2))
			require.NoError(t, goldenRun(t, b, queue, goldenOrder).Ack())
		}
		clock.Advance(24 * time.Hour)
		require.NoError(t, goldenRun(t, b, "early", goldenOrder).Ack())
		require.NoError(t, goldenRun(t, b, "late", goldenOrder).Ack())
		require.NoError(t, b.Close())
	}
}
