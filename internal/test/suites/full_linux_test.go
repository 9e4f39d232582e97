package suites_test

// Goal: a disk that fills up during a publish, a checkpoint, a compaction or a start loses no confirmed message. As soon as a drain or
// another program frees space, the broker continues without a restart or a call. Method: small ext4 and tmpfs disks are filled by
// publishers until ErrDiskFull, and then to the last block by an unrelated file. All confirmed messages must be delivered, in order. The
// same is tested for a process that runs out of file descriptors.

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

var fullFills = flag.Int("full.fills", 0, "fills of TestFull, which then must run; 0: a few, if it can")

// fullRun is one disk.
type fullRun struct {
	t       *testing.T
	disk    *disk
	minFree int64
	b       *bourse.Broker
	sent    int
	stored  map[int][]string // confirmed and not acked, by publisher, in order
	total   int
}

func (r *fullRun) open() error {
	e, err := bourse.NewLocalEngine(filepath.Join(r.disk.dir, "data"), bourse.LocalOptions{
		SegmentBytes: 64 << 10, CheckpointBytes: 128 << 10, MinFreeDisk: r.minFree,
	})
	if err == nil {
		r.b, err = bourse.NewBroker(ctx, bourse.Options{Engine: e})
	}
	return err
}

// fullBody returns an incompressible body. Few large messages keep the state small, for which a full disk has little space.
func fullBody(sent, n int) []byte {
	b := make([]byte, 3000+n%7*1500)
	_, _ = rand.NewChaCha8([32]byte{byte(sent), byte(n), byte(n >> 8)}).Read(b)
	return b
}

// fill publishes from several goroutines until each has been refused.
func (r *fullRun) fill() {
	var mu sync.Mutex
	var all sync.WaitGroup
	r.sent++
	for pub := range 3 {
		all.Go(func() {
			for n := 0; ; n++ {
				id := fmt.Sprintf("%d.%d.%d", r.sent, pub, n)
				err := r.b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: id, Body: fullBody(r.sent, n)})
				if err != nil {
					if !errors.Is(err, bourse.ErrDiskFull) || errors.Is(err, bourse.ErrUnknownOutcome) {
						r.t.Error(err)
					}
					return
				}
				mu.Lock()
				r.stored[pub] = append(r.stored[pub], id)
				r.total++
				mu.Unlock()
			}
		})
	}
	all.Wait()
}

// tooLarge publishes a message that the disk has no room for, which must not take the room from other messages.
func (r *fullRun) tooLarge(disk int64) {
	free := inspect.Stats(r.t, r.b).Storage.DiskFree
	require.ErrorIs(r.t, r.b.Publish(ctx, bourse.Message{RoutingKey: "q", Body: noise(1, int(disk))}), bourse.ErrDiskFull)
	require.Greater(r.t, inspect.Stats(r.t, r.b).Storage.DiskFree, free*3/4, "there were %d bytes free", free)
}

// scatter publishes until it is refused. One message in twenty goes to the other queue, and it returns their ids.
func (r *fullRun) scatter() (kept []string) {
	r.sent++
	for n := 0; ; n++ {
		m := bourse.Message{RoutingKey: "q", ID: fmt.Sprintf("%d.0.%d", r.sent, n), Body: fullBody(r.sent, n)}
		if n%20 == 0 {
			m.RoutingKey = "other"
			m.Body = m.Body[:100]
		}
		switch err := r.b.Publish(ctx, m); {
		case err != nil:
			require.ErrorIs(r.t, err, bourse.ErrDiskFull)
			return kept
		case n%20 == 0:
			kept = append(kept, m.ID)
		default:
			r.stored[0] = append(r.stored[0], m.ID)
			r.total++
		}
	}
}

// ballast writes a file of that many bytes, or until the disk is full, and returns a function that removes it.
func (r *fullRun) ballast(bytes int) (remove func()) {
	name := filepath.Join(r.disk.dir, "ballast")
	f, err := os.Create(name)
	require.NoError(r.t, err)
	for size := 64 << 10; size >= 512 && bytes > 0; bytes -= size {
		if _, err := f.Write(make([]byte, size)); err != nil {
			require.ErrorIs(r.t, err, syscall.ENOSPC)
			size /= 2
		}
	}
	_ = f.Sync() // some file systems allocate blocks only now
	require.NoError(r.t, f.Close())
	return func() { require.NoError(r.t, os.Remove(name)) }
}

