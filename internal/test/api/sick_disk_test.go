package api_test

// Goal: a single process says when its disk hangs or cannot be read, and can then be ended. Method: a file system in virtual time, whose
// calls fail or block.

import (
	"context"
	"crypto/rand"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/storage"
)

// sickFS fails its reads, blocks its fsyncs or runs out of file descriptors on request.
type sickFS struct {
	storage.FaultFS
	unreadable, hangs atomic.Bool
	noDescriptors     atomic.Bool
	cured             chan struct{}
}

func newSickFS() *sickFS {
	f := &sickFS{cured: make(chan struct{})}
	f.FS = new(storage.MemFS)
	f.Rule = func(op, _ string, _ int) error {
		if op == "sync" && f.hangs.Load() {
			<-f.cured
		}
		if op == "read" && f.unreadable.Load() {
			return syscall.EIO
		}
		if (op == "create" || op == "open") && f.noDescriptors.Load() {
			return syscall.EMFILE
		}
		return nil
	}
	return f
}

func (f *sickFS) open(t *testing.T, ds ...bourse.Declaration) *bourse.Broker {
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, &f.FaultFS)})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, ds...))
	return b
}

// This is what the README's program does when it gets SIGTERM.
func TestAProgramEndsAlthoughItsDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newSickFS()
		b := disk.open(t, bourse.JobQueue("q"))
		s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 1})
		require.NoError(t, err)
		running, terminate := context.WithCancel(ctx)
		worked := make(chan error, 1)
		untilCancelled := func(ctx context.Context, _ *bourse.Delivery) error { <-ctx.Done(); return nil }
		go func() { worked <- b.Work(running, "q", untilCancelled, bourse.WorkOptions{}) }()
		for range 3 {
			_, err := b.Enqueue(ctx, "q", bourse.Message{})
			require.NoError(t, err)
		}
		before := inspect.Stats(t, b).Disk
		require.Equal(t, "ok", before.State)
		require.NotZero(t, before.Fsyncs.Count())

		disk.hangs.Store(true)
		go func() { _ = b.Pause(ctx, "q") }() // later commands wait behind it
		time.Sleep(22 * time.Second)
		require.Equal(t, bourse.Health{SafeToStop: true, WhyNotReady: "the disk hangs"}, b.Health())
		require.Contains(t, inspect.Stats(t, b).Disk.Problem, "the disk hangs: a read, write or fsync has not returned")

		terminate()
		<-worked
		_ = s.Close() // it only has to return
		require.ErrorIs(t, b.Shutdown(ctx), bourse.ErrStorage)
		close(disk.cured)
		time.Sleep(time.Minute) // for the rest of the shutdown
	})
}

func TestADiskThatCannotBeReadForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newSickFS()
		queues := []bourse.Declaration{
			bourse.Queue{Name: "q", TTL: time.Minute, DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}}, bourse.Queue{Name: "dead"},
		}
		b := disk.open(t, queues...)
		_, err := b.Enqueue(ctx, "q", bourse.Message{Body: []byte("job")})
		require.NoError(t, err)
		require.NoError(t, b.Close())
		b = disk.open(t, queues...)

		disk.unreadable.Store(true)
		time.Sleep(5 * time.Minute)
		require.Equal(t, bourse.Health{Live: true, SafeToStop: true, WhyNotReady: "the disk cannot be read"}, b.Health())
		require.Equal(t, "failing", inspect.Stats(t, b).Disk.State)

		disk.unreadable.Store(false)
		time.Sleep(5 * time.Minute)
		require.True(t, b.Health().Ready)
		require.Equal(t, "ok", inspect.Stats(t, b).Disk.State)
		d, err := b.Get(ctx, "dead")
		require.NoError(t, err, "the dead letter has moved by itself")
		require.Equal(t, "job", string(d.Body))
		require.NoError(t, b.Close())
	})
}

