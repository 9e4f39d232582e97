package flow_test

// Goal: timeouts, memory limits and corruption neither make a flow lose jobs nor let it block other flows. Method: a broker on an in-memory
// file system, in a synctest bubble where time matters.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// logged collects log output. It is safe for concurrent use.
type logged struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logged) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logged) logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

func (l *logged) count(phrase string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), phrase)
}

func newBatch(t *testing.T, b *bourse.Broker, f flow.Flow, jobs int) *flow.Batch {
	t.Helper()
	batch, err := flow.NewBatch(b, f)
	for i := 0; i < jobs && err == nil; i++ {
		err = batch.Add(t.Context(), flow.NewJob(number, i))
	}
	require.NoError(t, err)
	require.NoError(t, batch.Flush(t.Context()))
	return batch
}

func statusOf(t *testing.T, b *bourse.Broker, id string) flow.Status {
	t.Helper()
	s, err := flow.Get(t.Context(), b, id)
	require.NoError(t, err)
	return s
}

func TestDowntimeLeavesAnOpenBatchAlone(t *testing.T) {
	synctest.Test(t, testDowntimeLeavesAnOpenBatchAlone)
}

func testDowntimeLeavesAnOpenBatchAlone(t *testing.T) {
	for _, crash := range []bool{false, true} {
		clock, fs, log := bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)), &storage.MemFS{}, &logged{}
		open := func() *bourse.Broker {
			opts := bourse.Options{Engine: brokertest.OnFS(t, fs), Clock: clock, Logger: log.logger()}
			return brokertest.Open(t, opts, bourse.Queue{Name: "q"})
		}
		b := open()
		newBatch(t, b, flow.Flow{ID: "f"}, 3)
		for range 2 {
			if crash {
				fs = brokertest.Crashed(fs)
			}
			require.NoError(t, b.Close())
			clock.Advance(flow.OpenTimeout + time.Minute)
			b = open()
			clock.Advance(flow.OpenTimeout - time.Second)
			require.Equal(t, flow.Counts{Total: 3, Active: 3}, statusOf(t, b, "f").Counts)
		}
		clock.Advance(time.Second)
		s, err := flow.Wait(t.Context(), b, "f")
		require.NoError(t, err)
		require.Equal(t, flow.Cancelled, s.State, "its submitter has not come back")
		require.Equal(t, flow.CauseAbandoned, s.Reason.Cause)
		testenv.Until(t, func() bool { return log.count("neither extended nor closed") == 1 })
	}
}

func TestASlowBatchStaysOpen(t *testing.T) {
	brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{bourse.Queue{Name: "q"}}, func(t *testing.T, b *bourse.Broker) {
		const jobs = 4000
		batch := newBatch(t, b, flow.Flow{ID: "f"}, 1)
		for i := range jobs {
			brokertest.Elapse(time.Second)
			require.NoError(t, batch.Add(t.Context(), flow.NewJob(number, i)))
		}
		require.Equal(t, jobs, statusOf(t, b, "f").Counts.Active, "only the last job is in the buffer")
		require.NoError(t, batch.Close(t.Context()))
	})
}

func TestABatchThatWaitsForRoomStaysOpen(t *testing.T) {
	queues := []bourse.Declaration{bourse.Queue{Name: "q", MaxMessages: 2}, bourse.Queue{Name: "filler", Transient: true}}
	brokertest.Bubble(t, bourse.Options{MemoryLimit: 8 << 20}, queues, func(t *testing.T, b *bourse.Broker) {
		ctx, batch := t.Context(), newBatch(t, b, flow.Flow{ID: "f"}, 2)
		require.NoError(t, batch.Add(ctx, flow.NewJob(number, 3)))
		for range 4 {
			brokertest.Elapse(flow.OpenTimeout / 2)
			require.ErrorIs(t, batch.Flush(ctx), bourse.ErrQueueFull)
		}
		require.NoError(t, b.WorkOne(ctx, "q", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{}))

		for !inspect.Stats(t, b).Memory.Full {
			short, cancel := context.WithTimeout(ctx, time.Second)
			_ = b.Publish(short, bourse.Message{RoutingKey: "filler", Body: make([]byte, 1<<20)})
			cancel()
		}
		newBatch(t, b, flow.Flow{ID: "f"}, 2) // a repeat needs no memory
		closed := make(chan error)
		go func() { closed <- batch.Close(ctx) }() // ends with the purge
		brokertest.Elapse(2 * flow.OpenTimeout)
		_, err := b.Purge(ctx, "filler")
		require.NoError(t, errors.Join(err, <-closed))
		require.Equal(t, flow.Counts{Total: 3, Active: 2, Done: 1}, statusOf(t, b, "f").Counts)
	})
}

