package dbtest_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// Each step fails once after its Once, so each is repeated.
func TestOnceAppliesOnceInEachStepOfADurableJob(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "unique", Dedup: untilDone, MaxRetries: 5, Retry: bourse.Backoff{Min: time.Millisecond}})
		var applied []string
		var last bourse.Message
		handler := unique.Handle(durable.Handler(func(ctx context.Context, r *durable.Run, _ string) error {
			last = r.Delivery().Message
			for _, name := range []string{"a", "b"} {
				_, err := durable.Step(ctx, r, name, func(ctx context.Context) (int, error) {
					err := in.box.Once(ctx, r.Delivery(), func(*sql.Tx) error {
						applied = append(applied, name)
						return nil
					})
					if err == nil && r.Delivery().Failures == 0 {
						err = errPlanned
					}
					return 0, err
				})
				if err != nil {
					return err
				}
			}
			return nil
		}))
		attempts := func(n int) {
			for range n {
				in.until("it is ready", func() bool { return brokertest.Stats(t, in.b, "unique").Ready == 1 })
				_ = in.b.WorkOne(t.Context(), "unique", bourse.Mux(handler), bourse.WorkOptions{})
			}
		}
		m, err := unique.Message("ann")
		require.NoError(t, err)
		in.run()
		in.relayed(m)
		attempts(3)
		require.Equal(t, []string{"a", "b"}, applied)

		require.NoError(t, in.b.Publish(t.Context(), last))
		attempts(1)
		in.relayed(m) // a duplicate of a job that is under way
		attempts(2)
		require.Len(t, applied, 2, "a copy skips all steps")

		require.NoError(t, in.b.Publish(t.Context(), last))
		attempts(3)
		require.Equal(t, []string{"a", "b", "a", "b"}, applied, "a copy that stands in applies all steps")
	})
}
