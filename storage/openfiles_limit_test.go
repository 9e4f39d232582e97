package storage

import (
	"bytes"
	"io"
	"io/fs"
	"math"
	"math/rand"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: the number of open files does not depend on the backlog, and a lack of descriptors loses nothing. Method: a file system that
// counts descriptors, enforces a limit on them, and notes segments that are closed with writes that were not fsynced.

type limitedFS struct {
	FS
	refuse atomic.Bool // no segment can be opened, whatever is closed for it

	mu       sync.Mutex // guards below
	limit    int        // 0: none
	open     int
	segments int // open now
	most     int // segments that were open at a time
	unsynced []string
}

func (l *limitedFS) Create(name string) (File, error) { return l.count(name, l.FS.Create) }

func (l *limitedFS) Open(name string) (File, error) {
	if l.refuse.Load() && strings.HasSuffix(name, segmentSuffix) {
		return nil, &fs.PathError{Op: "open", Path: name, Err: syscall.EMFILE}
	}
	return l.count(name, l.FS.Open)
}

func (l *limitedFS) count(name string, how func(string) (File, error)) (File, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.limit > 0 && l.open >= l.limit {
		return nil, &fs.PathError{Op: "open", Path: name, Err: syscall.EMFILE}
	}
	f, err := how(name)
	if err != nil {
		return nil, err
	}
	l.open++
	if strings.HasSuffix(name, segmentSuffix) {
		l.segments++
		l.most = max(l.most, l.segments)
	}
	return &limitedFile{File: f, fs: l, name: name}, nil
}

// exhaust lets the program take all descriptors that are free.
func (l *limitedFS) exhaust() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.limit = l.open
}

type limitedFile struct {
	File
	fs    *limitedFS
	name  string
	dirty atomic.Bool
}

func (f *limitedFile) WriteAt(b []byte, offset int64) (int, error) {
	defer f.dirty.Store(true)
	return f.File.WriteAt(b, offset)
}

func (f *limitedFile) Sync() error {
	f.dirty.Store(false)
	return f.File.Sync()
}

func (f *limitedFile) Close() error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	f.fs.open--
	if strings.HasSuffix(f.name, segmentSuffix) {
		f.fs.segments--
	}
	if f.dirty.Load() {
		f.fs.unsynced = append(f.fs.unsynced, f.name)
	}
	return f.File.Close()
}

func fewFiles(files FS) Options {
	o := crashOptions(files)
	o.OpenSegments = minOpenSegments
	o.AheadBytes = -1
	return o
}

// backlog writes records for about 50 segments, and opens the log again, so that none of them is in the cache.
func backlog(t *testing.T, o Options) *app {
	t.Helper()
	a := newApp()
	require.NoError(t, a.open("d", o, nil))
	for range 300 {
		require.NoError(t, a.append(op{size: 600}))
	}
	require.NoError(t, a.wait())
	require.NoError(t, a.log.Close())
	ops, _, _ := a.view()
	a = newApp()
	require.NoError(t, a.open("d", o, ops))
	return a
}

// thin drops two thirds of a backlog.
func thin(t *testing.T, a *app) {
	t.Helper()
	for id := uint64(1); id <= 300; id++ {
		if id%3 != 0 {
			require.NoError(t, a.append(op{drop: id}))
		}
	}
	require.NoError(t, a.wait())
}

// readLater reads the second half of a backlog, which makes the log close the first segments.
func readLater(t *testing.T, a *app) {
	t.Helper()
	for id := uint64(150); id <= 300; id++ {
		_, err := a.log.Read(a.live[id], 0, nil)
		require.NoError(t, err)
	}
}

// readers reads random records that thin leaves, on more goroutines than files may be open, until stop is called.
func readers(t *testing.T, a *app) (stop func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	var places []Position
	for id := uint64(3); id <= 300; id += 3 {
		places = append(places, a.live[id])
	}
	var stopped atomic.Bool
	var all sync.WaitGroup
	for reader := range int64(2 * minOpenSegments) {
		all.Go(func() {
			rng := rand.New(rand.NewSource(testenv.Seed() + reader))
			for n := 0; n < 200 || !stopped.Load() && n < 2000; n++ {
				i := rng.Intn(len(places))
				b, err := a.log.Read(places[i], 0, nil)
				if !assert.NoError(t, err) || !assert.Equal(t, op{id: uint64(3 + 3*i), size: 600}.AppendTo(nil), b) {
					return
				}
			}
		})
	}
	return func() {
		stopped.Store(true)
		all.Wait()
	}
}