func TestTheRetryOfAFlowOutlastsReadErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newSickFS()
		b := disk.open(t, bourse.JobQueue("q"))
		kind := bourse.Kind[int]{Name: "order", Queue: "q"}
		_, err := flow.Start(ctx, b, flow.Flow{ID: "f", OnFailure: flow.NewJob(kind, 0), Steps: []flow.Step{flow.NewStep("ship", kind, 1)}})
		require.NoError(t, err)
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, d.Reject("no courier"))
		time.Sleep(time.Minute)
		require.NoError(t, b.Close())
		b = disk.open(t, bourse.JobQueue("q")) // with an empty cache
		defer func() { require.NoError(t, b.Close()) }()

		disk.unreadable.Store(true)
		require.NoError(t, flow.Retry(ctx, b, "f"))
		time.Sleep(time.Minute)
		disk.unreadable.Store(false)
		time.Sleep(time.Minute)

		d, err = b.Get(ctx, "q")
		require.NoError(t, err)
		require.Equal(t, "f/ship", d.ID)
		require.NoError(t, d.Ack())
		status, err := flow.Wait(ctx, b, "f")
		require.NoError(t, err)
		require.Equal(t, flow.Done, status.State)
	})
}

func TestHistoryOutlastsAShortageOfDescriptors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newSickFS()
		b := disk.open(t, bourse.JobQueue("q"))
		defer func() { require.NoError(t, b.Close()) }()
		id, err := b.Enqueue(ctx, "q", bourse.Message{})
		require.NoError(t, err)
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, d.AckSync(ctx))

		disk.noDescriptors.Store(true)
		body := make([]byte, 32<<10)
		_, _ = rand.Read(body) // it never fails
		for i := 0; i < 4000 && err == nil; i++ {
			_, err = b.Enqueue(ctx, "q", bourse.Message{Body: body})
		}
		require.ErrorIs(t, err, bourse.ErrDiskFull)
		waiting, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_ = b.AwaitRoom(waiting) // a publisher that waits for space prompts a check of the history too
		disk.noDescriptors.Store(false)
		time.Sleep(time.Minute)

		job, err := b.Job(ctx, "q", id)
		require.NoError(t, err)
		require.Equal(t, bourse.JobDone, job.State)
	})
}

// A service whose readiness follows these statistics gets no requests meanwhile, so no publish prompts another look at the disk.
func TestAnIdleBrokerNoticesTheEndOfAShortage(t *testing.T) {
	for name, c := range map[string]struct {
		minFree       int64
		noDescriptors bool
	}{
		"below the watermark": {minFree: 1 << 20},
		"a full disk":         {minFree: -1},
		"no descriptors":      {minFree: -1, noDescriptors: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				space := new(storage.MemFS)
				space.SetCapacity(4 << 20)
				disk := newSickFS()
				disk.FS = space
				local := bourse.LocalOptions{FS: &disk.FaultFS, SegmentBytes: 64 << 10, MinFreeDisk: c.minFree}
				e, err := bourse.NewLocalEngine("data", local)
				require.NoError(t, err)
				b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e})
				require.NoError(t, err)
				defer func() { require.NoError(t, b.Close()) }()
				require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
				alarm := func() bool {
					s := inspect.Stats(t, b).Storage
					return s.DiskFull || s.DiskLow
				}

				synctest.Wait()
				if c.noDescriptors {
					disk.noDescriptors.Store(true)
				} else {
					space.SetCapacity(space.Used() + max(c.minFree/2, 0))
				}
				m := bourse.Message{RoutingKey: "q", Body: make([]byte, 16<<10)}
				_, _ = rand.Read(m.Body) // it never fails
				for i := 0; i < 1000 && err == nil; i++ {
					err = b.Publish(ctx, m)
					synctest.Wait()
				}
				require.ErrorIs(t, err, bourse.ErrDiskFull)
				time.Sleep(10 * time.Minute)
				require.True(t, alarm())

				disk.noDescriptors.Store(false)
				space.SetCapacity(1 << 30)
				time.Sleep(2 * time.Second)
				require.False(t, alarm())
				require.NoError(t, b.Publish(ctx, m))

				time.Sleep(10 * time.Minute)
				calls := disk.Calls()
				time.Sleep(time.Hour)
				require.Equal(t, calls, disk.Calls(), "the checks have ended")
			})
		})
	}
}
