package api_test

// Goal: a broker waits for a directory that is in use for exactly Options.DirWait. Method: a broker opens the directory of another broker
// under a test clock, and that of another process, which exits once it is waited for.

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/engine/enginetest"
	"github.com/boursemq/bourse/internal/test/brokertest"
	suite "github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/internal/test/patience"
	"github.com/boursemq/bourse/storage"
)

// waiter is a broker that is being opened.
type waiter struct {
	clock *bourse.TestClock
	told  atomic.Int32 // times that it was logged
	done  chan struct{}
	b     *bourse.Broker // set when done is closed, and so is err
	err   error
}

func waitFor(ctx context.Context, dir string, most time.Duration) *waiter {
	w := &waiter{clock: newClock(), done: make(chan struct{})}
	go func() { // ends with the wait
		defer close(w.done)
		w.b, w.err = bourse.NewBroker(ctx, bourse.Options{
			Dir: dir, DirWait: most, Clock: w.clock, Logger: slog.New(handling(func(text string) {
				if text == "the directory is in use, and waited for" {
					w.told.Add(1)
				}
			})),
		})
	}()
	return w
}

// rests returns when the broker is waiting for its clock, or has been opened.
func (w *waiter) rests(t *testing.T) (done bool) {
	t.Helper()
	patience.Until(t, func() bool {
		select {
		case <-w.done:
			done = true
		default:
		}
		return done || brokertest.Pending(w.clock) > 0
	})
	return done
}

func TestDirWait(t *testing.T) {
	noLeaks(t)
	dir := t.TempDir()
	old, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	require.NoError(t, err)
	require.NoError(t, old.Declare(ctx, bourse.Queue{Name: "q"}))
	_, err = bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	require.ErrorIs(t, err, bourse.ErrDirInUse, "nobody waits unasked")
	require.ErrorContains(t, err, dir)
	require.ErrorContains(t, err, fmt.Sprintf("process %d on ", os.Getpid()))

	const most = 123_450 * time.Microsecond
	w := waitFor(ctx, dir, most)
	begun := w.clock.Now()
	for !w.rests(t) {
		brokertest.Step(w.clock, begun.Add(time.Hour))
	}
	require.ErrorIs(t, w.err, bourse.ErrDirInUse)
	require.Equal(t, most, w.clock.Now().Sub(begun))

	given, cancel := context.WithCancel(ctx)
	w = waitFor(given, dir, time.Hour)
	require.False(t, w.rests(t))
	cancel()
	<-w.done
	require.ErrorIs(t, w.err, bourse.ErrDirInUse)
	require.ErrorIs(t, w.err, context.Canceled)
	require.Zero(t, brokertest.Pending(w.clock))

	w = waitFor(ctx, dir, time.Hour)
	for range 100 {
		require.False(t, w.rests(t))
		brokertest.Step(w.clock, w.clock.Now().Add(time.Hour))
	}
	send(t, old, "q", "the last")
	require.False(t, w.rests(t)) // before the Close, or its last try might still get the directory
	require.NoError(t, old.Close())
	brokertest.Step(w.clock, w.clock.Now().Add(time.Hour))
	<-w.done
	require.NoError(t, w.err)
	require.Equal(t, []string{"the last"}, drain(t, w.b, "q"))
	require.NoError(t, w.b.Close())
	require.EqualValues(t, 1, w.told.Load())

	_, err = bourse.NewBroker(ctx, bourse.Options{Dir: dir, DirWait: -1})
	var bad *bourse.InvalidError
	require.ErrorAs(t, err, &bad)
	require.Equal(t, "Options.DirWait", bad.Field)
}

const dirChildEnv = "BOURSE_DIR_CHILD"