// constant is a state that can be written more than once.
type constant []byte

func (c constant) WriteTo(w io.Writer) (int64, error) { return bytes.NewReader(c).WriteTo(w) }

func TestOpenSegmentsAreBounded(t *testing.T) {
	defer invariant.WatchLocks()()
	for _, spare := range []int{2, 40} {
		files := &limitedFS{FS: newHolding()}
		o := fewFiles(files)
		o.Spare = spare
		o.AheadBytes = 0
		a := backlog(t, o)
		require.NoError(t, a.check())
		require.NoError(t, a.log.Close())

		ops, _, _ := a.view()
		a = newApp()
		require.NoError(t, a.open("d", o, ops))
		pinned := a.log.Pin()
		require.NoError(t, pinned.Backup(constant(a.encode()), io.Discard))
		pinned.Unpin()
		require.NoError(t, a.log.Close())

		require.LessOrEqual(t, files.most, minOpenSegments)
		l, err := Salvage("d", o, &Salvaging{Found: func(d Damage) { t.Errorf("found %+v", d) }})
		require.NoError(t, err)
		records := 0
		require.NoError(t, l.Replay(func(batch []Committed) error { records += len(batch); return nil }))
		require.Len(t, ops, records)
		require.NoError(t, l.Close())
		require.LessOrEqual(t, files.most, minOpenSegments)

		a = newApp()
		require.NoError(t, a.open("d", o, ops))
		stop := readers(t, a) // they race with compaction, and with the reuse and removal of segments
		thin(t, a)
		require.NoError(t, a.log.Shrink(func() error { return a.writeCheckpoint(1) }))
		stop()
		require.Positive(t, a.log.Stats().Moved)
		require.NoError(t, a.log.Close())

		require.LessOrEqual(t, files.most, minOpenSegments)
		require.Zero(t, files.open)
		require.Empty(t, files.unsynced)
		require.Empty(t, files.FS.(*holding).refused)
	}
}

func TestDefaultOfOpenSegments(t *testing.T) {
	for limit, want := range map[uint64]int{0: 8, 24: 8, 256: 32, 1024: 128, math.MaxUint64: 128} {
		require.Equal(t, want, openSegmentsFor(limit), limit)
	}
}

// A write-back error may be reported only through the descriptor that was open at the time.
func TestWrittenSegmentStaysOpenUntilSync(t *testing.T) {
	files := &limitedFS{FS: &MemFS{}}
	a := backlog(t, fewFiles(files))
	defer a.log.Close()
	f, b := a.log.segments.get(1).file, make([]byte, 1)
	_, err := f.ReadAt(b, 0)
	require.NoError(t, err)
	_, err = f.WriteAt(b, 0)
	require.NoError(t, err)
	readLater(t, a)
	require.Empty(t, files.unsynced)
	require.NoError(t, f.Sync())
	readLater(t, a)
	require.Zero(t, f.state.Load(), "it is still open")
}

// The program has taken all descriptors that were free. The log gets by with those that it has.
func TestBacklogDrainsWithoutFreeDescriptors(t *testing.T) {
	files := &limitedFS{FS: &MemFS{}}
	o := fewFiles(files)
	o.OpenSegments = maxOpenSegments
	a := backlog(t, o)
	require.NoError(t, a.log.Close())
	files.limit = 8
	ops, _, _ := a.view()
	a = newApp()
	require.NoError(t, a.open("d", o, ops))
	files.exhaust()
	readers(t, a)()
	thin(t, a)
	require.NoError(t, a.writeCheckpoint(1))
	require.NoError(t, a.log.Close())
}

func TestNoDescriptorIsNoCorruption(t *testing.T) {
	files := &limitedFS{FS: &MemFS{}}
	a := backlog(t, fewFiles(files))
	readLater(t, a)
	files.refuse.Store(true)
	_, err := a.log.Read(a.live[3], 0, nil)
	require.ErrorIs(t, err, ErrNoDescriptor)
	require.NotErrorAs(t, err, new(*CorruptError))
	require.ErrorIs(t, a.log.compactor.evacuate(a.log.segments.get(1), true), syscall.EMFILE) // the compactor is idle: there is no garbage

	files.refuse.Store(false)
	thin(t, a)
	require.NoError(t, a.log.Shrink(func() error { return a.writeCheckpoint(1) }))
	require.Nil(t, a.log.segments.get(1), "it was not compacted")
	require.NoError(t, a.check())
	require.NoError(t, a.log.Close())
}

