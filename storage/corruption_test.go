package storage

import (
	"errors"
	"fmt"
	"math/rand"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: corrupt bytes are never mistaken for what was written. Method: in a small directory every byte is changed, every file is truncated
// at every length or deleted, and files are swapped. Each time the log is opened and read completely. It must return the same content or an
// error that names the file. This also holds if the process was killed while no write was in flight.

// golden is a directory, closed in good order or as left by a killed process.
func golden(t *testing.T, closed bool) (*MemFS, []op) {
	fs := &MemFS{}
	a := newApp()
	require.NoError(t, a.open("d", crashOptions(fs), nil))
	require.NoError(t, a.work(rand.New(rand.NewSource(3)), 45))
	for range 5 { // batches of their own, behind the checkpoint
		require.NoError(t, a.append(op{size: 100, sync: true}))
		require.NoError(t, a.wait())
	}
	appendAndAwaitMarker(t, a)
	killed := fs.Crash(CrashKept, nil)
	ops, _, _ := a.view()
	require.NoError(t, a.log.Close())
	if closed {
		return fs, ops
	}
	return killed, ops
}

// appendAndAwaitMarker appends a record and waits until the log has written a durability marker after it.
func appendAndAwaitMarker(t *testing.T, a *app) {
	l := a.log
	before := l.Stats().Sequence
	require.NoError(t, a.append(op{size: 100, sync: true}))
	require.NoError(t, a.wait())
	testenv.Until(t, func() bool { st := l.Stats(); return st.Sequence >= before+2 && st.Pending == 0 }, "vouching")
}

// tryCorrupted opens a corrupt directory. It returns false if the corruption went unnoticed and was harmless, and fails the test if it did
// harm.
func tryCorrupted(t *testing.T, fs *MemFS, file, what string, ops []op, least int) bool {
	t.Helper()
	a := newApp()
	var err error
	testenv.Within(what, func() {
		err = a.open("d", crashOptions(fs), ops)
		if err == nil {
			require.GreaterOrEqual(t, int(a.last), least, what)
			require.NoError(t, a.log.Close(), what)
		}
	})
	if err == nil {
		return false
	}
	require.NotErrorIs(t, err, errModel, what)
	var c *CorruptError
	if errors.As(err, &c) {
		if file != "" {
			require.Contains(t, file+" ", filepath.Base(c.File), what)
		}
		return true
	}
	require.ErrorIs(t, err, ErrForeign, "%s: %v", what, err)
	require.Contains(t, what, formatName)
	return true
}

func dataFiles(t *testing.T, fs *MemFS) []string {
	names, err := fs.ReadDir("d")
	require.NoError(t, err)
	var out []string
	for _, n := range names {
		if n != lockName && n != reserveName && !strings.HasSuffix(n, tempSuffix) {
			out = append(out, n)
		}
	}
	return out
}

func openMem(t *testing.T, fs *MemFS, name string) (File, int64) {
	f, err := fs.Open(filepath.Join("d", name))
	require.NoError(t, err)
	size, err := f.Size()
	require.NoError(t, err)
	return f, size
}

func TestDamage(t *testing.T) {
	step := int64(testenv.Size(testenv.Quick(199, 59), 19)) // One in this many bytes is corrupted; .ci/check storage/corruption corrupts each.
	if *damageOpens >= 10_000 {
		step = 1
	}
	first := testenv.Seed() % step
	for _, closed := range []bool{true, false} {
		good, ops := golden(t, closed)
		require.False(t, tryCorrupted(t, good.Crash(CrashKept, nil), "", "no damage", ops, len(ops)))
		opens, noticed := 0, 0
		try := func(fs *MemFS, file, what string) {
			what = fmt.Sprintf("closed %t: %s", closed, what)
			opens++
			if tryCorrupted(t, fs, file, what, ops, len(ops)) {
				noticed++
			}
		}
		names := dataFiles(t, good)
		for _, name := range names {
			_, size := openMem(t, good, name)
			for i := first; i < size; i += step {
				if !closed && i%8 == 0 { // no write that was cut off leaves a file shorter
					fs := good.Crash(CrashKept, nil)
					f, _ := openMem(t, fs, name)
					require.NoError(t, f.Truncate(i))
					what := fmt.Sprintf("killed: cut %s at %d", name, i)
					tryCorrupted(t, fs, "", what, ops, len(ops))
				}
				if !closed && i%5 != 0 {
					continue
				}
				fs := good.Crash(CrashKept, nil)
				f, _ := openMem(t, fs, name)
				var b [1]byte
				_, err := f.ReadAt(b[:], i)
				require.NoError(t, err)
				b[0] ^= 1 << (i % 8)
				_, err = f.WriteAt(b[:], i)
				require.NoError(t, err)
				try(fs, name, fmt.Sprintf("flip at %d of %s", i, name))
				if i%7 == 0 && closed {
					fs := good.Crash(CrashKept, nil)
					f, _ := openMem(t, fs, name)
					require.NoError(t, f.Truncate(i))
					try(fs, "", fmt.Sprintf("cut %s at %d", name, i))
				}
			}
			if closed {
				fs := good.Crash(CrashKept, nil)
				require.NoError(t, fs.Remove(filepath.Join("d", name)))
				if !strings.HasSuffix(name, checkpointSuffix) { // without it, the first segment is asked for
					try(fs, "", "remove "+name)
				}
				for _, other := range names {
					if name < other && filepath.Ext(name) == filepath.Ext(other) {
						fs := good.Crash(CrashKept, nil)
						for _, r := range [][2]string{{name, "x"}, {other, name}, {"x", other}} {
							require.NoError(t, fs.Rename(filepath.Join("d", r[0]), filepath.Join("d", r[1])))
						}
						try(fs, "", fmt.Sprintf("swap %s and %s", name, other))
					}
				}
			}
		}
		fmt.Printf("damage: closed %t, %d opens, %d noticed, %d harmless, 0 silent\n", closed, opens, noticed, opens-noticed)
	}
}

// An ack may be written while the publish before it is being fsynced. The ack then cannot declare the publish durable, although it is the
// last record.
func TestDamageBeforeAnAck(t *testing.T) {
	fs, a, begun, hang := &MemFS{}, newApp(), make(chan struct{}), make(chan struct{})
	var armed atomic.Bool
	rule := func(op, name string, _ int) error {
		if op == "sync" && strings.HasSuffix(name, segmentSuffix) && armed.CompareAndSwap(true, false) {
			close(begun)
			<-hang
		}
		return nil
	}
	require.NoError(t, a.open("d", Options{FS: &FaultFS{FS: fs, Rule: rule}, CacheBytes: -1}, nil))
	testenv.Until(t, func() bool { return prepared(a) }, "preparing")
	require.NoError(t, a.append(op{size: 100, sync: true}))
	require.NoError(t, a.wait())
	armed.Store(true)
	require.NoError(t, a.append(op{size: 100, sync: true}))
	<-begun
	written := a.log.writer.bytesWritten()
	require.NoError(t, a.append(op{drop: 1}))
	testenv.Until(t, func() bool { return a.log.writer.bytesWritten() > written }, "writing the ack")
	before := a.log.Stats().Sequence
	close(hang)
	require.NoError(t, a.wait())
	testenv.Until(t, func() bool { st := a.log.Stats(); return st.Sequence > before && st.Pending == 0 }, "vouching")
	left, place := fs.Crash(CrashKept, nil), a.live[2]
	require.NoError(t, a.log.Close())
	f, err := left.Open(a.log.dir.segmentPath(place.segment()))
	require.NoError(t, err)
	_, err = f.WriteAt([]byte{'x'}, int64(place.offset())+recordBytes+50)
	require.NoError(t, err)
	var damage *CorruptError
	require.ErrorAs(t, newApp().open("d", Options{FS: left}, a.ops), &damage)
	require.EqualValues(t, place.offset(), damage.Offset)
}
