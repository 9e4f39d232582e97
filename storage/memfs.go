package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
)

// MemFS is an in-memory file system, for tests and for brokers that need no durability. The zero value is empty and ready to use. It
// tracks which file contents and directory entries were fsynced, so that Crash can simulate a power cut. Methods may be called
// concurrently.
type MemFS struct {
	// Volatile disables the tracking of fsynced state; Crash must then not be called. Set it before the first use.
	Volatile bool

	capacity atomic.Int64 // see SetCapacity
	used     atomic.Int64 // sum of the sizes of files with a name

	// gate is read-locked by every change, and locked by Crash, which must see all files at one instant. It is not used if
	// Volatile.
	gate sync.RWMutex

	mu    sync.Mutex // guards below
	dirs  map[string]*memDir
	locks map[string]bool
}

// SetCapacity limits the total size of all files. Operations that would exceed it fail with syscall.ENOSPC. Zero means no limit. It may
// be called at any time.
func (m *MemFS) SetCapacity(bytes int64) { m.capacity.Store(bytes) }

// Used returns the sum of all file sizes.
func (m *MemFS) Used() int64 { return m.used.Load() }

// memDir is one directory. Crash uses durable and pending.
type memDir struct {
	names       map[string]*memNode
	durable     map[string]*memNode
	pending     []nameOp // since SyncDir
	nameDurable bool     // its own name is durable
}

func newMemDir(named bool) *memDir {
	return &memDir{names: map[string]*memNode{}, durable: map[string]*memNode{}, nameDurable: named}
}

// nameOp is one change of a directory: it makes name refer to node, and removes old unless that is empty. If node is
// nil, it removes name.
type nameOp struct {
	name, old string
	node      *memNode
}

func (op nameOp) apply(names map[string]*memNode) {
	if op.old != "" {
		delete(names, op.old)
	}
	if op.node != nil {
		names[op.name] = op.node
	} else {
		delete(names, op.name)
	}
}

// memNode is the content of one file, whatever its names.
type memNode struct {
	mu      sync.RWMutex
	now     content
	durable content
	pending []contentOp // since Sync
}

// contentOp is a write of data at offset or, if data is nil, a change of the size.
type contentOp struct {
	offset int64
	data   []byte
	size   int64
}

const (
	pageBytes   = 16 << 10
	sectorBytes = 512
)

// content is the bytes of a file, in pages. A nil page stands for zeros.
type content struct {
	pages [][]byte
	size  int64
}

func (c *content) readAt(b []byte, offset int64) (n int, err error) {
	for n < len(b) && offset < c.size {
		i, o := offset/pageBytes, int(offset%pageBytes)
		k := int(min(int64(min(len(b)-n, pageBytes-o)), c.size-offset))
		if i < int64(len(c.pages)) && c.pages[i] != nil {
			copy(b[n:n+k], c.pages[i][o:])
		} else {
			clear(b[n : n+k])
		}
		n = n + k
		offset = offset + int64(k)
	}
	if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}

func (c *content) writeAt(b []byte, offset int64) {
	c.size = max(c.size, offset+int64(len(b)))
	for len(b) > 0 {
		i, o := int(offset/pageBytes), int(offset%pageBytes)
		k := min(len(b), pageBytes-o)
		if i >= len(c.pages) {
			c.pages = append(c.pages, make([][]byte, i+1-len(c.pages))...)
		}
		if c.pages[i] == nil && !allZeros(b[:k]) {
			c.pages[i] = make([]byte, pageBytes)
		}
		if c.pages[i] != nil {
			copy(c.pages[i][o:], b[:k])
		}
		b = b[k:]
		offset = offset + int64(k)
	}
}

func (c *content) resize(size int64) {
	if size < c.size {
		keep := int((size + pageBytes - 1) / pageBytes)
		if keep < len(c.pages) {
			clear(c.pages[keep:])
			c.pages = c.pages[:keep]
		}
		if o := size % pageBytes; o > 0 && keep <= len(c.pages) && c.pages[keep-1] != nil {
			clear(c.pages[keep-1][o:])
		}
	}
	c.size = size
}

func (c *content) clone() content {
	d := content{size: c.size, pages: make([][]byte, len(c.pages))}
	for i, p := range c.pages {
		d.pages[i] = slices.Clone(p)
	}
	return d
}

func (c *content) apply(op contentOp) {
	if op.data != nil {
		c.writeAt(op.data, op.offset)
	} else {
		c.resize(op.size)
	}
}

func (m *MemFS) enter() func() {
	if m.Volatile {
		return func() {}
	}
	m.gate.RLock()
	return m.gate.RUnlock
}

func notExist(op, name string) error { return &fs.PathError{Op: op, Path: name, Err: fs.ErrNotExist} }