// take consumes n messages, and expects the confirmed ones in order. When an ack finds no space, it calls relief.
func (r *fullRun) take(n int, relief func()) {
	settle := func(call func() error) {
		err := call()
		if errors.Is(err, bourse.ErrDiskFull) {
			if relief != nil {
				relief()
				relief = nil
			}
			testenv.Until(r.t, func() bool {
				err = call()
				if err != nil {
					require.ErrorIs(r.t, err, bourse.ErrDiskFull)
				}
				return err == nil
			})
		}
		require.NoError(r.t, err)
	}
	s, err := r.b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 1})
	require.NoError(r.t, err)
	for i := range n {
		d := next(r.t, s)
		var gen, pub, number int
		_, err := fmt.Sscanf(d.ID, "%d.%d.%d", &gen, &pub, &number)
		require.NoError(r.t, err)
		require.NotEmpty(r.t, r.stored[pub], d.ID)
		require.Equal(r.t, r.stored[pub][0], d.ID)
		r.stored[pub] = r.stored[pub][1:]
		switch i % 10 {
		case 3:
			settle(d.Nack)
			settle(next(r.t, s).Ack)
		case 5:
			settle(func() error { return d.AckSync(ctx) })
		default:
			settle(d.Ack)
		}
	}
	require.NoError(r.t, s.Close())
	if relief != nil {
		relief()
	}
}

func (r *fullRun) left() int { return len(r.stored[0]) + len(r.stored[1]) + len(r.stored[2]) }

// accepts waits until publishing works.
func (r *fullRun) accepts(what string) {
	testenv.Until(r.t, func() bool {
		err := r.b.Publish(ctx, bourse.Message{RoutingKey: "other"})
		if err != nil {
			require.ErrorIs(r.t, err, bourse.ErrDiskFull)
		}
		return err == nil
	}, fmt.Sprintf("%s: there is space, and publishing does not go on", what))
}

// fullScenarios lists the scenarios on a full disk.
var fullScenarios = []struct {
	name string
	do   func(r *fullRun)
}{
	{"drained", func(r *fullRun) { r.take(r.left(), nil) }},
	{"space from elsewhere", func(r *fullRun) {
		r.take(r.left(), nil)
		r.accepts("space from elsewhere, before")
		remove := r.ballast(1 << 20)
		r.fill()
		remove()
		r.accepts("space from elsewhere")
	}},
	{"full to the last block, and drained", func(r *fullRun) {
		remove := r.ballast(math.MaxInt)
		r.take(r.left(), remove) // with checkpoints that have no space
	}},
	{"opened while full", func(r *fullRun) {
		remove := r.ballast(math.MaxInt)
		require.NoError(r.t, r.b.Close())
		if err := r.open(); err != nil {
			require.ErrorIs(r.t, err, bourse.ErrDiskFull)
			remove()
			require.NoError(r.t, r.open())
			remove = nil
		}
		r.take(r.left(), remove)
	}},
	{"compacted while full", func(r *fullRun) {
		r.take(r.left(), nil)
		r.accepts("compacted while full, before")
		kept := r.scatter()
		remove := r.ballast(math.MaxInt)
		r.take(r.left(), func() { // all files are nearly empty, and there is no block for another
			bounded, cancel := testenv.Context(ctx)
			defer cancel()
			if err := r.b.Compact(bounded); err != nil {
				require.ErrorIs(r.t, err, bourse.ErrDiskFull)
			}
			remove()
		})
		held, err := brokertest.Browse(r.b, "other")
		require.NoError(r.t, err)
		var found []string
		for _, h := range held {
			if strings.Contains(h.Message.ID, ".") { // otherwise it was published by accepts
				found = append(found, h.Message.ID)
			}
		}
		require.Equal(r.t, kept, found)
	}},
	{"others are first", func(r *fullRun) {
		r.take(r.left(), nil)
		r.accepts("others are first, before")
		remove := r.ballast(math.MaxInt) // while the broker is idle
		r.fill()
		remove()
	}},
}

