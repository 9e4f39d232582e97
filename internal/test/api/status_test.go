package api_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// Goal: Status reports correct times, and the results of Status and Abort hold after a power cut. Method: a test clock, and an in-memory
// disk that loses all data that was not fsynced. Package jobtest has the cases that need neither.

var tracking = bourse.Queue{Name: "q", Status: bourse.StatusMemory{Window: time.Hour}, Retry: bourse.Backoff{Min: time.Minute}}

func statusOf(t *testing.T, b *bourse.Broker, id string) bourse.Status {
	t.Helper()
	s, err := b.Status(ctx, "q", id)
	require.NoError(t, err)
	s.Since = s.Since.UTC()
	s.Due = s.Due.UTC()
	return s
}

// enqueueAndGet publishes a message with an id, and takes it.
func enqueueAndGet(t *testing.T, b *bourse.Broker, id string) *bourse.Delivery {
	t.Helper()
	_, err := b.Enqueue(ctx, "q", bourse.Message{ID: id})
	require.NoError(t, err)
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	return d
}

func TestStatusTimes(t *testing.T) {
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	clock := bourse.NewTestClock(start)
	b := open(t, bourse.Options{Clock: clock}, tracking)
	d := enqueueAndGet(t, b, "a")
	clock.Advance(time.Second)
	require.NoError(t, d.Nack())
	clock.Advance(time.Second)
	want := bourse.Status{State: bourse.JobWaiting, Attempt: 1, Since: start, Due: start.Add(61 * time.Second)}
	require.Equal(t, want, statusOf(t, b, "a"))

	clock.Advance(2*time.Minute - 2*time.Second)
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	clock.Advance(time.Minute)
	require.NoError(t, d.Extend(time.Hour))
	clock.Advance(time.Minute)
	require.Equal(t, bourse.Status{State: bourse.JobRunning, Attempt: 2, Since: start.Add(2 * time.Minute)}, statusOf(t, b, "a"))

	require.NoError(t, d.SetResult([]byte("ok")))
	require.NoError(t, d.AckSync(ctx))
	clock.Advance(time.Hour - 1)
	text, err := json.Marshal(statusOf(t, b, "a"))
	require.NoError(t, err)
	require.JSONEq(t, `{"state": "done", "attempt": 2, "since": "2030-01-01T00:04:00Z", "result_base64": "b2s="}`, string(text))
	clock.Advance(1)
	_, err = b.Status(ctx, "q", "a")
	require.ErrorIs(t, err, bourse.ErrNotFound)
	clock.Advance(time.Hour)
	require.Zero(t, inspect.Stats(t, b).Memory.IDs)
}

func TestStatusAsJSON(t *testing.T) {
	for result, field := range map[string]string{
		`{"n":1}`: `,"result":{"n":1}`, `null`: `,"result":null`, "\"\xff\"": `,"result_base64":"Iv8i"`, "": "",
	} {
		s := bourse.Status{State: bourse.JobDone, Since: time.Unix(0, 0).UTC(), Result: append([]byte(nil), result...)}
		text, err := json.Marshal(s)
		require.NoError(t, err)
		require.Equal(t, `{"state":"done","since":"1970-01-01T00:00:00Z"`+field+"}", string(text))
		var back bourse.Status
		require.NoError(t, json.Unmarshal(text, &back))
		require.Equal(t, s, back)
	}
}

func TestStatusHoldsAfterAPowerCut(t *testing.T) {
	for name, end := range map[bourse.JobState]func(*bourse.Broker, *bourse.Delivery) error{
		bourse.JobDone: func(_ *bourse.Broker, d *bourse.Delivery) error {
			return errors.Join(d.SetResult([]byte("ok")), d.Ack())
		},
		bourse.JobDead:      func(_ *bourse.Broker, d *bourse.Delivery) error { return d.Reject("no") },
		bourse.JobCancelled: func(b *bourse.Broker, d *bourse.Delivery) error { return b.Abort(ctx, "q", d.ID) },
	} {
		testenv.InBubble(t, string(name), func(t *testing.T) {
			fs, q := new(storage.MemFS), tracking
			q.DeadLetter.Discard = true // or the move would sync the log
			b := open(t, bourse.Options{Engine: onFS(t, fs)}, q)
			for _, id := range []string{"a", "b", "c"} {
				require.NoError(t, end(b, enqueueAndGet(t, b, id)))
				testenv.Until(t, func() bool { return statusOf(t, b, id).State == name })
				want := statusOf(t, b, id)
				after := open(t, bourse.Options{Engine: onFS(t, fs.Crash(storage.CrashLost, func(int) int { return 0 }))})
				require.Equal(t, want, statusOf(t, after, id))
				require.Empty(t, drain(t, after, "q"))
			}
			want := statusOf(t, b, "a")
			require.NoError(t, b.Close()) // it leaves a checkpoint
			require.Equal(t, want, statusOf(t, open(t, bourse.Options{Engine: onFS(t, fs)}), "a"))
		})
	}
}

