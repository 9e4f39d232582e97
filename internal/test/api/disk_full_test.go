package api_test

// Goal: a program starts and consumes on a full disk, and its declarations cannot fill the reserve. Method: a file system that reports
// no free space.

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

type fullFS struct {
	storage.FS
	full atomic.Bool
}

func (c *fullFS) Free(string) (int64, error) {
	if c.full.Load() {
		return 0, nil
	}
	return 1 << 40, nil
}

func TestProgramStartsOnFullDisk(t *testing.T) {
	fs, clock := &fullFS{FS: new(storage.MemFS)}, newClock()
	start := func() *bourse.Broker {
		e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs, SegmentBytes: 64 << 10})
		require.NoError(t, err)
		return open(t, bourse.Options{Engine: e, Clock: clock})
	}
	b := start()
	brokertest.Install(ctx, t, b)
	brokertest.Send(t, b, "q", "job")
	require.NoError(t, b.Close())
	fs.full.Store(true)
	b = start()
	brokertest.StartOnFullDisk(ctx, t, b)

	expiring := brokertest.Program()[3]
	for range 3 {
		advance(t, b, clock, 40*time.Minute)
		require.NoError(t, b.Declare(ctx, expiring), "the queue has expired")
	}
	var err error
	for version := uint64(5); err == nil; version++ {
		require.Less(t, version, uint64(2000), "the reserve has no limit")
		_, err = b.Reconcile(ctx, bourse.ReconcileOptions{Version: version})
	}
	require.ErrorIs(t, err, bourse.ErrDiskFull)
	before := inspect.Stats(t, b).Storage.Records
	require.NoError(t, b.Declare(ctx, brokertest.Program()[:3]...))
	require.Empty(t, reconcile(t, b, bourse.ReconcileOptions{}, brokertest.Program()[:3]...))
	require.Equal(t, before, inspect.Stats(t, b).Storage.Records)
}

// Each checkpoint holds the last errors of all jobs, and a checkpoint that does not fit frees no space for acks.
func TestAFullDiskStoresFewErrorTexts(t *testing.T) {
	synctest.Test(t, testAFullDiskStoresFewErrorTexts)
}

func testAFullDiskStoresFewErrorTexts(t *testing.T) {
	const jobs = 400
	fs := &fullFS{FS: new(storage.MemFS)}
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs, SegmentBytes: 64 << 10})
	require.NoError(t, err)
	b := open(t, bourse.Options{Engine: e}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "filler"})
	require.NoError(t, b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "q"}}, jobs)))
	fs.full.Store(true)
	for err == nil {
		err = b.Publish(ctx, bourse.Message{RoutingKey: "filler", Body: make([]byte, 500)})
	}
	require.ErrorIs(t, err, bourse.ErrDiskFull)

	failure := bourse.RetryAfter(errors.New(strings.Repeat("x", 250)), time.Hour)
	fail := func(context.Context, *bourse.Delivery) error { return failure }
	working, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- b.Work(working, "q", fail, bourse.WorkOptions{}) }()
	testenv.Until(t, func() bool { return stats(t, b, "q").Delayed == jobs })
	cancel()
	require.NoError(t, <-ended)
	stored := 0
	for m, err := range b.Browse(ctx, "q", bourse.BrowseOptions{}) {
		require.NoError(t, err)
		require.Equal(t, 1, m.Failures)
		stored += len(m.LastError)
	}
	require.Positive(t, stored)
	require.LessOrEqual(t, stored, 64<<10)
}