// In a rolling deploy the new process waits for the old one, which may not exit cleanly.
func TestDirWaitForAProcess(t *testing.T) {
	dir := t.TempDir()
	cmd := exec.Command(os.Args[0], "-test.run=^TestDirChild$", "-test.timeout=300s")
	cmd.Env = append(os.Environ(), dirChildEnv+"="+dir)
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	line, err := bufio.NewReader(out).ReadString('\n')
	require.NoError(t, err)
	require.Equal(t, "open\n", line)

	b, err := bourse.NewBroker(ctx, bourse.Options{
		Dir: dir, DirWait: time.Hour, Logger: slog.New(handling(func(string) { _ = in.Close() })), // who waits is heard of
	})
	require.NoError(t, err)
	require.Error(t, cmd.Wait())
	require.Equal(t, []string{"from the old one"}, drain(t, b, "q"))
	require.NoError(t, b.Close())
}

// TestDirChild is the child process of TestDirWaitForAProcess.
func TestDirChild(t *testing.T) {
	dir := os.Getenv(dirChildEnv)
	if dir == "" {
		t.Skip("runs in a process of its own")
	}
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	send(t, b, "q", "from the old one")
	_, _ = os.Stdout.WriteString("open\n")
	_, _ = os.Stdin.Read(make([]byte, 1))
	os.Exit(3)
}

// Goal: a broker keeps using the directory that it has opened. Method: while the broker is open, its path is made to refer to the directory
// of another broker.

// openSmall opens a broker with small files in a directory.
func openSmall(t *testing.T, dir string) *bourse.Broker {
	t.Helper()
	e, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{SegmentBytes: 16 << 10, CheckpointBytes: 32 << 10})
	require.NoError(t, err)
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e})
	require.NoError(t, err)
	return b
}

// publishSome publishes messages of the owner until several files are full.
func publishSome(t *testing.T, b *bourse.Broker, owner string, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: fmt.Sprint(owner, i), Body: make([]byte, 1000)}))
	}
}

func TestBrokerStaysInItsDirectory(t *testing.T) {
	for _, way := range []struct {
		name, dir string
		begin     func() error
		turn      func(t *testing.T) error
		now       string // where the directory is then
	}{
		{"another working directory", "data", func() error { return os.Mkdir("elsewhere", 0o700) },
			func(t *testing.T) error { t.Chdir("elsewhere"); return nil }, "../data"},
		{"a switched link", "current", func() error {
			return errors.Join(os.Mkdir("v1", 0o700), os.Mkdir("v2", 0o700), os.Symlink("v1", "current"))
		}, func(*testing.T) error { return errors.Join(os.Symlink("v2", "next"), os.Rename("next", "current")) }, "v1"},
		{"a renamed parent", "app/data", func() error { return nil },
			func(*testing.T) error { return os.Rename("app", "old") }, "old/data"},
	} {
		t.Run(way.name, func(t *testing.T) {
			if runtime.GOOS == "windows" && way.dir != "data" {
				t.Skip("Windows neither renames a directory with open files nor makes links for everybody")
			}
			noLeaks(t)
			t.Chdir(t.TempDir())
			require.NoError(t, way.begin())
			mine := openSmall(t, way.dir)
			require.NoError(t, mine.Declare(ctx, bourse.Queue{Name: "q"}))
			publishSome(t, mine, "mine", 0, 20)

			require.NoError(t, way.turn(t))
			theirs := openSmall(t, way.dir)
			require.NoError(t, theirs.Declare(ctx, bourse.Queue{Name: "q"}))
			publishSome(t, theirs, "theirs", 0, 100)
			publishSome(t, mine, "mine", 20, 200)
			publishSome(t, theirs, "theirs", 100, 200)
			require.NoError(t, errors.Join(mine.Close(), theirs.Close()))

			for owner, dir := range map[string]string{"mine": way.now, "theirs": way.dir} {
				b := openSmall(t, dir)
				held, err := brokertest.Browse(b, "q")
				require.NoError(t, err)
				require.Len(t, held, 200, owner)
				for i, h := range held {
					require.Equal(t, fmt.Sprint(owner, i), h.Message.ID)
				}
				require.NoError(t, b.Close())
			}
		})
	}
}