// dirLocked returns the directory of name, and the last element of name.
func (m *MemFS) dirLocked(op, name string) (*memDir, string, error) {
	dir, base := filepath.Split(filepath.Clean(name))
	d := m.dirs[filepath.Clean(dir)]
	if d == nil {
		return nil, "", notExist(op, name)
	}
	return d, base, nil
}

func (m *MemFS) changeLocked(d *memDir, op nameOp) {
	if old := d.names[op.name]; old != nil && old != op.node {
		old.mu.RLock()
		m.used.Add(-old.now.size)
		old.mu.RUnlock()
	}
	op.apply(d.names)
	if !m.Volatile {
		d.pending = append(d.pending, op)
	}
}

// Mkdir implements FS.
func (m *MemFS) Mkdir(dir string) error {
	defer m.enter()()
	m.mu.Lock()
	defer m.mu.Unlock()
	dir = filepath.Clean(dir)
	switch {
	case m.findLocked(dir) != nil:
		return &fs.PathError{Op: "mkdir", Path: dir, Err: fs.ErrExist}
	case m.findLocked(filepath.Dir(dir)) == nil:
		return notExist("mkdir", dir)
	}
	m.dirs[dir] = newMemDir(false)
	return nil
}

// findLocked returns a directory, or nil. Root directories always exist.
func (m *MemFS) findLocked(dir string) *memDir {
	dir = filepath.Clean(dir)
	if m.dirs == nil {
		m.dirs = map[string]*memDir{}
		m.locks = map[string]bool{}
	}
	if m.dirs[dir] == nil && filepath.Dir(dir) == dir {
		m.dirs[dir] = newMemDir(true)
	}
	return m.dirs[dir]
}

// belowLocked returns the directories in dir.
func (m *MemFS) belowLocked(dir string) []string {
	var below []string
	for name := range m.dirs {
		if name != dir && filepath.Dir(name) == dir {
			below = append(below, name)
		}
	}
	return below
}

// ReadDir implements FS.
func (m *MemFS) ReadDir(dir string) ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	d := m.findLocked(dir)
	if d == nil {
		return nil, notExist("readdir", dir)
	}
	names := slices.AppendSeq(make([]string, 0, len(d.names)), maps.Keys(d.names))
	for _, below := range m.belowLocked(filepath.Clean(dir)) {
		names = append(names, filepath.Base(below))
	}
	slices.Sort(names)
	return names, nil
}

// Create implements FS.
func (m *MemFS) Create(name string) (File, error) {
	defer m.enter()()
	m.mu.Lock()
	defer m.mu.Unlock()
	d, base, err := m.dirLocked("create", name)
	if err != nil {
		return nil, err
	}
	n := d.names[base]
	if n == nil {
		n = &memNode{}
		m.changeLocked(d, nameOp{name: base, node: n})
		return &memFile{fs: m, node: n, name: name}, nil
	}
	f := &memFile{fs: m, node: n, name: name}
	return f, f.resize(0)
}

// Open implements FS.
func (m *MemFS) Open(name string) (File, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	d, base, err := m.dirLocked("open", name)
	if err != nil {
		return nil, err
	}
	if d.names[base] == nil {
		return nil, notExist("open", name)
	}
	return &memFile{fs: m, node: d.names[base], name: name}, nil
}

// Rename implements FS, within one directory.
func (m *MemFS) Rename(oldname, newname string) error {
	defer m.enter()()
	m.mu.Lock()
	defer m.mu.Unlock()
	d, from, err := m.dirLocked("rename", oldname)
	if err != nil {
		return err
	}
	to, base, err := m.dirLocked("rename", newname)
	if err != nil {
		return err
	}
	if d != to {
		return &fs.PathError{Op: "rename", Path: oldname, Err: syscall.EXDEV}
	}
	if d.names[from] == nil {
		return notExist("rename", oldname)
	}
	m.changeLocked(d, nameOp{name: base, old: from, node: d.names[from]})
	return nil
}

// Remove implements FS.
func (m *MemFS) Remove(name string) error {
	defer m.enter()()
	m.mu.Lock()
	defer m.mu.Unlock()
	d, base, err := m.dirLocked("remove", name)
	if err != nil {
		return err
	}
	if d.names[base] == nil {
		return notExist("remove", name)
	}
	m.changeLocked(d, nameOp{name: base})
	return nil
}

// SyncDir implements FS.
func (m *MemFS) SyncDir(dir string) error {
	defer m.enter()()
	m.mu.Lock()
	defer m.mu.Unlock()
	d := m.findLocked(dir)
	if d == nil {
		return notExist("syncdir", dir)
	}
	for _, op := range d.pending {
		op.apply(d.durable)
	}
	d.pending = nil
	for _, below := range m.belowLocked(filepath.Clean(dir)) {
		m.dirs[below].nameDurable = true
	}
	return nil
}

