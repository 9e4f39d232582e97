package durable_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/storage"
)

// Goal: what is committed holds, and nothing else is shown, whatever happens to the process, the disk, the clock or the connection. Method:
// file systems in memory that lose power, hang or fill up, and backends that lose answers.

var newYear = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func openAt(t *testing.T, fs storage.FS, now time.Time) (*bourse.Broker, *bourse.TestClock) {
	clock := bourse.NewTestClock(now)
	return brokertest.Open(t, bourse.Options{Engine: brokertest.OnFS(t, fs), Clock: clock}, orders), clock
}

func powerCut(fs *storage.MemFS) *storage.MemFS {
	return fs.Crash(storage.CrashLost, func(int) int { return 0 })
}

func runOne(t *testing.T, b *bourse.Broker, f body) {
	t.Helper()
	require.NoError(t, b.WorkOne(t.Context(), "orders", handler(f), bourse.WorkOptions{}))
}

func TestOnlyACrashBeforeItsCommitRepeatsAStep(t *testing.T) {
	fs := &storage.MemFS{}
	b, _ := openAt(t, fs, newYear)
	enqueue(t, b, "job")
	var before, after *storage.MemFS
	var keys []string
	pay := func(ctx context.Context, r *durable.Run) error {
		_, err := durable.Step(ctx, r, "pay", func(context.Context) (bool, error) {
			keys = append(keys, r.Key("pay"))
			before = powerCut(fs)
			return true, nil
		})
		after = powerCut(fs)
		return err
	}
	runOne(t, b, pay)
	for repeats, left := range []*storage.MemFS{after, before} {
		b, _ := openAt(t, left, newYear.Add(time.Hour))
		runOne(t, b, pay)
		require.Len(t, keys, 1+repeats)
	}
	require.Equal(t, keys[0], keys[1])

	other, _ := openAt(t, &storage.MemFS{}, newYear.Add(time.Hour))
	enqueue(t, other, "job")
	runOne(t, other, pay)
	require.NotEqual(t, keys[0], keys[2], "the first job of another broker")
}

// saga pays, sleeps for a day, and waits for two days. It counts the payments, and collects its keys.
type saga struct {
	paid int
	keys map[string]bool
}

func (s *saga) run(ctx context.Context, r *durable.Run) error {
	s.keys[r.Key("pay")] = true
	return errors.Join(step(ctx, r, "pay", &s.paid, "ch_1"), durable.Sleep(ctx, r, "nap", 24*time.Hour), await(ctx, r, 48*time.Hour))
}

func TestJournalsAndSleepsSurvive(t *testing.T) {
	later := newYear.Add(10 * time.Hour)
	for name, reopen := range map[string]func(*bourse.Broker, *storage.MemFS) (*bourse.Broker, *bourse.TestClock){
		"a power cut": func(_ *bourse.Broker, fs *storage.MemFS) (*bourse.Broker, *bourse.TestClock) {
			return openAt(t, powerCut(fs), later)
		},
		"a checkpoint": func(b *bourse.Broker, fs *storage.MemFS) (*bourse.Broker, *bourse.TestClock) {
			require.NoError(t, b.Compact(t.Context()))
			require.NotZero(t, inspect.Stats(t, b).Storage.Checkpoints)
			return openAt(t, powerCut(fs), later)
		},
		"a backup and a repair": func(b *bourse.Broker, _ *storage.MemFS) (*bourse.Broker, *bourse.TestClock) {
			var archive bytes.Buffer
			dir, clock := filepath.Join(t.TempDir(), "restored"), bourse.NewTestClock(later)
			require.NoError(t, b.Backup(t.Context(), &archive))
			require.NoError(t, bourse.Restore(dir, &archive))
			_, err := bourse.Repair(t.Context(), dir)
			require.NoError(t, err)
			return brokertest.Open(t, bourse.Options{Dir: dir, Clock: clock}), clock
		},
		"a correction of the clock": func(b *bourse.Broker, _ *storage.MemFS) (*bourse.Broker, *bourse.TestClock) {
			return b, nil
		},
	} {
		fs, s := &storage.MemFS{}, &saga{keys: map[string]bool{}}
		first, firstClock := openAt(t, fs, newYear)
		enqueue(t, first, "job")
		runOne(t, first, s.run)
		require.NoError(t, durable.Signal(t.Context(), first, "orders", "job", "approval", true))
		b, clock := reopen(first, fs)
		if clock == nil {
			clock = firstClock
			clock.Set(newYear.AddDate(0, 1, 0))
			clock.Advance(10 * time.Hour)
		}
		clock.Advance(14*time.Hour - time.Second)
		require.Equal(t, 1, brokertest.Stats(t, b, "orders").Suspended, name)
		clock.Advance(time.Second)
		runOne(t, b, s.run)
		require.Equal(t, []any{bourse.JobDone, 1, 1}, []any{status(t, b, "job").State, s.paid, len(s.keys)}, name)
	}
}