// Goal: Compact shrinks a directory while the broker keeps working, loses nothing if it is interrupted, and ends when it is cancelled.
// Method: publishers and consumers run meanwhile, and the directory is checked after reopening. Each call of the file system fails in turn.
// The tests of package storage cover the log alone.

func TestCompact(t *testing.T) {
	noLeaks(t)
	fs := new(storage.MemFS)
	b, err := openFault(fs, "data")
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}, bourse.Queue{Name: "beside"}))
	stay := brokertest.Leave(t, b, 600, 3)
	var published []string
	stop := make(chan struct{})
	publishing := make(chan struct{})
	began := sync.OnceFunc(func() { close(publishing) })
	var all sync.WaitGroup
	all.Go(func() { // ends by stop
		defer began()
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
			}
			id := fmt.Sprint("b", i)
			if err := b.Publish(ctx, bourse.Message{RoutingKey: "beside", ID: id, Body: make([]byte, 500)}); err != nil {
				t.Error(err)
				return
			}
			published = append(published, id)
			began()
		}
	})
	<-publishing
	for range 2 { // two at once
		all.Go(func() {
			for range 3 {
				if err := b.Compact(ctx); err != nil {
					t.Error(err)
				}
			}
		})
	}
	require.NoError(t, b.Compact(ctx))
	close(stop)
	all.Wait()
	_, err = b.Purge(ctx, "beside")
	require.NoError(t, err)
	require.NoError(t, b.Compact(ctx))
	require.Equal(t, stay, brokertest.IDs(t, b, "q"))
	require.NoError(t, b.Close())
	require.ErrorIs(t, b.Compact(ctx), bourse.ErrClosed)

	require.Less(t, fs.Used(), int64(len(stay)*1100*9/8+(64<<10))) // segments of 64 KiB
	b, err = openFault(fs, "data")
	require.NoError(t, err)
	require.Equal(t, stay, brokertest.IDs(t, b, "q"))
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.Len(t, d.Body, 1000)
	require.NotEmpty(t, published)
	require.NoError(t, b.Close())
}

func TestCompactRefused(t *testing.T) {
	b, err := openFault(new(storage.MemFS), "data")
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	brokertest.Leave(t, b, 100, 2)
	gone, cancel := context.WithCancel(ctx)
	cancel()
	require.ErrorIs(t, b.Compact(gone), context.Canceled)
	require.NoError(t, b.Close())
}

// Goal: Close writes a checkpoint where that is worthwhile, so that a corrupt message later costs only itself. Method: in-memory
// directories with a flipped bit in a message, with a large state, and on a disk that refuses the checkpoint.

// checkpoints returns the names of the checkpoint files in the directory.
func checkpoints(t *testing.T, fs storage.FS) (names []string) {
	all, err := fs.ReadDir("data")
	require.NoError(t, err)
	for _, name := range all {
		if filepath.Ext(name) == ".ckpt" {
			names = append(names, name)
		}
	}
	return names
}

// A flipped bit in one of a hundred messages kept the directory from opening.
func TestCloseLeavesCheckpoint(t *testing.T) {
	fs := new(storage.MemFS)
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	var bodies []string
	for i := range 100 {
		bodies = append(bodies, fmt.Sprintf("message %02d.", i))
	}
	send(t, b, "q", bodies...)
	require.NoError(t, b.Close())
	require.Len(t, checkpoints(t, fs), 1)
	flip(t, fs, "message 42.")

	b = open(t, bourse.Options{Engine: onFS(t, fs)})
	require.Zero(t, b.Stats().Storage.Checkpoints)
	whole := 0
	for m, err := range b.Browse(ctx, "q", bourse.BrowseOptions{}) {
		if m.Seq == 43 {
			var corrupt *storage.CorruptError
			require.ErrorAs(t, err, &corrupt)
			continue
		}
		require.NoError(t, err)
		require.Equal(t, bodies[m.Seq-1], string(m.Body))
		whole++
	}
	require.Equal(t, 99, whole)
}

