package dbtest_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/outbox"
)

func TestFlush(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		require.NoError(t, in.box.Flush(t.Context()), "an empty table needs no relay")
		in.with(in.b, outbox.Options{}).run()
		for i := range 3 {
			ms, _ := numbered(100, "q", "")
			in.commit(ms...)
			require.NoError(t, in.box.Flush(t.Context()))
			require.Equal(t, 100*(i+1), in.enqueued("q"))
		}
	})
}

func TestFlushSaysWhatItWaitsFor(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		in.commit(job("missing", "", ""), job("q", "", ""))
		for _, cause := range []string{"calls Box.Run", `a job for "missing"`} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			err := in.box.Flush(ctx)
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.ErrorContains(t, err, cause)
			in.run()
		}
	})
}

// SQLite gives the later row the number of the relayed one.
func TestFlushWaitsForNoLaterRow(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		in.commit(job("q", "", ""))
		time.AfterFunc(time.Second+time.Microsecond, func() {
			in.exec("DELETE FROM bourse_outbox")
			in.commit(job("q", "", ""), job("q", "", ""))
		})
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		require.NoError(t, in.box.Flush(ctx))
		require.Equal(t, 2, in.stats().Rows)
	})
}
