package api_test

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// Goal: a backup of a running broker is a consistent snapshot with everything that was confirmed before the call. A corrupt, truncated or
// newer backup is never restored, and a partial restore cannot be opened. Method: publishers and consumers run during backups, and the
// restored state is compared with what was confirmed before and begun after. Further tests apply every kind of corruption, and use disks
// that fill up or lose power at any point.

// restored returns a file system with the restored backup.
func restored(t *testing.T, backup []byte) *storage.MemFS {
	t.Helper()
	files := new(storage.MemFS)
	require.NoError(t, files.Mkdir("data")) // it is there, but that is not durable
	require.NoError(t, storage.Restore(files, "data", bytes.NewReader(backup)))
	return files.Crash(storage.CrashLost, func(int) int { return 0 })
}

func TestBackupUnderLoad(t *testing.T) {
	noLeaks(t)
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, new(storage.MemFS))})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "kept"}, bourse.Queue{Name: "churn"}))
	var begun, confirmed atomic.Int64
	var stop atomic.Bool
	more := make(chan struct{}, 1) // each time that there are some more
	var wg sync.WaitGroup
	body := func(n int64) []byte { return bytes.Repeat([]byte(fmt.Sprint(n, " ")), int(n%500)+1) }
	wg.Go(func() { // ends by stop
		for n := int64(1); !stop.Load(); n++ {
			begun.Store(n)
			if err := b.Publish(ctx, bourse.Message{RoutingKey: "kept", ID: fmt.Sprint(n), Body: body(n)}); err != nil {
				t.Error(err)
				return
			}
			confirmed.Store(n)
			if n%50 == 0 {
				select {
				case more <- struct{}{}:
				default:
				}
			}
		}
	})
	wg.Go(func() { // likewise: segments are freed and used again all the time
		for !stop.Load() {
			err := b.Publish(ctx, bourse.Message{RoutingKey: "churn", Body: make([]byte, 3000)})
			d, failed := b.Get(ctx, "churn")
			if err := errors.Join(err, failed); err != nil {
				t.Error(err)
				return
			}
			if err := d.Ack(); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for range 5 {
		<-more
		var backup bytes.Buffer
		least := confirmed.Load()
		require.NoError(t, b.Backup(ctx, &backup))
		most := begun.Load()
		copied, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, restored(t, backup.Bytes()))})
		require.NoError(t, err)
		n := int64(0)
		for m, err := range copied.Browse(ctx, "kept", bourse.BrowseOptions{}) {
			require.NoError(t, err)
			n++
			require.Equal(t, fmt.Sprint(n), m.ID, "they are there in order, without a gap")
			require.Equal(t, body(n), m.Body)
		}
		require.GreaterOrEqual(t, n, least, "what was confirmed before is there")
		require.LessOrEqual(t, n, most)
		send(t, copied, "kept", "it goes on")
		require.Equal(t, int(n)+1, stats(t, copied, "kept").Ready)
		require.NoError(t, copied.Close())
	}
	stop.Store(true)
	wg.Wait()
	require.NoError(t, b.Close())
}

// Whichever byte of the log is corrupt, Backup either fails with the name of the file or writes intact data. Corruption in a message that
// is no longer needed does not prevent a backup.
func TestBackupOfCorruption(t *testing.T) {
	disk := new(storage.MemFS)
	stored(t, disk, bourse.Queue{Name: "q"}, "gone", "broken", "third")
	b := open(t, bourse.Options{Engine: onFS(t, disk)})
	d, err := b.Get(ctx, "q") // garbage from now on
	require.NoError(t, err)
	require.NoError(t, d.AckSync(ctx))
	send(t, b, "q", "fourth")
	var out bytes.Buffer
	require.NoError(t, b.Backup(ctx, &out))
	content := func(backup []byte) (all []string) {
		copied, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, restored(t, backup))})
		require.NoError(t, err)
		for m, err := range copied.Browse(ctx, "q", bourse.BrowseOptions{}) {
			require.NoError(t, err)
			all = append(all, string(m.Body))
		}
		require.NoError(t, copied.Close())
		return all
	}
	require.Equal(t, []string{"broken", "third", "fourth"}, content(out.Bytes()))
	names, err := disk.ReadDir("data")
	require.NoError(t, err)
	noticed, harmless := 0, 0
	for _, name := range names {
		if filepath.Ext(name) != ".log" {
			continue
		}
		f, err := disk.Open(filepath.Join("data", name))
		if errors.Is(err, fs.ErrNotExist) { // it holds nothing and has another name by now
			continue
		}
		require.NoError(t, err)
		size, err := f.Size()
		require.NoError(t, err)
		for i := int64(0); i < min(size, 2048); i += int64(testenv.Size(testenv.Quick(71, 23), 5)) {
			var one [1]byte
			_, err := f.ReadAt(one[:], i)
			require.NoError(t, err)
			_, err = f.WriteAt([]byte{one[0] ^ 1<<(i%8)}, i)
			require.NoError(t, err)
			out.Reset()
			if err := b.Backup(ctx, &out); err != nil {
				noticed++
				var corrupt *storage.CorruptError
				require.ErrorAs(t, err, &corrupt)
				require.Equal(t, filepath.Join("data", name), corrupt.File)
				require.LessOrEqual(t, corrupt.Offset, i)
				requireNoRestore(t, out.Bytes())
			} else {
				harmless++
				require.Equal(t, []string{"broken", "third", "fourth"}, content(out.Bytes()), "byte %d of %s", i, name)
			}
			_, err = f.WriteAt(one[:], i)
			require.NoError(t, err)
		}
	}
	require.NotZero(t, noticed)
	require.NotZero(t, harmless)

	flip(t, disk, "broken")
	require.ErrorIs(t, b.Backup(ctx, io.Discard), bourse.ErrStorage)
	for m, err := range b.Browse(ctx, "q", bourse.BrowseOptions{}) {
		if err != nil {
			require.NoError(t, b.Cancel(ctx, m.Locator))
		}
	}
	out.Reset()
	require.NoError(t, b.Backup(ctx, &out))
	require.Equal(t, []string{"third", "fourth"}, content(out.Bytes()))
}