func TestNothingIsSeenBeforeItsFsync(t *testing.T) {
	for name, end := range map[string]func(t *testing.T, b *bourse.Broker){
		"a signal": func(t *testing.T, b *bourse.Broker) {
			go func() { _ = durable.Signal(t.Context(), b, "orders", "job", "approval", true) }()
		},
		"a timeout": func(*testing.T, *bourse.Broker) { brokertest.Elapse(time.Minute) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := brokertest.NewSlowDisk()
				b := brokertest.Open(t, bourse.Options{Engine: brokertest.OnFS(t, disk)}, orders)
				defer disk.Resume(nil)
				var seen atomic.Int32
				brokertest.StartQueues(t, b, map[string]int{"orders": 1}, handler(func(ctx context.Context, r *durable.Run) error {
					if err := await(ctx, r, time.Minute); !errors.Is(err, durable.ErrSuspended) {
						seen.Add(1)
					}
					return nil
				}), bourse.WorkOptions{})
				enqueue(t, b, "job")
				synctest.Wait()
				disk.Hang()
				end(t, b)
				synctest.Wait()
				require.Equal(t, 1, brokertest.Stats(t, b, "orders").Unacked, "the job was not woken")
				go func() { _, _ = b.Status(t.Context(), "orders", "job"); seen.Add(1) }()
				go func() { _, _ = inspect.Find(t.Context(), b, "orders", "job"); seen.Add(1) }()
				synctest.Wait()
				require.Zero(t, seen.Load())
				disk.Resume(nil)
				synctest.Wait()
				require.EqualValues(t, 3, seen.Load())
			})
		})
	}
}

func TestAStepCostsOneCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const fsync, steps = time.Second, 20
		disk := brokertest.NewSlowDisk()
		e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: disk})
		require.NoError(t, err)
		b := brokertest.Open(t, bourse.Options{Engine: e}, orders)
		enqueue(t, b, "first")
		runOne(t, b, func(context.Context, *durable.Run) error { return nil })
		enqueue(t, b, "job")
		synctest.Wait()
		disk.SetLatency(fsync)
		defer disk.SetLatency(0)
		begin, calls := time.Now(), 0
		runOne(t, b, func(ctx context.Context, r *durable.Run) error {
			before := inspect.Stats(t, b).Storage
			for i := range steps {
				require.NoError(t, step(ctx, r, fmt.Sprint(i), &calls, r.Key("k")+strings.Repeat("v", 1000)))
			}
			after := inspect.Stats(t, b).Storage
			require.Equal(t, []uint64{steps, steps}, []uint64{after.Records - before.Records, after.Syncs - before.Syncs})
			require.Less(t, after.Written-before.Written, uint64(steps*1200), "a commit has more than its own entry")
			require.Equal(t, steps*fsync, time.Since(begin).Round(fsync))
			return nil
		})
	})
}

func tryPublish(t *testing.T, b *bourse.Broker, m bourse.Message) error {
	confirm, err := b.TryPublish(t.Context(), m)
	if err != nil {
		return err
	}
	return confirm.Wait(t.Context())
}

func TestSignalsAtTheLimitsOfMemoryAndDisk(t *testing.T) {
	fs := &storage.MemFS{}
	fs.SetCapacity(2 << 20)
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{
		FS: fs, SegmentBytes: 64 << 10, CheckpointBytes: 128 << 10, MinFreeDisk: 1 << 20,
	})
	require.NoError(t, err)
	for want, opts := range map[error]bourse.Options{bourse.ErrDiskFull: {Engine: e}, bourse.ErrMemoryFull: {MemoryLimit: 8 << 20}} {
		b := brokertest.Open(t, opts, orders, bourse.Queue{Name: "q"})
		calls := 0
		h := func(ctx context.Context, r *durable.Run) error {
			return errors.Join(await(ctx, r, time.Hour), step(ctx, r, "ship", &calls, 1))
		}
		enqueue(t, b, "job")
		runOne(t, b, h)
		for _, size := range []int{16 << 10, 1} {
			for tryPublish(t, b, bourse.Message{RoutingKey: "q", Body: brokertest.Noise(1, size)}) == nil {
			}
		}
		require.ErrorIs(t, durable.Signal(t.Context(), b, "orders", "job", "other", 1), want)
		require.NoError(t, durable.Signal(t.Context(), b, "orders", "job", "approval", true))
		require.NoError(t, durable.Signal(t.Context(), b, "orders", "job", "approval", true))
		runOne(t, b, h)
		require.Equal(t, []any{bourse.JobDone, 1}, []any{status(t, b, "job").State, calls})
	}
}

