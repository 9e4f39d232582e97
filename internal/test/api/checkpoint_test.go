package api_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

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
	require.Zero(t, inspect.Stats(t, b).Storage.Checkpoints)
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
	testenv.NotQuick(t)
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
	s := inspect.Stats(t, b).Storage
	written, last := fs.written.Load(), fs.last.Load()
	t.Logf("%d checkpoints of together %d bytes for %d bytes of log", s.Checkpoints, written, s.Written)
	require.Greater(t, s.Checkpoints, uint64(2))
	require.LessOrEqual(t, written-last, int64(s.Written)/8, "the last one is paid for by what comes behind it")

	for inspect.Stats(t, b).Storage.Tail < 512<<10 { // twice what would be enough for a small state
		fill(b, 0, 100)
	}
	image := &checkpointFS{MemFS: crashed(fs.MemFS)}
	b = open(t, bourse.Options{Engine: onFS(t, image)})
	fill(b, 0, 2000)
	s = inspect.Stats(t, b).Storage
	require.Greater(t, s.Tail, int64(512<<10))
	require.Zero(t, image.written.Load(), "the tail was not long enough for one when it was written")
}