// Close writes no checkpoint if that would take longer than replaying the log.
func TestCloseSparesLargeState(t *testing.T) {
	fs := new(storage.MemFS)
	engine := func() bourse.Engine {
		e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs, CheckpointBytes: 1 << 40})
		require.NoError(t, err)
		return e
	}
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: engine()})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	batch := make([]bourse.Message, 10_000)
	for i := range batch {
		batch[i] = bourse.Message{RoutingKey: "q"}
	}
	for range 5 {
		require.NoError(t, b.PublishBatch(ctx, batch))
	}
	require.NoError(t, b.Close())
	left := checkpoints(t, fs)
	require.Len(t, left, 1, "an open would have to replay more than that")

	b, err = bourse.NewBroker(ctx, bourse.Options{Engine: engine()})
	require.NoError(t, err)
	require.NoError(t, b.Publish(ctx, batch[0]))
	require.NoError(t, b.Close())
	require.Equal(t, left, checkpoints(t, fs), "one more message is not worth another")
	b = open(t, bourse.Options{Engine: engine()})
	require.Equal(t, 50_001, stats(t, b, "q").Ready)
}

// Close succeeds even if the checkpoint cannot be written.
func TestCloseWithoutCheckpoint(t *testing.T) {
	for _, op := range []string{"create", "write", "sync", "rename"} {
		disk := new(storage.MemFS)
		fs := &storage.FaultFS{FS: disk, Rule: func(did, name string, _ int) error {
			if did == op && strings.Contains(name, ".ckpt") {
				return errors.New("no")
			}
			return nil
		}}
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		send(t, b, "q", "one", "two")
		require.NoError(t, b.Close(), op)
		require.Empty(t, checkpoints(t, disk), op)
		b = open(t, bourse.Options{Engine: onFS(t, disk)})
		require.Equal(t, 2, stats(t, b, "q").Ready, op)
	}
}

// Goal: checkpoints write at most an eighth as much as the log, however large the backlog is. That also holds after a restart, when the
// last checkpoint was written by another process. Method: a growing backlog, on a file system that counts bytes.

// checkpointFS counts the bytes of checkpoints.
type checkpointFS struct {
	*storage.MemFS
	written, last atomic.Int64 // of all, and of the last one
}

func (c *checkpointFS) Create(name string) (storage.File, error) {
	f, err := c.MemFS.Create(name)
	if err != nil || !strings.Contains(name, ".ckpt") {
		return f, err
	}
	c.last.Store(0)
	return checkpointFile{f, c}, nil
}

type checkpointFile struct {
	storage.File
	of *checkpointFS
}

func (f checkpointFile) WriteAt(p []byte, off int64) (int, error) {
	f.of.written.Add(int64(len(p)))
	f.of.last.Add(int64(len(p)))
	return f.File.WriteAt(p, off)
}

func TestCheckpointsCostAShareOfTheLog(t *testing.T) {
	fs := &checkpointFS{MemFS: new(storage.MemFS)}
	// Each message has a group, so that little can be packed and the state is large.
	fill := func(b *bourse.Broker, from, to int) {
		for ; from < to; from += 100 {
			ms := make([]bourse.Message, 100)
			for i := range ms {
				ms[i] = bourse.Message{RoutingKey: "deep", GroupID: fmt.Sprint("group ", (from+i)%1000), Body: []byte("small")}
			}
			require.NoError(t, b.PublishBatch(ctx, ms))
		}
	}
	b := open(t, bourse.Options{Engine: onFS(t, fs)}, bourse.Queue{Name: "deep"})
	fill(b, 0, 40_000)
	s := b.Stats().Storage
	written, last := fs.written.Load(), fs.last.Load()
	t.Logf("%d checkpoints of together %d bytes for %d bytes of log", s.Checkpoints, written, s.Written)
	require.Greater(t, s.Checkpoints, uint64(2))
	require.LessOrEqual(t, written-last, int64(s.Written)/8, "the last one is paid for by what comes behind it")

	for b.Stats().Storage.Tail < 512<<10 { // twice what would be enough for a small state
		fill(b, 0, 100)
	}
	image := &checkpointFS{MemFS: crashed(fs.MemFS)}
	b = open(t, bourse.Options{Engine: onFS(t, image)})
	fill(b, 0, 2000)
	s = b.Stats().Storage
	require.Greater(t, s.Tail, int64(512<<10))
	require.Zero(t, image.written.Load(), "the tail was not long enough for one when it was written")
}