// lossy is a backend that loses the answer to every other Record, and calls afterSignal before it answers a Signal.
type lossy struct {
	backend.Backend
	afterSignal func(ctx context.Context)
}

func (l lossy) in(b *bourse.Broker) *bourse.Broker {
	parts := backend.PartsOf(b)
	l.Backend = parts.Backend
	wrapped, _ := backend.NewBroker(l, parts.Clock, parts.Log).(*bourse.Broker)
	return wrapped
}

func (l lossy) Signal(ctx context.Context, s backend.JobSignal) error {
	defer l.afterSignal(ctx)
	return l.Backend.Signal(ctx, s)
}

func (l lossy) Attach(ctx context.Context, queue string, opts backend.AttachOptions, to backend.Listener) (backend.Consumer, error) {
	c, err := l.Backend.Attach(ctx, queue, opts, to)
	return &lossyConsumer{Consumer: c}, err
}

type lossyConsumer struct {
	backend.Consumer
	records atomic.Int32
}

func (c *lossyConsumer) Record(ctx context.Context, t backend.Ticket, w model.JournalWrite) (model.JournalEntry, error) {
	entry, err := c.Consumer.Record(ctx, t, w)
	if c.records.Add(1)%2 == 1 {
		return model.JournalEntry{}, bourse.ErrUnknownOutcome
	}
	return entry, err
}

func TestACommitWithAnUnknownOutcomeIsRepeated(t *testing.T) {
	brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{orders}, func(t *testing.T, b *bourse.Broker) {
		s := &saga{keys: map[string]bool{}}
		work, stop := context.WithCancel(t.Context())
		w, err := lossy{}.in(b).StartWork(work, "orders", handler(s.run), bourse.WorkOptions{})
		require.NoError(t, err)
		enqueue(t, b, "job")
		brokertest.Elapse(25 * time.Hour)
		require.NoError(t, durable.Signal(t.Context(), b, "orders", "job", "approval", true))
		done, err := b.Wait(t.Context(), "orders", "job")
		require.NoError(t, err)
		stats := brokertest.Stats(t, b, "orders")
		require.Equal(t, []any{bourse.JobDone, 1, uint64(3), uint64(0)}, []any{done.State, s.paid, stats.Delivered, stats.Failed})
		stop()
		require.NoError(t, w.Wait(t.Context()))
	})
}

func TestAResentSignalIsNeverNotFound(t *testing.T) {
	for _, finishes := range []bool{false, true} {
		b := brokertest.Open(t, bourse.Options{}, orders)
		enqueue(t, b, "job")
		stored := make(chan struct{})
		var signals atomic.Int32
		client := remotetest.Dial(t, remotetest.Serve(t, lossy{afterSignal: func(ctx context.Context) {
			if signals.Add(1) == 1 {
				close(stored)
				<-ctx.Done()
			}
		}}.in(b), remote.ServerOptions{}))
		result := make(chan error, 1)
		go func() { result <- durable.Signal(t.Context(), client, "orders", "job", "approval", true) }()
		<-stored
		if finishes {
			runOne(t, b, func(ctx context.Context, r *durable.Run) error { return await(ctx, r, 0) })
		}
		require.NoError(t, b.Disconnect(t.Context(), inspect.Stats(t, b).Clients[0].ID))
		err := <-result
		require.EqualValues(t, 2, signals.Load())
		require.Equal(t, []bool{!finishes, finishes, false},
			[]bool{err == nil, errors.Is(err, bourse.ErrUnknownOutcome), errors.Is(err, bourse.ErrNotFound)}, "%v", err)
	}
}

func TestJournalsBoundAPageOfBrowse(t *testing.T) {
	b, calls := brokertest.Open(t, bourse.Options{}, orders), 0
	for i := range 6 {
		enqueue(t, b, fmt.Sprint(i))
		runOne(t, b, func(ctx context.Context, r *durable.Run) error {
			for n := range 15 {
				require.NoError(t, step(ctx, r, fmt.Sprint(n), &calls, strings.Repeat("v", 4000)))
			}
			return await(ctx, r, time.Hour)
		})
	}
	first := backend.BrowseRequest{Queue: "orders", States: 255, Cursor: backend.Cursor{After: model.FirstPosition(model.StateReady)}}
	page, _, err := backend.PartsOf(b).Backend.Browse(t.Context(), first, nil)
	require.NoError(t, err)
	require.Len(t, page, 5)
}
