package offline

import (
	"os"
	"path/filepath"
	"strconv"
	"sync"

	"github.com/boursemq/bourse/storage"
)

const (
	scratchSegment  = 1 << 20 // the size of the segments that the log of a stopped node adds
	scratchInMemory = 16      // the number of new files that stay in memory
)

// scratchFS is a storage.Shadow that keeps only its first new files in memory, and later ones in a temporary directory. Reading a log
// usually writes next to nothing. But the bodies that came with a snapshot from another node are copied into the log when that snapshot
// is restored, and the log's compactor finishes what the node has left. Either can be as large as the backlog.
type scratchFS struct {
	storage.FS // the shadow, which also has the names of the files on disk

	mu      sync.Mutex // guards below
	created int
	dir     string            // the temporary directory; empty until it is needed
	onDisk  map[string]string // the paths in dir, by name
}

func newScratchFS() *scratchFS { return &scratchFS{FS: storage.Shadow(), onDisk: map[string]string{}} }

// Create implements storage.FS.
func (s *scratchFS) Create(name string) (f storage.File, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked(name)
	f, err = s.FS.Create(name)
	s.created++
	if err != nil || s.created <= scratchInMemory {
		return f, err
	}
	f.Close()
	if s.dir == "" {
		s.dir, err = os.MkdirTemp("", "bourse-scratch-")
		if err != nil {
			return nil, err
		}
	}
	s.onDisk[name] = filepath.Join(s.dir, strconv.Itoa(s.created))
	return unsynced(storage.OS.Create(s.onDisk[name]))
}

// Open implements storage.FS.
func (s *scratchFS) Open(name string) (storage.File, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if path, ok := s.onDisk[name]; ok {
		return unsynced(storage.OS.Open(path))
	}
	return s.FS.Open(name)
}

// Rename implements storage.FS.
func (s *scratchFS) Rename(from, to string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.FS.Rename(from, to); err != nil {
		return err
	}
	s.forgetLocked(to)
	if path, ok := s.onDisk[from]; ok {
		s.onDisk[to] = path
		delete(s.onDisk, from)
	}
	return nil
}

// Remove implements storage.FS.
func (s *scratchFS) Remove(name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked(name)
	return s.FS.Remove(name)
}

func (s *scratchFS) forgetLocked(name string) {
	if path, ok := s.onDisk[name]; ok {
		_ = os.Remove(path) // if this fails, Close removes the file
		delete(s.onDisk, name)
	}
}

// Close deletes the temporary files. The log must have been closed.
func (s *scratchFS) Close() error { return os.RemoveAll(s.dir) }

// scratchFile is a file that need not survive a crash, so it is never fsynced.
type scratchFile struct{ storage.File }

// Sync implements storage.File.
func (scratchFile) Sync() error { return nil }

func unsynced(f storage.File, err error) (storage.File, error) {
	if err != nil {
		return nil, err
	}
	return scratchFile{f}, nil
}