// requireNoRestore checks that Restore refuses a backup.
func requireNoRestore(t *testing.T, backup []byte) {
	t.Helper()
	files := new(storage.MemFS)
	var corrupt *storage.BackupError
	require.ErrorAs(t, storage.Restore(files, "data", bytes.NewReader(backup)), &corrupt)
	requireNoLog(t, files, "a backup that failed")
}

// slowWriter calls a function before it accepts the first byte.
type slowWriter struct {
	bytes.Buffer
	before func()
}

func (w *slowWriter) Write(b []byte) (int, error) {
	if w.before != nil {
		w.before()
		w.before = nil
	}
	return w.Buffer.Write(b)
}

// Segments that a backup has not read yet are not reused, even if nothing else needs them any more.
func TestBackupKeepsItsFiles(t *testing.T) {
	noLeaks(t)
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, new(storage.MemFS)), Compression: bourse.CompressOff})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}, bourse.Queue{Name: "churn"}))
	body := make([]byte, 3000)
	for n := range 60 { // in several segments
		body[0] = byte(n)
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Body: body}))
	}
	out := &slowWriter{before: func() {
		_, err := b.Purge(ctx, "q")
		require.NoError(t, err)
		for had := inspect.Stats(t, b).Storage.Checkpoints; inspect.Stats(t, b).Storage.Checkpoints < had+4; {
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "churn", Body: body}))
			d, err := b.Get(ctx, "churn")
			require.NoError(t, err)
			require.NoError(t, d.AckSync(ctx))
		}
	}}
	require.NoError(t, b.Backup(ctx, out))
	require.NoError(t, b.Close())
	copied, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, restored(t, out.Bytes()))})
	require.NoError(t, err)
	n := 0
	for m, err := range copied.Browse(ctx, "q", bourse.BrowseOptions{}) {
		require.NoError(t, err)
		require.Equal(t, byte(n), m.Body[0])
		n++
	}
	require.Equal(t, 60, n)
	require.NoError(t, copied.Close())
}

// backedUp returns a broker with messages of each kind in several segments, and its backup.
func backedUp(t *testing.T) (state string, backup []byte) {
	t.Helper()
	dir := t.TempDir()
	makeGolden(t, dir)
	b, _ := goldenBroker(t, dir+"/closed")
	state = wholeState(t, b)
	var out bytes.Buffer
	require.NoError(t, b.Backup(ctx, &out))
	require.NoError(t, b.Close())
	return state, out.Bytes()
}

// withoutNextID removes the id of the next queue, which a restore raises, from a result of wholeState.
func withoutNextID(state string) (rest string) {
	var topology []byte
	for line := range strings.Lines(state) {
		if digits, ok := strings.CutPrefix(line, "topology "); ok {
			topology, _ = hex.AppendDecode(topology, []byte(strings.TrimSpace(digits)))
		} else {
			rest += line
		}
	}
	_, n := binary.Uvarint(topology[1:])
	return fmt.Sprintf("topology %x %x\n%s", topology[:1], topology[1+n:], rest)
}

func TestBackupIsWhole(t *testing.T) {
	noLeaks(t)
	want, backup := backedUp(t)
	dir := t.TempDir() + "/deep/down"
	require.NoError(t, bourse.Restore(dir, bytes.NewReader(backup)))
	b, _ := goldenBroker(t, dir)
	require.Equal(t, withoutNextID(want), withoutNextID(wholeState(t, b)))
	require.NoError(t, b.Close())
	require.ErrorIs(t, bourse.Restore(dir, bytes.NewReader(backup)), fs.ErrExist, "never over a log")
}