func TestFull(t *testing.T) {
	noLeaks(t)
	fills, must := *fullFills, *fullFills > 0
	if !must {
		if testing.Short() {
			t.Skip("it mounts")
		}
		fills = 2 * len(fullScenarios)
	}
	total, done := 0, 0
	for _, c := range []struct {
		kind    string
		bytes   int64
		minFree int64
	}{{"ext4", 10 << 20, -1}, {"tmpfs", 4 << 20, -1}, {"ext4", 10 << 20, 2 << 20}, {"tmpfs", 4 << 20, 1 << 20}} {
		t.Run(fmt.Sprintf("%s %d", c.kind, c.minFree), func(t *testing.T) {
			r := &fullRun{t: t, disk: newDisk(t, c.kind, c.bytes, must), minFree: c.minFree, stored: map[int][]string{}}
			require.NoError(t, r.open())
			defer func() { _ = r.b.Close() }()
			require.NoError(t, r.b.Declare(ctx, bourse.Queue{Name: "q"}, bourse.Queue{Name: "other"}))
			r.tooLarge(c.bytes)
			for i := range (fills + 3) / 4 {
				r.fill()
				done++
				way := fullScenarios[i%len(fullScenarios)]
				way.do(r)
				r.accepts(way.name)
				r.take(r.left(), nil)
				_, err := r.b.Purge(ctx, "other")
				require.NoError(t, err)
				require.Zero(t, stats(t, r.b, "q").Ready, "%s: more than was confirmed", way.name)
				r.accepts(way.name + ", drained")
			}
			require.NoError(t, r.b.Close())
			require.NoError(t, r.open())
			require.Zero(t, stats(t, r.b, "q").Ready)
			require.NoError(t, r.b.Close())
			require.Empty(t, r.disk.files())
			total += r.total
		})
	}
	if t.Failed() || done == 0 {
		return
	}
	descriptors := 0
	t.Run("descriptors", func(t *testing.T) { descriptors = runOutOfDescriptors(t) })
	fmt.Printf("disk full: %d fills of ext4 and tmpfs, %d confirmed; out of descriptors: %d times; 0 lost\n", done, total, descriptors)
	if must {
		require.GreaterOrEqual(t, done, fills)
		require.Greater(t, total, 50*fills)
	}
}

const descriptorsEnv = "BOURSE_DESCRIPTORS_CHILD"

// runOutOfDescriptors works in a process that runs out of file descriptors, and returns how often that happened.
func runOutOfDescriptors(t *testing.T) (times int) {
	cmd := exec.Command(os.Args[0], "-test.run=^TestDescriptorsChild$", "-test.timeout="+testenv.Limit.String())
	cmd.Env = append(os.Environ(), descriptorsEnv+"="+filepath.Join(t.TempDir(), "data"))
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	for line := range strings.Lines(string(out)) {
		_, _ = fmt.Sscanf(line, "@ %d times", &times)
	}
	require.Positive(t, times, "%s", out)
	return times
}

// TestDescriptorsChild is not a test of its own.
func TestDescriptorsChild(t *testing.T) {
	dir := os.Getenv(descriptorsEnv)
	if dir == "" {
		t.Skip("runs in a process of its own")
	}
	b, err := openFault(storage.OS, dir)
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	var before syscall.Rlimit
	require.NoError(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &before))
	limit := func(n uint64) {
		require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: n, Max: before.Max}))
	}
	const rounds = 10
	// Wait for one confirm first: the log may still be creating its reserve, without which it would refuse every publish.
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "first"}))
	all := []string{"first"}
	for range rounds {
		limit(3) // fewer than are open, so none can be opened
		all = append(all, fillUp(t, b, len(all))...)
		bounded, cancel := testenv.Context(ctx)
		d, err := b.Get(bounded, "q") // stored messages can still be consumed
		require.NoError(t, err)
		require.Equal(t, all[0], d.ID)
		require.NoError(t, d.Release(0))
		cancel()
		limit(before.Cur)
		testenv.Until(t, func() bool {
			err := b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "probe"})
			if err != nil {
				require.ErrorIs(t, err, bourse.ErrDiskFull)
			}
			return err == nil
		})
		all = append(all, "probe")
	}
	require.NoError(t, b.Close())
	b, err = openFault(storage.OS, dir)
	require.NoError(t, err)
	held, err := brokertest.Browse(b, "q")
	require.NoError(t, err)
	var found []string
	for _, h := range held {
		found = append(found, h.Message.ID)
	}
	require.True(t, slices.Equal(all, found))
	require.NoError(t, b.Close())
	fmt.Printf("@ %d times\n", rounds)
}
