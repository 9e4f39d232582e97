package suites_test

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"flag"
	"io"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: a large backlog in one queue takes little memory, opens quickly and is cheap to checkpoint, and each message is delivered once and
// in order. Method: the public API on a real disk, with incompressible bodies of 1 KB; memory as the kernel reports it. `.ci/check
// core/backlog` runs it with millions of messages.

// These bounds leave room for a noisy machine. With ten million messages the measured memory is half of them.
const (
	backlogBase    = 200 << 20              // bytes of the process without a backlog: bodies, batches, the runtime
	backlogMost    = 30                     // further bytes for each message: its packed form, and as much again for the garbage collector
	backlogPeak    = 50                     // the same at the peak, as while a checkpoint is written
	backlogHeap    = 24.0                   // heap bytes for each message, not counting caches
	backlogEach    = time.Microsecond       // time to open, for each message, in the best of backlogOpens tries
	backlogOpens   = 3                      // several, since the machine has other load
	backlogCapture = 100 * time.Millisecond // how long publishers may stall when a checkpoint begins
)

var (
	backlog      = flag.Int("backlog", 0, "messages of TestBacklog, which then has bounds for its memory; 0: a few, without bounds")
	backlogTimed = flag.Bool("backlog.timed", false, "TestBacklog has bounds for times too")
)

func TestBacklog(t *testing.T) {
	testenv.NotQuick(t)
	n, bound := *backlog, *backlog > 0
	if !bound {
		n = 20_000
	}
	ctx, dir := context.Background(), t.TempDir()
	opened := func() (*bourse.Broker, time.Duration) {
		start := time.Now()
		b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
		require.NoError(t, err)
		return b, time.Since(start)
	}
	b, _ := opened()
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "jobs"}))
	idle := residentBytes(t)
	start := time.Now()
	fillBacklog(t, b, n)
	t.Logf("%d messages published in %v", n, time.Since(start).Round(time.Millisecond))
	within := func(when string) {
		rss, most := residentBytes(t), memoryOf(t, "VmHWM:")
		t.Logf("%s: %d MiB of memory, %d MiB at most so far, %d MiB before; %.1f bytes for each message", when, rss>>20, most>>20, idle>>20,
			float64(rss-idle)/float64(n))
		if bound {
			require.LessOrEqual(t, rss, int64(backlogBase+backlogMost*n), "bytes of memory %s", when)
			require.LessOrEqual(t, most, int64(backlogBase+backlogPeak*n), "at most, until %s", when)
		}
	}
	within("filled")
	runtime.GC()
	var heap runtime.MemStats
	runtime.ReadMemStats(&heap)
	memory := inspect.Stats(t, b).Memory
	each := float64(int64(heap.HeapAlloc)-memory.Cached-memory.ReadAhead) / float64(n)
	t.Logf("%.1f bytes of heap for each of them beside the caches; %.1f count for Options.MemoryLimit", each,
		float64(memory.Waiting)/float64(n))
	if bound {
		require.LessOrEqual(t, each, backlogHeap)
	}

	require.NoError(t, b.Close())
	b = nil
	debug.FreeOSMemory()
	measureCheckpoint(t, dir, bound && *backlogTimed)
	debug.FreeOSMemory()
	b, took := opened()
	defer func() { _ = b.Close() }()
	t.Logf("reopened in %v", took.Round(time.Millisecond))
	within("reopened")
	if bound && *backlogTimed {
		for range backlogOpens - 1 {
			require.NoError(t, b.Close())
			var again time.Duration
			b, again = opened()
			t.Logf("and in %v", again.Round(time.Millisecond))
			took = min(took, again)
		}
		require.LessOrEqual(t, took, max(time.Duration(n)*backlogEach, time.Second))
	}
	stats, ok := inspect.QueueStats(t, b, "jobs")
	require.True(t, ok)
	require.Equal(t, n, stats.Ready)

	start = time.Now()
	drainBacklog(t, b, n)
	t.Logf("drained in %v", time.Since(start).Round(time.Millisecond))
	within("drained")
}

// measureCheckpoint captures and writes a checkpoint of dir as a log does, and measures that.
func measureCheckpoint(t *testing.T, dir string, bound bool) {
	e, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{})
	require.NoError(t, err)
	w := &brokertest.Watched{Engine: e}
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: w})
	require.NoError(t, err)
	start := time.Now()
	state, err := w.Machine.Snapshot()
	captured := time.Since(start)
	require.NoError(t, err)
	written, err := state.WriteTo(io.Discard)
	require.NoError(t, err)
	t.Logf("a checkpoint of %d bytes: captured in %v, encoded in %v", written, captured, time.Since(start)-captured)
	if bound {
		require.LessOrEqual(t, captured, backlogCapture)
	}
	require.NoError(t, b.Close())
}

// fillBacklog publishes n messages, each of which begins with its number.
func fillBacklog(t *testing.T, b *bourse.Broker, n int) {
	body := make([]byte, 1024)
	_, _ = rand.Read(body)
	batch := make([]bourse.Message, 0, 1000)
	for i := range n {
		mine := append([]byte(nil), body...)
		binary.LittleEndian.PutUint64(mine, uint64(i))
		batch = append(batch, bourse.Message{RoutingKey: "jobs", Body: mine})
		if len(batch) == cap(batch) || i == n-1 {
			require.NoError(t, b.PublishBatch(context.Background(), batch))
			batch = batch[:0]
		}
	}
}

// drainBacklog consumes n messages, which must be those of fillBacklog in order, and checks that no more follow.
func drainBacklog(t *testing.T, b *bourse.Broker, n int) {
	ctx := context.Background()
	sub, err := b.Subscribe(ctx, "jobs", bourse.SubscribeOptions{Prefetch: 1000})
	require.NoError(t, err)
	for i := range n {
		d, err := sub.Next(ctx)
		require.NoError(t, err)
		if got := binary.LittleEndian.Uint64(d.Body); got != uint64(i) || len(d.Body) != 1024 {
			t.Fatalf("message %d of %d bytes, want %d", got, len(d.Body), i)
		}
		require.NoError(t, d.Ack())
	}
	require.NoError(t, sub.Close())
	stats, ok := inspect.QueueStats(t, b, "jobs")
	require.True(t, ok)
	require.Zero(t, stats.Ready+stats.Unacked)
}

// residentBytes returns the resident memory of the process.
func residentBytes(t *testing.T) int64 { return memoryOf(t, "VmRSS:") }

// memoryOf returns the memory figure of that name that the kernel reports for the process, in bytes. VmHWM is the peak.
func memoryOf(t *testing.T, name string) int64 {
	status, err := os.ReadFile("/proc/self/status")
	require.NoError(t, err)
	for line := range strings.Lines(string(status)) {
		if rest, ok := strings.CutPrefix(line, name); ok {
			kib, err := strconv.ParseInt(strings.Fields(rest)[0], 10, 64)
			require.NoError(t, err)
			return kib << 10
		}
	}
	t.Fatal("the kernel does not say")
	return 0
}