// Keep reads the size of a record that is not in the batch at hand.
func TestKeepWithoutDescriptor(t *testing.T) {
	files := &limitedFS{FS: &MemFS{}}
	require.NoError(t, backlog(t, fewFiles(files)).log.Close())
	l, records := open(t, "d", fewFiles(files))
	files.refuse.Store(true)
	l.Keep(records[0].Pos, 1)
	files.refuse.Store(false)
	require.NoError(t, l.WriteCheckpoint(l.Mark(), bytes.NewReader(nil)))
	b, err := l.Read(records[0].Pos, 0, nil)
	require.NoError(t, err)
	require.Equal(t, records[0].Data, b)
	require.NoError(t, l.Close())
}

// The program takes each descriptor that the log frees. A spare that was closed meanwhile would stop the writer, and with it all acks.
func TestSparesStayOpenWithoutDescriptors(t *testing.T) {
	var lacking atomic.Bool
	o := crashOptions(&FaultFS{FS: &MemFS{}, Rule: func(op, _ string, _ int) error {
		if lacking.Load() && (op == "open" || op == "create") {
			return syscall.EMFILE
		}
		return nil
	}})
	o.OpenSegments = maxOpenSegments
	o.Spare = 40
	a := newApp()
	require.NoError(t, a.open("d", o, nil))
	testenv.Until(t, func() bool { return a.log.Stats().Spares == o.Spare })
	lacking.Store(true)
	for range o.Spare { // Each attempt closes some files.
		_, err := a.log.dir.openEvicting(a.log.dir.join(formatName))
		require.ErrorIs(t, err, syscall.EMFILE)
	}

	var err error
	for err == nil {
		err = a.append(op{size: 600, sync: true})
	}
	require.ErrorIs(t, err, ErrNoDescriptor)
	testenv.Until(t, func() bool {
		a.log.state.Lock()
		defer a.log.state.Unlock()
		return a.log.appender.idleLocked() || a.log.disk.writerWaitsLocked()
	})
	require.NoError(t, a.append(op{drop: 1}))
	require.NoError(t, a.wait())
	require.LessOrEqual(t, a.log.Stats().Spares, 1)

	lacking.Store(false)
	require.NoError(t, a.check())
	require.NoError(t, a.log.Close())
}

// Spares take at most half of the open files. Records that were accepted for another one wait until it can be opened.
func TestWriterWaitsForDescriptor(t *testing.T) {
	files := &limitedFS{FS: &MemFS{}}
	o := fewFiles(files)
	waits := make(chan func(), 1)
	o.Spare = 40
	o.Soon = func(again func()) {
		select {
		case waits <- again:
		default:
		}
	}
	a := newApp()
	require.NoError(t, a.open("d", o, nil))
	testenv.Until(t, func() bool { return a.log.Stats().Spares == o.Spare })
	files.refuse.Store(true)
	for range 60 {
		if err := a.append(op{size: 600, sync: true}); err != nil {
			require.ErrorIs(t, err, ErrDiskFull)
		}
	}
	testenv.Until(t, func() bool {
		a.log.state.Lock()
		defer a.log.state.Unlock()
		return a.log.disk.writerWaitsLocked()
	}, "the writer waits")
	testenv.Within("the writer retries", func() {
		again := <-waits
		files.refuse.Store(false)
		again()
		require.NoError(t, a.wait())
	})
	testenv.Until(t, func() bool { return a.append(op{size: 600, sync: true}) == nil })
	require.NoError(t, a.wait())
	require.NoError(t, a.check())
	require.NoError(t, a.log.Close())
}

// A salvage treats what it cannot read as lost. That must not happen to a file that it merely could not open.
func TestSalvageWithoutDescriptor(t *testing.T) {
	disk := &MemFS{}
	require.NoError(t, backlog(t, fewFiles(disk)).log.Close())
	files := &limitedFS{FS: disk}
	l, err := Salvage("d", fewFiles(&FaultFS{FS: files, Rule: func(op, name string, _ int) error {
		if op == "sync" && strings.HasSuffix(name, "05"+segmentSuffix) {
			files.refuse.Store(true)
		}
		return nil
	}}), &Salvaging{Dry: true, Found: func(d Damage) { t.Errorf("found %+v", d) }})
	require.NoError(t, err)
	require.ErrorIs(t, l.Replay(func([]Committed) error { return nil }), ErrNoDescriptor)
	require.NoError(t, l.Close())
}