func TestStatusIsSyncedOnce(t *testing.T) {
	fs, clock := newHeldFS(), bourse.NewTestClock(time.Unix(1e9, 0))
	b := open(t, bourse.Options{Engine: onFS(t, fs), Clock: clock}, tracking)
	require.NoError(t, enqueueAndGet(t, b, "a").AckSync(ctx))
	clock.Advance(1)
	want := statusOf(t, b, "a")
	fs.hold(true)
	defer fs.hold(false)
	testenv.Within("a status that needs no sync", func() { require.Equal(t, want, statusOf(t, b, "a")) })
}

func TestStatusWithALogForEachQueue(t *testing.T) { synctest.Test(t, testStatusWithALogForEachQueue) }

func testStatusWithALogForEachQueue(t *testing.T) {
	b := open(t, bourse.Options{Engine: brokertest.PerQueue(onFS(t, new(storage.MemFS)))}, tracking)
	require.NoError(t, enqueueAndGet(t, b, "a").Reject("no"))
	testenv.Until(t, func() bool { return statusOf(t, b, "a").Where != nil })
	require.Equal(t, []string{bourse.ParkingQueue}, statusOf(t, b, "a").Where)
}

func TestStatusOfATransientQueue(t *testing.T) {
	q := tracking
	q.Transient = true
	b := open(t, bourse.Options{}, q)
	d := enqueueAndGet(t, b, "a")
	require.NoError(t, errors.Join(d.SetResult([]byte("ok")), d.Ack()))
	require.Equal(t, "ok", string(statusOf(t, b, "a").Result))
}

// Cancel leaves a handler alone, as it always did. A job that is aborted while it waits for a handler does not begin.
func TestAbortBesideCancel(t *testing.T) { synctest.Test(t, testAbortBesideCancel) }

func testAbortBesideCancel(t *testing.T) {
	b := open(t, bourse.Options{}, tracking)
	began, finish := make(chan context.Context, 9), make(chan struct{})
	_, err := b.StartWork(t.Context(), "q", func(ctx context.Context, _ *bourse.Delivery) error {
		began <- ctx
		<-finish
		return nil
	}, bourse.WorkOptions{Prefetch: 3})
	require.NoError(t, err)
	for _, id := range []string{"running", "prefetched", "last"} {
		_, err := b.Enqueue(ctx, "q", bourse.Message{ID: id})
		require.NoError(t, err)
	}
	running := <-began
	m, err := inspect.Find(ctx, b, "q", "running")
	require.NoError(t, err)
	require.NoError(t, b.Cancel(ctx, m.Locator))
	require.NoError(t, b.Abort(ctx, "q", "prefetched"))
	require.NoError(t, running.Err())
	close(finish)
	testenv.Until(t, func() bool { return statusOf(t, b, "last").State == bourse.JobDone })
	require.Len(t, began, 1)
}

// lateClock calls late once, when a Work has taken a delivery and its handler has not begun.
type lateClock struct {
	*bourse.TestClock
	late func()
	once sync.Once
}

func (c *lateClock) Now() time.Time {
	if bytes.Contains(debug.Stack(), []byte("newHandlerContext")) {
		c.once.Do(c.late)
	}
	return c.TestClock.Now()
}

