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
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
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
	testenv.Until(t, func() bool {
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