// Goal: the features of queues survive a restart of the local engine, as they survive a change of leader in package replicate. Method: the
// same checks, suite.Features, with the broker closed and reopened, or killed and recovered, in between.

func TestLocalFeatures(t *testing.T) {
	noLeaks(t)
	for _, name := range []string{"closed", "killed"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel() // both wait for times to pass
			fs := new(storage.MemFS)
			open := func() *bourse.Broker {
				b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
				require.NoError(t, err)
				return b
			}
			bounded, cancel := patience.Context(ctx)
			defer cancel()
			b := open()
			for _, f := range suite.Features() {
				for _, q := range f.Queues {
					require.NoError(t, b.Declare(ctx, q))
				}
				require.NoError(t, f.Fill(bounded, b), f.Name)
			}
			left := crashed(fs)
			require.NoError(t, b.Close())
			if name == "killed" {
				fs = left
			}
			b = open()
			defer func() { require.NoError(t, b.Close()) }()
			for _, f := range suite.Features() {
				require.NoError(t, f.Verify(bounded, b), f.Name)
			}
		})
	}
}

// Goal: the local engine conforms to package engine. Method: the conformance suite, once with default sizes on real files, and once in
// memory with segments and checkpoints so small that every case goes through many of them.

func TestLocalEngine(t *testing.T) {
	for name, local := range map[string]struct {
		fs   storage.FS
		opts bourse.LocalOptions
	}{
		"files":  {},
		"memory": {fs: &storage.MemFS{}, opts: bourse.LocalOptions{SegmentBytes: 64 << 10, CheckpointBytes: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			enginetest.Run(t, func(t *testing.T) enginetest.Harness {
				dir, opts := t.TempDir(), local.opts
				opts.FS = local.fs
				return enginetest.Harness{
					Open: func() (bourse.Engine, error) { return bourse.NewLocalEngine(dir, opts) },
				}
			})
		})
	}
}

// remote is an engine whose first log is shared by several nodes. The declarations of other nodes arrive with the next CatchUp.
type remote struct {
	bourse.Engine
	behind atomic.Bool
	learn  func() error // what CatchUp does
}

func (r *remote) Open(ctx context.Context, shard uint64, m engine.Machine) (engine.Log, error) {
	log, err := r.Engine.Open(ctx, shard, m)
	if shard != 1 {
		return log, err
	}
	return remoteLog{log, r}, err
}

type remoteLog struct {
	engine.Log
	r *remote
}

func (l remoteLog) Behind() bool { return l.r.behind.Load() }

func (l remoteLog) CatchUp(context.Context) error {
	l.r.behind.Store(false)
	return l.r.learn()
}