func TestAbortJustBeforeTheHandler(t *testing.T) {
	taken, aborted := make(chan struct{}), make(chan struct{})
	clock := &lateClock{TestClock: bourse.NewTestClock(time.Unix(1e9, 0)), late: func() { close(taken); <-aborted }}
	b := open(t, bourse.Options{Clock: clock}, tracking)
	began := make(chan string, 2)
	_, err := b.StartWork(t.Context(), "q", func(_ context.Context, d *bourse.Delivery) error { began <- d.ID; return nil },
		bourse.WorkOptions{Timeout: time.Minute})
	require.NoError(t, err)
	for _, id := range []string{"first", "second"} {
		_, err := b.Enqueue(ctx, "q", bourse.Message{ID: id})
		require.NoError(t, err)
	}
	testenv.Within("the first delivery", func() { <-taken })
	require.NoError(t, b.Abort(ctx, "q", "first"))
	close(aborted)
	require.Equal(t, "second", <-began)
}

// Results are larger than the messages, and the checkpoint that frees the disk holds megabytes of them.
func TestResultsLetAFullDiskDrain(t *testing.T) {
	testenv.NotQuick(t)
	synctest.Test(t, testResultsLetAFullDiskDrain)
}

func testResultsLetAFullDiskDrain(t *testing.T) {
	if invariant.Costly {
		t.Skip("thousands of messages, walked after each command")
	}
	fs := &storage.MemFS{Volatile: true}
	fs.SetCapacity(12 << 20)
	e, err := bourse.NewLocalEngine("d", bourse.LocalOptions{FS: fs, SegmentBytes: 128 << 10, MinFreeDisk: 1 << 20})
	require.NoError(t, err)
	q := tracking
	q.Status.MaxBytes = 2 << 20
	b := open(t, bourse.Options{Engine: e}, q)
	result := make([]byte, model.MaxResultBytes)
	batch := slices.Repeat([]bourse.Message{{RoutingKey: "q", Body: result[:1000]}}, 50)
	work := func(n int) {
		for range n {
			d := mustGet(t, b, "q")
			require.NoError(t, errors.Join(d.SetResult(result), d.Ack()))
		}
	}
	for range 10 {
		require.NoError(t, b.PublishBatch(ctx, batch))
		work(len(batch))
	}
	for err == nil {
		err = b.PublishBatch(ctx, batch)
	}
	require.ErrorIs(t, err, bourse.ErrDiskFull)
	work(stats(t, b, "q").Ready)
	testenv.Until(t, func() bool { return b.PublishBatch(ctx, batch) == nil })
}

func TestOutcomesKeepNoPublisherOut(t *testing.T) {
	testenv.NotQuick(t)
	if invariant.Costly {
		t.Skip("thousands of outcomes, walked after each command")
	}
	const limit = 8 << 20
	bubble(t, bourse.Options{MemoryLimit: limit}, []bourse.Declaration{tracking}, func(t *testing.T, b *bourse.Broker) {
		backlog(t, b, 1, bourse.Message{Delay: time.Hour}, "q") // or any publish would fit
		result := make([]byte, 255)                             // a longer one would stay in the log
		for range limit / (len(result) + 100) {
			d := enqueueAndGet(t, b, "")
			require.NoError(t, errors.Join(d.SetResult(result), d.AckSync(ctx)))
		}
		require.Greater(t, inspect.Stats(t, b).Memory.IDs, int64(limit))
		require.Equal(t, 1, stats(t, b, "q").Delayed, "an hour has passed")
	})
}

func TestResultOfAMessageFromBeforeTheUpdate(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	backlog(t, b, 1, bourse.Message{Transient: true}, "q")
	require.NoError(t, b.Update(ctx, tracking))
	d := mustGet(t, b, "q")
	require.NoError(t, errors.Join(d.SetResult([]byte("ok")), d.AckSync(ctx)))
}

func TestStatusOfWhatRepairHasLost(t *testing.T) {
	dir := t.TempDir()
	b := open(t, bourse.Options{Dir: dir}, tracking)
	backlog(t, b, 1, bourse.Message{ID: "lost", Body: []byte("to be damaged")}, "q")
	require.NoError(t, b.Close())
	for name, data := range brokertest.ReadFiles(t, dir) {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), bytes.ReplaceAll(data, []byte("damaged"), []byte("DAMAGED")), 0o600))
	}
	_, err := bourse.Repair(ctx, dir)
	require.NoError(t, err)
	_, err = open(t, bourse.Options{Dir: dir}).Status(ctx, "q", "lost")
	require.ErrorIs(t, err, bourse.ErrNotFound)
}