// The results of one stuck batch are larger than the memory limit. It blocks neither itself nor others, and its replay completes it.
func TestDoneStepsBlockNoPublisher(t *testing.T) {
	const jobs = 2400
	queues := []bourse.Declaration{bourse.Queue{Name: "q"}, bourse.Queue{Name: "other"}}
	brokertest.Bubble(t, bourse.Options{MemoryLimit: 8 << 20}, queues, func(t *testing.T, b *bourse.Broker) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		result := bytes.Repeat([]byte("7"), model.MaxResultBytes)
		_, err := b.StartWork(ctx, "q", func(_ context.Context, d *bourse.Delivery) error {
			if d.ID == "f/1" && len(d.Deaths) == 0 {
				return bourse.Reject(errors.New("no such address"))
			}
			return d.SetResult(result)
		}, bourse.WorkOptions{Prefetch: 64})
		require.NoError(t, err)
		batch := newBatch(t, b, flow.Flow{ID: "f"}, jobs)
		synctest.Wait()
		require.Greater(t, inspect.Stats(t, b).Memory.DoneSteps, int64(8<<20))
		require.NoError(t, batch.Add(ctx, flow.NewJob(number, jobs)))
		require.NoError(t, batch.Close(ctx))
		for range 5 { // most of the limit is still free
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "other", Body: make([]byte, 1<<20)}))
		}
		require.Empty(t, inspect.Stats(t, b).Pinned)

		_, err = b.Replay(ctx, bourse.ParkingQueue, bourse.ReplayOptions{})
		require.NoError(t, err)
		s, err := flow.Wait(ctx, b, "f")
		require.NoError(t, err)
		require.Equal(t, flow.Counts{Total: jobs + 1, Done: jobs + 1}, s.Counts)
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "other", Body: make([]byte, 1<<20)}))
	})
}

// Three stuck batches exceed MaxDoneBytes. Their callbacks still get all results.
func TestStuckFlowsKeepAwaitedResults(t *testing.T) {
	testenv.NotQuick(t)
	const jobs = flow.MaxDoneBytes * 2 / 5 / model.MaxResultBytes
	opts, queues := bourse.Options{MemoryLimit: 64 << 20}, []bourse.Declaration{bourse.Queue{Name: "q"}, bourse.Queue{Name: "calls"}}
	brokertest.Bubble(t, opts, queues, func(t *testing.T, b *bourse.Broker) {
		ctx, result := t.Context(), fmt.Appendf(nil, "%q", strings.Repeat("x", model.MaxResultBytes-2))
		_, err := b.StartWork(ctx, "q", func(_ context.Context, d *bourse.Delivery) error {
			if strings.HasSuffix(d.ID, "/1") && len(d.Deaths) == 0 {
				return bourse.Reject(errors.New("no such address"))
			}
			return d.SetResult(result)
		}, bourse.WorkOptions{Prefetch: 64})
		require.NoError(t, err)
		for _, id := range []string{"first", "second", "third"} {
			require.NoError(t, newBatch(t, b, flow.Flow{ID: id, OnSuccess: inQueue("calls").Job}, jobs).Close(ctx))
			brokertest.Elapse(24 * time.Hour)
		}
		require.Greater(t, inspect.Stats(t, b).Memory.IDs, int64(flow.MaxDoneBytes))
		for _, id := range []string{"first", "second"} {
			_, err = b.Replay(ctx, bourse.ParkingQueue, bourse.ReplayOptions{IDs: []string{id + "/1"}})
			require.NoError(t, err)
			synctest.Wait()
			d, err := b.Get(ctx, "calls")
			require.NoError(t, err)
			results, err := flow.Results[string](ctx, b, d)
			require.NoError(t, err)
			require.Len(t, results, jobs)
		}
	})
}

func TestARetriedAddLogsADifference(t *testing.T) { synctest.Test(t, testARetriedAddLogsADifference) }

