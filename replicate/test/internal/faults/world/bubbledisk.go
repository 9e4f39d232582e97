package world

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing/synctest"
	"time"

	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/storage"
)

const (
	// ampleBytes is the free space of a volume that nobody has filled.
	ampleBytes  = 1 << 30
	sectorBytes = 512
)

// bubbleVolume is a directory. Only the files of the log count towards its capacity and lose writes at a power cut, since Dragonboat does
// not write its own files through the seam.
//
// Its fsync takes no virtual time, except after Bubble.DelayFsync.
type bubbleVolume struct {
	world *Bubble
	home  string

	mu       sync.Mutex // guards below, and the fields of its disks
	dir      string     // home, unless a killed process still has files open there
	copies   int
	capacity int64                  // 0 for a disk that never fills
	unsynced map[string][]overwrite // of the last process that was killed, by path below dir
}

// NewVolume implements World.
func (w *Bubble) NewVolume() Volume {
	w.volumes++
	home := filepath.Join(w.root, fmt.Sprint("volume", w.volumes))
	return &bubbleVolume{world: w, home: home, dir: home}
}

func (v *bubbleVolume) Dir() string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.dir
}

// attach returns the file system for a process that starts. The data returns to its usual path if that is free.
func (v *bubbleVolume) attach() *disk {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !exists(v.home) {
		if exists(v.dir) {
			must(os.Rename(v.dir, v.home))
		}
		v.dir = v.home
	}
	return &disk{
		FS: storage.OS, volume: v, dir: v.dir, ignoreSync: v.world.IgnoreSync, earlySync: v.world.EarlySync,
		unsynced: map[string][]overwrite{},
	}
}

func (v *bubbleVolume) CopyTo(other Volume) {
	synctest.Wait()
	copyDir(other.Dir(), v.Dir())
}

// copyDir leaves out the files that vanish meanwhile.
func copyDir(to, from string) {
	must(os.RemoveAll(to))
	must(filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		target := to + strings.TrimPrefix(path, from)
		var data []byte
		switch {
		case err != nil:
		case entry.IsDir():
			return os.Mkdir(target, 0o700)
		default:
			data, err = os.ReadFile(path)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		return os.WriteFile(target, data, 0o600)
	}))
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// logBytes returns the size of the log in a data directory.
func logBytes(dir string) (size int64) {
	for _, folder := range []string{dir, filepath.Join(dir, "raft+log")} {
		entries, _ := os.ReadDir(folder) // it is missing for a single process
		for _, entry := range entries {
			if info, err := entry.Info(); err == nil && !entry.IsDir() {
				size += info.Size()
			}
		}
	}
	return size
}

func (v *bubbleVolume) Fill(leave int64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	capacity := max(logBytes(v.dir)+leave, 1)
	if v.capacity == 0 || capacity < v.capacity {
		v.capacity = capacity
	}
}

func (v *bubbleVolume) Release() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.capacity = 0
}

// CutPower undoes the last writes to each file. The first of them may be torn at a sector.
func (v *bubbleVolume) CutPower() {
	v.mu.Lock()
	defer v.mu.Unlock()
	random := v.world.random
	for name, writes := range v.unsynced {
		f, err := os.OpenFile(filepath.Join(v.dir, name), os.O_WRONLY, 0)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		must(err)
		lost := writes[random.IntN(len(writes))*random.IntN(2):]
		for i, w := range slices.Backward(lost) {
			kept := int64(0)
			if i == 0 && random.IntN(2) == 0 {
				kept = max(0, (w.offset+random.Int64N(int64(len(w.before))))/sectorBytes*sectorBytes-w.offset)
			}
			_, err = f.WriteAt(w.before[kept:], w.offset+kept)
			must(err)
		}
		must(f.Close())
	}
	v.unsynced = nil
}

// overwrite is what a write has replaced.
type overwrite struct {
	offset int64
	before []byte
}

// disk is a volume as the log of one process sees it.
type disk struct {
	storage.FS
	volume     *bubbleVolume
	dir        string
	ignoreSync bool
	earlySync  bool

	fsyncTime  atomic.Int64                  // a time.Duration
	syncing    chansync.Mutex                // held during an fsync that takes time, so that they queue
	hang       atomic.Pointer[chan struct{}] // fsyncs wait until it is closed
	unreadable atomic.Bool
	stutters   atomic.Bool // see Sickness
	fsyncs     atomic.Int64
	lacks      atomic.Pointer[Resource] // nil if nothing is lacking

	changing   sync.RWMutex           // read-locked by each change of a file, and locked while the process is killed
	beforeSync atomic.Pointer[func()] // is called at the beginning of each fsync

	abandoned bool
	unsynced  map[string][]overwrite
}

// detach is called when the process ends. A killed process keeps its directory, and the volume goes on with a copy.
func (d *disk) detach(killed bool) {
	v := d.volume
	v.mu.Lock()
	defer v.mu.Unlock()
	v.unsynced = maps.Clone(d.unsynced)
	if killed {
		v.copies++
		v.dir = fmt.Sprint(v.home, "-", v.copies)
		copyDir(v.dir, d.dir)
		must(os.MkdirAll(d.dir, 0o700)) // which marks the path as taken
		d.abandoned = true
	}
}

// cure ends all sickness.
func (d *disk) cure() {
	d.fsyncTime.Store(0)
	d.unreadable.Store(false)
	d.stutters.Store(false)
	if hang := d.hang.Swap(nil); hang != nil {
		close(*hang)
	}
}