// requireNoLog checks that a failed restore has left nothing that can be opened.
func requireNoLog(t *testing.T, files *storage.MemFS, what string) {
	t.Helper()
	names, err := files.ReadDir("data")
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(names) == 0 {
		return
	}
	_, err = bourse.NewLocalEngine("data", bourse.LocalOptions{FS: files})
	require.ErrorIs(t, err, bourse.ErrForeignDir, "%s: it left %v", what, names)
}

func TestRestoreCorrupt(t *testing.T) {
	_, backup := backedUp(t)
	try := func(what string, b []byte) {
		t.Helper()
		files := new(storage.MemFS)
		err := storage.Restore(files, "data", bytes.NewReader(b))
		var corrupt *storage.BackupError
		if !errors.As(err, &corrupt) && !errors.Is(err, storage.ErrForeign) {
			t.Errorf("%s: %v", what, err)
		}
		requireNoLog(t, files, what)
	}
	try("nothing", nil)
	try("another archive", make([]byte, 4096))
	// Find the offset and the length of each file's content in the archive.
	r := tar.NewReader(bytes.NewReader(backup))
	end := 0
	for at := 0; ; {
		h, err := r.Next()
		if err == io.EOF {
			break
		}
		require.NoError(t, err)
		for _, i := range []int64{0, h.Size / 2, h.Size - 1} {
			bad := bytes.Clone(backup)
			bad[at+512+int(i)] ^= 1
			try(fmt.Sprintf("byte %d of %s", i, h.Name), bad)
		}
		for _, i := range []int{0, 124, 150} { // name, size and checksum in the header
			bad := bytes.Clone(backup)
			bad[at+i] ^= 1
			try(fmt.Sprintf("byte %d of the header of %s", i, h.Name), bad)
		}
		end = at + 512 + int(h.Size)
		at = end + int(511-(h.Size+511)%512)
		try("the end in "+h.Name, backup[:end-1])
		try("a file that is left out: "+h.Name, append(bytes.Clone(backup[:at-(at-end)-int(h.Size)-512]), backup[at:]...))
	}
	for cut := 0; cut < end; cut += testenv.Quick(4999, 997) {
		try(fmt.Sprintf("cut at %d", cut), backup[:cut])
	}
}

func TestRestoreDiskFull(t *testing.T) {
	_, backup := backedUp(t)
	files := new(storage.MemFS)
	require.NoError(t, storage.Restore(files, "data", bytes.NewReader(backup)))
	most := files.Used()
	for capacity := int64(0); capacity < most; capacity += most / 23 {
		small := new(storage.MemFS)
		small.SetCapacity(max(capacity, 1))
		err := storage.Restore(small, "data", bytes.NewReader(backup))
		require.ErrorIs(t, err, storage.ErrDiskFull)
		requireNoLog(t, small, fmt.Sprint("a disk of ", capacity))
		small.SetCapacity(0)
		require.NoError(t, storage.Restore(small, "data", bytes.NewReader(backup)), "once there is space")
	}
}

// cutReader fails at a given point, like a process that is killed there.
type cutReader struct {
	r    io.Reader
	left int
	at   func()
}

func (c *cutReader) Read(b []byte) (int, error) {
	if c.left <= 0 {
		c.at()
	}
	n, err := c.r.Read(b[:min(len(b), 1500)])
	c.left -= n
	return n, err
}

func TestRestoreCutOff(t *testing.T) {
	_, backup := backedUp(t)
	for cut := 0; cut < len(backup); cut += len(backup) / 37 {
		for _, mode := range []storage.CrashMode{storage.CrashKept, storage.CrashLost} {
			files := new(storage.MemFS)
			var image *storage.MemFS
			source := &cutReader{bytes.NewReader(backup), cut, func() {
				if image == nil {
					image = files.Crash(mode, func(int) int { return 0 })
				}
			}}
			require.NoError(t, storage.Restore(files, "data", source))
			if image != nil {
				requireNoLog(t, image, fmt.Sprint("cut at ", cut))
			}
		}
	}
}

func TestBackupRefused(t *testing.T) {
	noLeaks(t)
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	require.NoError(t, err)
	over, cancel := context.WithCancel(ctx)
	cancel()
	require.ErrorIs(t, b.Backup(over, io.Discard), over.Err())
	full := errors.New("no room")
	require.ErrorIs(t, b.Backup(ctx, failingWriter{full}), full)
	require.NoError(t, b.Backup(ctx, io.Discard), "of a broker in memory")
	require.NoError(t, b.Close())
	require.ErrorIs(t, b.Backup(ctx, io.Discard), bourse.ErrClosed)
}

type failingWriter struct{ err error }

func (w failingWriter) Write([]byte) (int, error) { return 0, w.err }
