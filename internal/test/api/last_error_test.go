package api_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/storage"
)

// Goal: Browse and Status say why a job that is still in its queue has failed last, whatever the failure and across restarts.
func TestLastError(t *testing.T) {
	fs, clock := &storage.MemFS{}, newClock()
	b := open(t, bourse.Options{Engine: onFS(t, fs), Clock: clock}, bourse.Queue{
		Name: "q", AckDeadline: time.Minute, Retry: bourse.Backoff{Min: time.Second, Max: time.Second, AtTail: true},
		Status: bourse.StatusMemory{Window: time.Hour},
	})
	id := mustEnqueue(t, b, bourse.Message{})
	shows := func(want string) {
		t.Helper()
		barrier(t, b, clock)
		m, err := inspect.Find(ctx, b, "q", id)
		require.NoError(t, err)
		require.Equal(t, want, m.LastError)
		require.Equal(t, want, statusOf(t, b, id).LastError)
	}
	fail := func(text string) {
		advance(t, b, clock, time.Second)
		h := func(context.Context, *bourse.Delivery) error { return errors.New(text) }
		require.NoError(t, b.WorkOne(ctx, "q", h, bourse.WorkOptions{}))
	}
	take := func() *bourse.Delivery { advance(t, b, clock, time.Second); return mustGet(t, b, "q") }
	shows("")
	fail("the server is down")
	shows("the server is down")
	d := take()
	shows("the server is down")
	require.NoError(t, d.Release(0))
	shows("the server is down")
	fail(strings.Repeat("ü", 1000))
	shows(strings.Repeat("ü", 42) + " ... " + strings.Repeat("ü", 83))

	require.NoError(t, b.Close())
	b = open(t, bourse.Options{Engine: onFS(t, fs), Clock: clock})
	shows(strings.Repeat("ü", 42) + " ... " + strings.Repeat("ü", 83))
	take()
	advance(t, b, clock, time.Minute)
	shows("the ack deadline passed")
	take()
	mustEnqueue(t, b, bourse.Message{Delay: time.Hour}) // its fsync covers the delivery
	fs = crashed(fs)
	require.NoError(t, b.Close())
	b = open(t, bourse.Options{Engine: onFS(t, fs), Clock: clock})
	shows("the consumer was lost: its process ended, or its node left the cluster")
	require.NoError(t, take().Nack())
	shows("")

	fail("once more")
	require.NoError(t, take().AckSync(ctx))
	require.Equal(t, bourse.JobDone, statusOf(t, b, id).State)
	require.Empty(t, statusOf(t, b, id).LastError)
}