func testARetriedAddLogsADifference(t *testing.T) {
	ctx, log := t.Context(), &logged{}
	b := brokertest.Open(t, bourse.Options{Logger: log.logger()}, bourse.Queue{Name: "q"})
	_, err := flow.Start(ctx, b, one(step("a")))
	require.NoError(t, err)
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	for _, n := range []int{1, 1, 2} {
		require.NoError(t, flow.Add(ctx, b, d, step("same"), flow.NewStep("x", number, n)))
	}
	testenv.Until(t, func() bool { return log.count("flow=f parent=a step=x count=1") == 1 })
	require.Equal(t, 1, log.count("differ"))
}

// A dead letter and a Batch can outlive their flow. They neither read nor extend a later flow with its ID.
func TestRunsOfAnIDStayApart(t *testing.T) {
	ctx, clock := t.Context(), bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
	b := brokertest.Open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"})
	f := flow.Flow{ID: "f", OnDead: flow.CancelRest}
	old := newBatch(t, b, f, 1)
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.NoError(t, d.Reject("no"))
	brokertest.Barrier(t, b, clock)
	clock.Advance(flow.DefaultRetention)

	newBatch(t, b, f, 1)
	require.NoError(t, b.WorkOne(ctx, "q", func(_ context.Context, d *bourse.Delivery) error { return d.SetResult([]byte("7")) },
		bourse.WorkOptions{}))
	require.ErrorIs(t, old.Close(ctx), bourse.ErrPrecondition)
	require.True(t, statusOf(t, b, "f").Open)
	letter, err := b.Get(ctx, bourse.ParkingQueue)
	require.NoError(t, err)
	_, err = flow.Result[int](ctx, b, letter, "1")
	require.ErrorIs(t, err, bourse.ErrNotFound)
}

// The log record with the steps that a running step has added is corrupt, and the record of that step's end is intact.
func TestRepairRunsNoFanInWithoutItsSteps(t *testing.T) {
	text := bourse.Kind[string]{Name: "text", Queue: "q"}
	for name, end := range map[string]func(*bourse.Delivery) error{
		"ack": func(d *bourse.Delivery) error { return d.AckSync(t.Context()) },
		"transaction": func(d *bourse.Delivery) error {
			return d.AckAndPublish(t.Context(), bourse.Message{RoutingKey: "other"})
		},
		"reject": func(d *bourse.Delivery) error { return d.Reject("no") },
	} {
		t.Run(name, func(t *testing.T) {
			ctx, dir := t.Context(), t.TempDir()
			b := brokertest.Open(t, bourse.Options{Dir: dir}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "other"})
			split := func(d *bourse.Delivery) error {
				return flow.Add(ctx, b, d, flow.NewStep("page-1", text, "a marker in the log"), flow.NewStep("page-2", text, "y"))
			}
			_, err := flow.Start(ctx, b, one(step("split"), step("merge", "split")))
			require.NoError(t, err)
			d, err := b.Get(ctx, "q")
			require.NoError(t, err)
			require.NoError(t, errors.Join(split(d), d.SaveProgress(ctx, bourse.Progress{Done: 2}), end(d)))
			testenv.Until(t, func() bool { return brokertest.Stats(t, b, "q").Dying == 0 })
			for i := range 3 {
				brokertest.Send(t, b, "other", fmt.Sprint(i))
			}
			broken := brokertest.ReadFiles(t, dir)
			require.NoError(t, b.Close())

			dir = t.TempDir()
			for name, content := range broken {
				content = bytes.ReplaceAll(content, []byte("a marker in the log"), []byte("A MARKER IN THE LOG"))
				require.NoError(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
			}
			report, err := bourse.Repair(ctx, dir)
			require.NoError(t, err)
			require.NotEmpty(t, report.Losses)

			b = brokertest.Open(t, bourse.Options{Dir: dir})
			var ran []string
			for statusOf(t, b, "f").State == flow.Running {
				d, err := b.Get(ctx, "q")
				require.NoError(t, err)
				ran = append(ran, d.ID)
				if saved, _ := d.Progress(ctx); d.ID == "f/split" && saved.Done == 0 {
					require.NoError(t, split(d))
				}
				require.NoError(t, d.AckSync(ctx))
			}
			require.Equal(t, []string{"f/split", "f/page-1", "f/page-2", "f/merge"}, ran)
			require.Equal(t, flow.Done, statusOf(t, b, "f").State)
		})
	}
}
