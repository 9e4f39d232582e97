package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
)

// Shadow returns a copy-on-write view of the operating system's file system: it reads files from disk and keeps all changes in memory. A
// log opened on it shows what Open would recover, without modifying the directory. Several shadows can lock a directory at once, but not
// while a process has it open for writing. Mkdir creates nothing, so the directory must exist.
func Shadow() FS { return &shadowFS{osFS{}, &shadowFiles{known: make(map[string]*shadowFile)}} }

type shadowFS struct {
	disk  readable
	files *shadowFiles // shared with its shadowRoots
}

// readable is the read-only access to the real file system that a shadow needs.
type readable interface {
	ReadDir(dir string) ([]string, error)
	Free(dir string) (int64, error)
	openRead(name string) (*os.File, error)
	lstat(name string) (fs.FileInfo, error)
}

func (osFS) openRead(name string) (*os.File, error)   { return openFile(name, os.O_RDONLY) }
func (osFS) lstat(name string) (fs.FileInfo, error)   { return os.Lstat(name) }
func (r *osRoot) openRead(n string) (*os.File, error) { return r.openFile(n, os.O_RDONLY) }
func (r *osRoot) lstat(n string) (fs.FileInfo, error) {
	s, err := r.root.Lstat(r.name(n))
	return s, pathError(err, n)
}

type shadowFiles struct {
	mu    sync.Mutex             // guards below
	known map[string]*shadowFile // the files used so far, by cleaned path; nil for a removed file
}

// shadowRoot is a shadow of a directory that is held open.
type shadowRoot struct {
	shadowFS
	io.Closer
}

// OpenRoot implements Rooter.
func (s *shadowFS) OpenRoot(dir string) (Root, error) {
	root, err := openRoot(dir)
	if err != nil {
		return nil, err
	}
	return &shadowRoot{shadowFS{root, s.files}, root}, nil
}

// shadowPage is the unit in which a write copies a file's content into memory.
const shadowPage = 64 << 10

// shadowFile is a file on disk with the pages that were written since.
type shadowFile struct {
	name string // on disk

	mu        sync.RWMutex // guards below
	opened    int          // number of open handles
	disk      *os.File     // the file on disk while it is open; nil if it does not exist there
	diskBytes int64        // how many bytes of the file on disk are valid; the rest was truncated
	size      int64
	pages     map[int64][]byte // by offset, each of shadowPage bytes
}

func (s *shadowFS) Mkdir(dir string) error {
	info, err := os.Stat(dir)
	switch {
	case err != nil:
		return err
	case !info.IsDir():
		return &fs.PathError{Op: "open", Path: dir, Err: errors.New("it is not a directory")}
	}
	return &fs.PathError{Op: "mkdir", Path: dir, Err: fs.ErrExist}
}

func (s *shadowFS) ReadDir(dir string) ([]string, error) {
	names, err := s.disk.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	s.files.mu.Lock()
	defer s.files.mu.Unlock()
	there := make(map[string]bool, len(names))
	for _, n := range names {
		there[n] = true
	}
	for path, f := range s.files.known {
		if filepath.Dir(path) == filepath.Clean(dir) {
			there[filepath.Base(path)] = f != nil
		}
	}
	maps.DeleteFunc(there, func(_ string, is bool) bool { return !is })
	return slices.Collect(maps.Keys(there)), nil
}

func (s *shadowFS) Create(name string) (File, error) {
	s.files.mu.Lock()
	defer s.files.mu.Unlock()
	f := &shadowFile{name: name, pages: make(map[int64][]byte), opened: 1}
	s.files.known[filepath.Clean(name)] = f
	return f, nil
}

func (s *shadowFS) Open(name string) (File, error) {
	s.files.mu.Lock()
	defer s.files.mu.Unlock()
	f, err := s.findLocked(name)
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.opened == 0 && f.diskBytes > 0 {
		f.disk, err = s.disk.openRead(f.name)
		if err != nil {
			return nil, err
		}
	}
	f.opened++
	return f, nil
}