// Free implements FS. It returns the unused part of the capacity, or errors.ErrUnsupported without a capacity.
func (m *MemFS) Free(string) (int64, error) {
	c := m.capacity.Load()
	if c <= 0 {
		return 0, errors.ErrUnsupported
	}
	return max(0, c-m.used.Load()), nil
}

// Lock implements FS.
func (m *MemFS) Lock(name string) (io.Closer, error) {
	f, err := m.Create(name)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	name = filepath.Clean(name)
	if m.locks[name] {
		return nil, fmt.Errorf("%s: %w", name, ErrLocked)
	}
	m.locks[name] = true
	return &memLock{fs: m, name: name, File: f}, nil
}

type memLock struct {
	File
	fs   *MemFS
	name string
	once sync.Once
}

func (l *memLock) Close() error {
	l.once.Do(func() {
		l.fs.mu.Lock()
		defer l.fs.mu.Unlock()
		delete(l.fs.locks, l.name)
	})
	return nil
}

// memFile is an open file.
type memFile struct {
	fs     *MemFS
	node   *memNode
	name   string
	closed atomic.Bool
}

func (f *memFile) check(op string) error {
	if f.closed.Load() {
		return &fs.PathError{Op: op, Path: f.name, Err: fs.ErrClosed}
	}
	return nil
}

func (f *memFile) Close() error {
	f.closed.Store(true)
	return nil
}

func (f *memFile) Size() (int64, error) {
	f.node.mu.RLock()
	defer f.node.mu.RUnlock()
	return f.node.now.size, f.check("size")
}

func (f *memFile) ReadAt(b []byte, offset int64) (int, error) {
	if err := f.check("read"); err != nil {
		return 0, err
	}
	f.node.mu.RLock()
	defer f.node.mu.RUnlock()
	return f.node.now.readAt(b, offset)
}

func (f *memFile) WriteAt(b []byte, offset int64) (int, error) {
	if err := f.check("write"); err != nil {
		return 0, err
	}
	defer f.fs.enter()()
	f.node.mu.Lock()
	defer f.node.mu.Unlock()
	if err := f.growLocked("write", offset+int64(len(b))); err != nil {
		return 0, err
	}
	f.node.now.writeAt(b, offset)
	if !f.fs.Volatile {
		f.node.pending = append(f.node.pending, contentOp{offset: offset, data: append([]byte{}, b...)})
	}
	return len(b), nil
}

// growLocked reserves capacity for a file that grows to size bytes. It does nothing if the file is not shorter than
// that.
func (f *memFile) growLocked(op string, size int64) error {
	more := size - f.node.now.size
	if more <= 0 {
		return nil
	}
	if c := f.fs.capacity.Load(); f.fs.used.Add(more) > c && c > 0 {
		f.fs.used.Add(-more)
		return &fs.PathError{Op: op, Path: f.name, Err: syscall.ENOSPC}
	}
	return nil
}

func (f *memFile) resize(size int64) error {
	f.node.mu.Lock()
	defer f.node.mu.Unlock()
	return f.resizeLocked("truncate", size)
}

func (f *memFile) resizeLocked(op string, size int64) error {
	if err := f.growLocked(op, size); err != nil {
		return err
	}
	if size < f.node.now.size {
		f.fs.used.Add(size - f.node.now.size)
	}
	f.node.now.resize(size)
	if !f.fs.Volatile {
		f.node.pending = append(f.node.pending, contentOp{size: size})
	}
	return nil
}

func (f *memFile) Truncate(size int64) error {
	if err := f.check("truncate"); err != nil {
		return err
	}
	defer f.fs.enter()()
	return f.resize(size)
}

func (f *memFile) Allocate(size int64) error {
	if err := f.check("allocate"); err != nil {
		return err
	}
	defer f.fs.enter()()
	f.node.mu.Lock()
	defer f.node.mu.Unlock()
	if size <= f.node.now.size {
		return nil
	}
	return f.resizeLocked("allocate", size)
}

func (f *memFile) Sync() error {
	if err := f.check("sync"); err != nil {
		return err
	}
	defer f.fs.enter()()
	f.node.mu.Lock()
	defer f.node.mu.Unlock()
	for _, op := range f.node.pending {
		f.node.durable.apply(op)
	}
	f.node.pending = nil
	return nil
}

// CrashMode says what a crash does to changes that were not fsynced.
type CrashMode int

const (
	CrashLost   CrashMode = iota // all are lost
	CrashKept                    // all are on disk, and durable
	CrashRandom                  // each 512-byte sector, file size and name has a value that it had at some time since the last fsync
	CrashTorn                    // all are on disk, except that the last write to each file is incomplete
	CrashKilled                  // only the process was killed: all are visible, but still not fsynced
)

