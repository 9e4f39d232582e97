package dbtest_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func TestWaitReturnsTheResultOfThisRun(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		ctx := t.Context()
		in.declare(bourse.Queue{Name: "results", Dedup: untilDone, Status: bourse.StatusMemory{Window: time.Hour}})
		echo := bourse.ResultKind[int, int]{Kind: bourse.Kind[int]{Name: "echo", Queue: "results"}}
		mux := bourse.Mux(echo.Handle(func(_ context.Context, n int, _ *bourse.Delivery) (int, error) { return n, nil }))
		go func() { _ = in.b.Work(ctx, "results", mux, bourse.WorkOptions{}) }() // ends with the test
		for n, id := range []string{"", "own", "own"} {
			require.NoError(t, in.box.Transact(ctx, func(tx *sql.Tx) (err error) {
				id, err = echo.With(bourse.Message{ID: id}).Enqueue(ctx, in.box.Tx(tx), n)
				return err
			}))
			brief, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
			_, err := echo.Wait(brief, in.box, id)
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded, "no relay runs")
			stop := in.run()
			result, err := echo.Wait(ctx, in.box, id)
			require.NoError(t, err)
			require.Equal(t, n, result)
			require.NoError(t, stop())
		}
		_, err := in.box.Wait(ctx, "results", "unknown")
		require.ErrorIs(t, err, bourse.ErrNotFound)
	})
}