// findLocked returns the file of that name and adds it to known.
func (s *shadowFS) findLocked(name string) (*shadowFile, error) {
	path := filepath.Clean(name)
	if f, known := s.files.known[path]; f != nil {
		return f, nil
	} else if known {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	info, err := s.disk.lstat(name)
	if err != nil {
		return nil, err
	}
	f := &shadowFile{name: name, diskBytes: info.Size(), size: info.Size(), pages: make(map[int64][]byte)}
	s.files.known[path] = f
	return f, nil
}

func (s *shadowFS) Rename(oldname, newname string) error {
	s.files.mu.Lock()
	defer s.files.mu.Unlock()
	f, err := s.findLocked(oldname)
	if err != nil {
		return err
	}
	s.files.known[filepath.Clean(oldname)] = nil
	s.files.known[filepath.Clean(newname)] = f
	return nil
}

func (s *shadowFS) Remove(name string) error {
	s.files.mu.Lock()
	defer s.files.mu.Unlock()
	if _, err := s.findLocked(name); err != nil {
		return err
	}
	s.files.known[filepath.Clean(name)] = nil
	return nil
}

func (s *shadowFS) SyncDir(string) error { return nil }

// Free returns the free space on disk. A shadow uses none of it.
func (s *shadowFS) Free(dir string) (int64, error) { return s.disk.Free(dir) }

func (s *shadowFS) Lock(name string) (io.Closer, error) {
	guard, err := guardDir(s.disk, name, true)
	if errors.Is(err, fs.ErrNotExist) {
		return closers{}, nil
	} else if err != nil {
		return nil, err
	}
	f, err := s.disk.openRead(name)
	if errors.Is(err, fs.ErrNotExist) {
		return guard, nil // The log was never opened, or the file was deleted.
	}
	file, err := lockedShared(f, err)
	if err != nil {
		_ = guard.Close()
		return nil, err
	}
	return closers{file, guard}, nil
}

func (f *shadowFile) Size() (int64, error) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.size, nil
}

func (f *shadowFile) ReadAt(b []byte, off int64) (n int, err error) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if len(b) == 0 {
		return 0, nil
	}
	if off >= f.size {
		return 0, io.EOF
	}
	short := int64(len(b)) > f.size-off
	if short {
		b = b[:f.size-off]
	}
	for n < len(b) {
		k, err := f.readPage(b[n:], off+int64(n))
		n += k
		if err != nil {
			return n, err
		}
	}
	if short {
		return n, io.EOF
	}
	return n, nil
}

// readPage reads at most to the end of the page that contains off.
func (f *shadowFile) readPage(b []byte, off int64) (int, error) {
	in := off % shadowPage
	b = b[:min(int64(len(b)), shadowPage-in)]
	if p := f.pages[off-in]; p != nil {
		return copy(b, p[in:]), nil
	}
	return len(b), f.readDisk(b, off)
}

// readDisk fills b from the file on disk, and with zeros after its valid part.
func (f *shadowFile) readDisk(b []byte, off int64) error {
	there := max(0, min(int64(len(b)), f.diskBytes-off))
	clear(b[there:])
	if there == 0 {
		return nil
	}
	n, err := f.disk.ReadAt(b[:there], off)
	if int64(n) == there {
		return nil
	}
	return fmt.Errorf("%s: %d bytes at %d: %w", f.name, there, off, err)
}

func (f *shadowFile) WriteAt(b []byte, off int64) (n int, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for n < len(b) {
		at := off + int64(n)
		p, err := f.pageLocked(at - at%shadowPage)
		if err != nil {
			return n, err
		}
		n += copy(p[at%shadowPage:], b[n:])
	}
	if n > 0 {
		f.size = max(f.size, off+int64(n))
	}
	return n, nil
}

// pageLocked returns the page at off for writing.
func (f *shadowFile) pageLocked(off int64) ([]byte, error) {
	p := f.pages[off]
	if p == nil {
		p = make([]byte, shadowPage)
		if err := f.readDisk(p, off); err != nil {
			return nil, err
		}
		f.pages[off] = p
	}
	return p, nil
}

func (f *shadowFile) Truncate(size int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for off, p := range f.pages {
		switch {
		case off >= size:
			delete(f.pages, off)
		case off+shadowPage > size:
			clear(p[size-off:])
		}
	}
	f.diskBytes = min(f.diskBytes, size)
	f.size = size
	return nil
}

func (f *shadowFile) Allocate(size int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.size = max(f.size, size)
	return nil
}

func (f *shadowFile) Sync() error { return nil }

// Close keeps the written pages, since the file may be opened again.
func (f *shadowFile) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.opened--
	if f.opened > 0 || f.disk == nil {
		return nil
	}
	disk := f.disk
	f.disk = nil
	return disk.Close()
}

// correctStats replaces the files in st by those that dir has on disk. A log on a shadow extends and preallocates segments like any other,
// but only in memory.
func (s *shadowFS) correctStats(st *Stats, dir string) {
	names, _ := s.disk.ReadDir(dir) // Open has read the directory, so an error means that it is gone.
	files := 0
	st.Bytes = 0
	for _, name := range names {
		if _, isSegment := parseNumberedName(name, segmentSuffix); !isSegment {
			continue
		}
		if info, err := s.disk.lstat(filepath.Join(dir, name)); err == nil {
			files++
			st.Bytes += info.Size()
		}
	}
	st.Segments = min(st.Segments, files)
	st.Dead = min(st.Dead, files)
	st.Spares = files - st.Segments
}