// CrashModes lists all modes.
var CrashModes = []CrashMode{CrashLost, CrashKept, CrashRandom, CrashTorn, CrashKilled}

func (c CrashMode) String() string {
	return [...]string{"lost", "kept", "random", "torn", "killed"}[c]
}

// Crash returns a copy of the file system as a crash at this instant might leave it. choose returns a number from 0 to n-1, typically
// from the test's seeded random source. m is unaffected, and no locks are held in the copy.
func (m *MemFS) Crash(mode CrashMode, choose func(n int) int) *MemFS {
	m.gate.Lock()
	defer m.gate.Unlock()
	m.mu.Lock()
	defer m.mu.Unlock()
	out := &MemFS{dirs: map[string]*memDir{}, locks: map[string]bool{}}
	out.capacity.Store(m.capacity.Load())
	clones := map[*memNode]*memNode{}
	for _, dir := range slices.Sorted(maps.Keys(m.dirs)) {
		d := m.dirs[dir]
		if mode == CrashKilled {
			out.dirs[dir] = d.clone(clones)
			continue
		}
		if above := filepath.Dir(dir); above != dir && out.dirs[above] == nil { // the parent directory is lost
			continue
		}
		if !d.nameDurable && (mode == CrashLost || mode == CrashRandom && choose(2) == 0) {
			continue
		}
		names := maps.Clone(d.durable)
		for _, op := range d.pending {
			if mode == CrashLost || mode == CrashRandom && choose(2) == 0 {
				continue
			}
			op.apply(names)
		}
		e := newMemDir(true)
		for _, n := range slices.Sorted(maps.Keys(names)) {
			node := names[n]
			if clones[node] == nil {
				clones[node] = node.crash(mode, choose)
				out.used.Add(clones[node].now.size)
			}
			e.names[n] = clones[node]
			e.durable[n] = clones[node]
		}
		out.dirs[dir] = e
	}
	if mode == CrashKilled {
		out.used.Store(m.used.Load())
	}
	return out
}

// clone copies d as it is. clones maps the nodes of d to those of the copy.
func (d *memDir) clone(clones map[*memNode]*memNode) *memDir {
	node := func(n *memNode) *memNode {
		if n == nil {
			return nil
		}
		if clones[n] == nil {
			n.mu.RLock()
			clones[n] = &memNode{now: n.now.clone(), durable: n.durable.clone(), pending: slices.Clone(n.pending)}
			n.mu.RUnlock()
		}
		return clones[n]
	}
	e := newMemDir(d.nameDurable)
	for name, n := range d.names {
		e.names[name] = node(n)
	}
	for name, n := range d.durable {
		e.durable[name] = node(n)
	}
	for _, op := range d.pending {
		e.pending = append(e.pending, nameOp{op.name, op.old, node(op.node)})
	}
	return e
}

// sectors splits a write at the sector boundaries of the file.
func (op contentOp) sectors(fn func(sector int64, data []byte, offset int64)) {
	for at := 0; at < len(op.data); {
		offset := op.offset + int64(at)
		k := min(sectorBytes-int(offset%sectorBytes), len(op.data)-at)
		fn(offset/sectorBytes, op.data[at:at+k], offset)
		at += k
	}
}

func (n *memNode) crash(mode CrashMode, choose func(n int) int) *memNode {
	n.mu.RLock()
	defer n.mu.RUnlock()
	c := n.durable.clone()
	// A sector on disk has the content that it had in memory at some time. So it reflects the first k writes to it, for a random k. The
	// first loop counts the writes to each sector.
	writes, keep := map[int64]int{}, map[int64]int{}
	if mode == CrashRandom {
		for _, op := range n.pending {
			op.sectors(func(sector int64, _ []byte, _ int64) { writes[sector]++ })
		}
	}
	for i, op := range n.pending {
		switch {
		case mode == CrashLost:
		case mode == CrashTorn && i == len(n.pending)-1 && len(op.data) > 0:
			c.writeAt(op.data[:choose(len(op.data))], op.offset)
		case mode == CrashRandom && op.data == nil:
			if choose(2) == 0 {
				c.resize(op.size)
			}
		case mode == CrashRandom:
			op.sectors(func(sector int64, data []byte, offset int64) {
				if _, ok := keep[sector]; !ok {
					keep[sector] = choose(writes[sector] + 1)
				}
				keep[sector]--
				if keep[sector] >= 0 {
					c.writeAt(data, offset)
				}
			})
		default:
			c.apply(op)
		}
	}
	return &memNode{now: c, durable: c.clone()}
}
