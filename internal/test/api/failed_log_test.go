package api_test

// Goal: after its log has failed, a broker neither promises the outcome of a job nor waits for one. Method: a disk whose fsyncs fail.

import (
	"context"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/finished"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/storage"
)

// openWithFailingLog returns a broker with the message "job" in the queue "q", and a function that makes its log fail.
func openWithFailingLog(t *testing.T) (_ *bourse.Broker, failLog func()) {
	disk := brokertest.NewSlowDisk()
	b, err := bourse.NewBroker(t.Context(), bourse.Options{Engine: brokertest.OnFS(t, disk)})
	require.NoError(t, err)
	t.Cleanup(func() { _ = b.Close() }) // It reports the failure of the log again.
	require.NoError(t, b.Declare(t.Context(), bourse.Queue{Name: "q", Status: bourse.StatusMemory{Window: time.Hour, List: true}}))
	require.NoError(t, b.Publish(t.Context(), bourse.Message{RoutingKey: "q", ID: "job"}))
	return b, func() {
		synctest.Wait()
		disk.Hang()
		disk.Resume(syscall.EIO)
		require.ErrorIs(t, b.Publish(t.Context(), bourse.Message{RoutingKey: "q"}), bourse.ErrStorage)
	}
}

func TestAFailedLogReportsNoOutcomeWithoutAnFsync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, failLog := openWithFailingLog(t)
		limited, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		d, err := b.Get(limited, "q")
		require.NoError(t, err)
		require.NoError(t, d.Ack())
		failLog()

		_, err = b.Status(limited, "q", "job")
		require.ErrorIs(t, err, bourse.ErrStorage)
		_, err = b.Wait(limited, "q", "job")
		require.ErrorIs(t, err, bourse.ErrStorage)
		_, err = finished.List(limited, b, "q", finished.Options{})
		require.ErrorIs(t, err, bourse.ErrStorage)
	})
}

func TestAFailedLogEndsTheWaitsForJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, failLog := openWithFailingLog(t)
		limited, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		waitForJob := func() error {
			_, err := b.Wait(limited, "q", "job")
			return err
		}
		earlier := make(chan error, 1)
		go func() { earlier <- waitForJob() }() // ends with limited at the latest
		failLog()

		require.ErrorIs(t, <-earlier, bourse.ErrStorage)
		require.ErrorIs(t, waitForJob(), bourse.ErrStorage)
	})
}

// failingDirectory is a disk on which the fsync of a directory can be made to fail.
type failingDirectory struct {
	storage.FS
	fails atomic.Bool
}

func (d *failingDirectory) SyncDir(dir string) error {
	if d.fails.Load() {
		return syscall.EIO
	}
	return d.FS.SyncDir(dir)
}

func TestALogThatFailsWithoutACommandEndsItsWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limited, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		disk := &failingDirectory{FS: new(storage.MemFS)}
		b, err := bourse.NewBroker(limited, bourse.Options{Engine: brokertest.OnFS(t, disk)})
		require.NoError(t, err)
		defer func() { _ = b.Close() }() // It reports the failure of the log again.
		require.NoError(t, b.Declare(limited, bourse.Queue{Name: "q"}))
		worker, err := b.StartWork(t.Context(), "q", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{})
		require.NoError(t, err)
		synctest.Wait()
		disk.fails.Store(true)
		require.ErrorIs(t, b.Compact(limited), bourse.ErrStorage)
		require.ErrorIs(t, worker.Wait(limited), bourse.ErrStorage)
	})
}