// A declaration of another node counts as soon as its Declare has returned, even for a broker that has not applied it yet.
func TestDeclarationsOfOtherNodes(t *testing.T) {
	r := &remote{Engine: brokertest.PerQueue(onFS(t, &storage.MemFS{})), learn: func() error { return nil }}
	b := open(t, bourse.Options{Engine: r}, bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Queue{Name: "here"},
		bourse.Binding{Exchange: "all", Queue: "here"})
	next := 0
	others := func() string { // declare a queue elsewhere
		next++
		name := fmt.Sprint("queue ", next)
		r.learn = func() error {
			r.learn = func() error { return nil }
			return b.Declare(ctx, bourse.Queue{Name: name, DeadLetter: bourse.DeadLetter{RoutingKey: "dead " + name}},
				bourse.Binding{Exchange: "all", Queue: name})
		}
		return name
	}
	m := bourse.Message{Exchange: "all"}
	for what, publish := range map[string]func() error{
		"Publish":       func() error { return b.Publish(ctx, m) },
		"PublishAsync":  func() error { return b.PublishAsync(ctx, m).Wait(ctx) },
		"PublishBatch":  func() error { return b.PublishBatch(ctx, []bourse.Message{m}) },
		"PublishAtomic": func() error { return b.PublishAtomic(ctx, []bourse.Message{m}) },
	} {
		queue := others()
		r.behind.Store(true) // one queue of the exchange is known, and one is not
		err := publish()
		if what == "PublishAtomic" {
			require.ErrorIs(t, err, bourse.ErrNotAtomic, "it would have gone to one of them")
			continue
		}
		require.NoError(t, err)
		require.Equal(t, 1, stats(t, b, queue).Ready, what)
	}

	// A broker that is not behind catches up only before it reports that something is missing.
	queue := others()
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: queue}))
	require.Equal(t, 1, stats(t, b, queue).Ready)
	_, err := b.Enqueue(ctx, others(), bourse.Message{})
	require.NoError(t, err)
	_, err = b.Subscribe(ctx, others(), bourse.SubscribeOptions{})
	require.NoError(t, err)
	_, err = b.Get(ctx, others())
	require.ErrorIs(t, err, bourse.ErrEmpty)
	_, err = b.Purge(ctx, others())
	require.NoError(t, err)
	require.NoError(t, b.Pause(ctx, others()))
	for range b.Browse(ctx, others(), bourse.BrowseOptions{}) {
		require.Fail(t, "a message, or an error")
	}

	// A dead letter finds its queue.
	dead := "dead " + queue
	r.learn = func() error {
		r.learn = func() error { return nil }
		return b.Declare(ctx, bourse.Queue{Name: dead})
	}
	require.NoError(t, mustGet(t, b, queue).Reject("no use"))
	patience.Until(t, func() bool { q, _ := b.QueueStats(dead); return q.Ready == 1 })
}

// An Update whose caller gives up while the disk hangs still finds what was prepared for it, and does not block the next one.
func TestUpdateGivenUpStaysPrepared(t *testing.T) {
	noLeaks(t)
	fs := newHeldFS()
	b := open(t, bourse.Options{Engine: onFS(t, fs)}, bourse.Queue{Name: "q", Priorities: 3})
	require.NoError(t, b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "q", Priority: 2}}, 1100)))
	barrier(t, b, nil)
	before := b.Stats().Storage.Records
	short, giveUp := context.WithCancel(ctx)
	done := make(chan error, 1)
	fs.hold(true)
	go func() { done <- b.Update(short, bourse.Queue{Name: "q", Priorities: 2}) }() // ends by giveUp
	patience.Until(t, func() bool { return b.Stats().Storage.Records > before })
	giveUp()
	err := <-done
	fs.hold(false)
	require.ErrorIs(t, err, bourse.ErrUnknownOutcome)
	require.NoError(t, b.Update(ctx, bourse.Queue{Name: "q"}))
	require.Zero(t, unprepared(b, "q"))
}

// slowShards is an engine that takes an hour to open the log of a queue.
type slowShards struct{ bourse.Engine }

func (e slowShards) Open(ctx context.Context, shard uint64, m engine.Machine) (engine.Log, error) {
	if shard > 2 {
		<-time.After(time.Hour)
	}
	return e.Engine.Open(ctx, shard, m)
}

func TestScheduleWaitsForItsQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(t.Context(), bourse.Options{Engine: slowShards{brokertest.PerQueue(onFS(t, &storage.MemFS{}))}})
		require.NoError(t, err)
		defer func() { require.NoError(t, b.Close()) }()
		require.NoError(t, b.Declare(t.Context(), bourse.Queue{Name: "q"},
			bourse.Schedule{Name: "s", Every: 40 * time.Minute, Message: bourse.Message{RoutingKey: "q"}}))
		synctest.Wait()
		stats, _ := b.QueueStats("q")
		require.Equal(t, 1, stats.Ready)
	})
}