// discard deletes what a killed process has left. Its goroutines may wait for the bucket until a later fault has taken all descriptors.
// The files then stay until the end of the run.
func (d *disk) discard() {
	if err := os.RemoveAll(d.dir); !errors.Is(err, syscall.EMFILE) {
		must(err)
	}
}

// change is to be called as "defer d.change()()".
func (d *disk) change() func() {
	d.changing.RLock()
	return d.changing.RUnlock
}

func (d *disk) Remove(name string) error {
	defer d.change()()
	d.move(name, "")
	return d.FS.Remove(name)
}

func (d *disk) key(name string) string { return strings.TrimPrefix(name, d.dir) }

func (d *disk) Free(string) (int64, error) {
	d.volume.mu.Lock()
	defer d.volume.mu.Unlock()
	if d.volume.capacity == 0 || d.abandoned {
		return ampleBytes, nil
	}
	return max(d.volume.capacity-logBytes(d.dir), 0), nil
}

func (d *disk) space(dir string) (free, total int64, err error) {
	free, err = d.Free(dir)
	return free, ampleBytes, err
}

// move gives the unsynced writes of a file to another name. For "" it drops them.
func (d *disk) move(from, to string) {
	d.volume.mu.Lock()
	defer d.volume.mu.Unlock()
	writes := d.unsynced[d.key(from)]
	delete(d.unsynced, d.key(from))
	delete(d.unsynced, d.key(to))
	if to != "" && len(writes) > 0 {
		d.unsynced[d.key(to)] = writes
	}
}

func (d *disk) Rename(from, to string) error {
	defer d.change()()
	d.move(from, to)
	return d.FS.Rename(from, to)
}

func (d *disk) Create(name string) (storage.File, error) {
	if err := d.need(name, Descriptors, Inodes); err != nil {
		return nil, err
	}
	defer d.change()()
	d.move(name, "")
	return d.wrap(name, d.FS.Create)
}

func (d *disk) Open(name string) (storage.File, error) {
	if err := d.need(name, Descriptors); err != nil {
		return nil, err
	}
	return d.wrap(name, d.FS.Open)
}

func (d *disk) wrap(name string, open func(string) (storage.File, error)) (storage.File, error) {
	f, err := open(name)
	if err != nil {
		return nil, err
	}
	return &diskFile{File: f, disk: d, name: name}, nil
}

type diskFile struct {
	storage.File
	disk *disk
	name string
}

func (f *diskFile) makeRoom(size int64) error {
	free, _ := f.disk.Free("") // it never fails
	if free == ampleBytes {
		return nil
	}
	has, err := f.Size()
	if err == nil && size-has > free {
		return &fs.PathError{Op: "write", Path: f.name, Err: syscall.ENOSPC}
	}
	return err
}

func (f *diskFile) Allocate(size int64) error {
	defer f.disk.change()()
	if err := f.makeRoom(size); err != nil {
		return err
	}
	return f.File.Allocate(size)
}

func (f *diskFile) Truncate(size int64) error {
	defer f.disk.change()()
	f.disk.move(f.name, "")
	return f.File.Truncate(size)
}

func (f *diskFile) ReadAt(b []byte, offset int64) (int, error) {
	if f.disk.unreadable.Load() {
		return 0, &fs.PathError{Op: "read", Path: f.name, Err: syscall.EIO}
	}
	return f.File.ReadAt(b, offset)
}

func (f *diskFile) WriteAt(b []byte, offset int64) (int, error) {
	defer f.disk.change()()
	if err := f.makeRoom(offset + int64(len(b))); err != nil || len(b) == 0 {
		return 0, err
	}
	before := make([]byte, len(b))
	if _, err := f.File.ReadAt(before, offset); err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	n, err := f.File.WriteAt(b, offset)
	d := f.disk
	d.volume.mu.Lock()
	defer d.volume.mu.Unlock()
	d.unsynced[d.key(f.name)] = append(d.unsynced[d.key(f.name)], overwrite{offset: offset, before: before})
	return n, err
}

func (f *diskFile) Sync() error {
	d := f.disk
	if hook := d.beforeSync.Load(); hook != nil {
		(*hook)()
	}
	if hang := d.hang.Load(); hang != nil {
		<-*hang
	}
	takes := time.Duration(d.fsyncTime.Load())
	if d.stutters.Load() && d.fsyncs.Add(1)%4 != 0 {
		takes = 0
	}
	switch {
	case d.ignoreSync:
	case takes == 0:
		defer d.change()()
		d.move(f.name, "")
	case d.earlySync && !strings.Contains(f.name, ".ckpt"):
		writes := d.unsyncedWrites(f.name)
		time.AfterFunc(takes, func() { d.persist(f.name, writes) })
	default:
		writes := d.unsyncedWrites(f.name)
		d.syncing.Lock()
		defer d.syncing.Unlock()
		<-time.After(takes)
		d.persist(f.name, writes)
	}
	return nil
}

func (d *disk) unsyncedWrites(name string) []overwrite {
	d.volume.mu.Lock()
	defer d.volume.mu.Unlock()
	return d.unsynced[d.key(name)]
}

// persist makes the writes durable that a file had when its fsync began. Later ones can still be lost.
func (d *disk) persist(name string, writes []overwrite) {
	if len(writes) == 0 {
		return
	}
	defer d.change()()
	d.volume.mu.Lock()
	defer d.volume.mu.Unlock()
	key, last := d.key(name), writes[len(writes)-1]
	all := d.unsynced[key]
	left := all[1+slices.IndexFunc(all, func(w overwrite) bool { return &w.before[0] == &last.before[0] }):]
	d.unsynced[key] = left
	if len(left) == 0 {
		delete(d.unsynced, key)
	}
}
