package storage

import (
	"errors"
	"io"
	"sync/atomic"
)

// ErrShortWrite, returned by a FaultFS's Rule for a write, makes that write fail after half of its bytes.
var ErrShortWrite = errors.New("short write")

// FaultFS wraps an FS for fault injection in tests. It calls Rule before each operation, so a test can fail operations, count them, or
// inspect the state between two of them.
type FaultFS struct {
	FS FS
	// Rule is called before each operation, possibly concurrently. op is create, open, rename, remove, readdir, mkdir, syncdir, free,
	// lock, read, write, truncate, allocate, sync, size, or openroot if FS is a Rooter. name is the path (the new path for a rename). n
	// numbers the calls from 1.
	//
	// If Rule returns an error, the operation does nothing and returns that error. The operation blocks while Rule runs; see Stall. A nil
	// Rule injects no faults. Rule must not change after the first use.
	Rule func(op, name string, n int) error

	calls atomic.Int64
}

// Stall blocks one call of a FaultFS until Release, to simulate an unresponsive disk.
type Stall struct {
	call    int
	op      string
	begun   chan struct{} // closed when the call begins to hang
	release chan struct{} // closed by Release
}

// NewStall returns a Stall for the call with that number.
func NewStall(call int) *Stall {
	return &Stall{call: call, begun: make(chan struct{}), release: make(chan struct{})}
}

// Rule is the function to assign to FaultFS.Rule.
func (s *Stall) Rule(op, _ string, n int) error {
	if n == s.call {
		s.op = op
		close(s.begun)
		<-s.release
	}
	return nil
}

// Begun returns a channel that is closed once the call is blocked.
func (s *Stall) Begun() <-chan struct{} { return s.begun }

// Op returns the blocked operation. Call it only after Begun is closed.
func (s *Stall) Op() string { return s.op }

// Release unblocks the call. It may be called before the call begins, but only once.
func (s *Stall) Release() { close(s.release) }

// Calls returns the number of calls so far.
func (f *FaultFS) Calls() int { return int(f.calls.Load()) }

func (f *FaultFS) check(op, name string) error {
	n := int(f.calls.Add(1))
	if f.Rule == nil {
		return nil
	}
	return f.Rule(op, name, n)
}

// Mkdir implements FS.
func (f *FaultFS) Mkdir(dir string) error { return f.do("mkdir", dir, f.FS.Mkdir) }

// ReadDir implements FS.
func (f *FaultFS) ReadDir(dir string) ([]string, error) {
	if err := f.check("readdir", dir); err != nil {
		return nil, err
	}
	return f.FS.ReadDir(dir)
}

// Create implements FS.
func (f *FaultFS) Create(name string) (File, error) { return f.open("create", name, f.FS.Create) }

// Open implements FS.
func (f *FaultFS) Open(name string) (File, error) { return f.open("open", name, f.FS.Open) }

func (f *FaultFS) open(op, name string, how func(string) (File, error)) (File, error) {
	if err := f.check(op, name); err != nil {
		return nil, err
	}
	file, err := how(name)
	if err != nil {
		return nil, err
	}
	return &faultFile{file, f, name}, nil
}

// do calls the operation, unless Rule fails it.
func (f *FaultFS) do(op, name string, operation func(name string) error) error {
	if err := f.check(op, name); err != nil {
		return err
	}
	return operation(name)
}

// Rename implements FS.
func (f *FaultFS) Rename(oldname, newname string) error {
	return f.do("rename", newname, func(string) error { return f.FS.Rename(oldname, newname) })
}

// Remove implements FS.
func (f *FaultFS) Remove(name string) error { return f.do("remove", name, f.FS.Remove) }

// SyncDir implements FS.
func (f *FaultFS) SyncDir(dir string) error { return f.do("syncdir", dir, f.FS.SyncDir) }

// Free implements FS.
func (f *FaultFS) Free(dir string) (int64, error) {
	if err := f.check("free", dir); err != nil {
		return 0, err
	}
	return f.FS.Free(dir)
}

// Lock implements FS.
func (f *FaultFS) Lock(name string) (io.Closer, error) {
	if err := f.check("lock", name); err != nil {
		return nil, err
	}
	return f.FS.Lock(name)
}

// openRoot implements rooted for a FaultFS.
func (f *FaultFS) openRoot(dir string) (Root, error) {
	r, ok := f.FS.(Rooter)
	if !ok {
		return unrooted{f}, nil
	}
	if err := f.check("openroot", dir); err != nil {
		return nil, err
	}
	root, err := r.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	return faultRoot{&FaultFS{FS: root, Rule: func(op, name string, _ int) error { return f.check(op, name) }}, root}, nil
}

// faultRoot calls the Rule of the FaultFS that opened it.
type faultRoot struct {
	*FaultFS
	io.Closer
}

type faultFile struct {
	File
	fs   *FaultFS
	name string
}

func (f *faultFile) ReadAt(b []byte, offset int64) (int, error) {
	if err := f.fs.check("read", f.name); err != nil {
		return 0, err
	}
	return f.File.ReadAt(b, offset)
}

func (f *faultFile) WriteAt(b []byte, offset int64) (int, error) {
	if err := f.fs.check("write", f.name); err != nil {
		if errors.Is(err, ErrShortWrite) {
			n, _ := f.File.WriteAt(b[:len(b)/2], offset)
			return n, err
		}
		return 0, err
	}
	return f.File.WriteAt(b, offset)
}

func (f *faultFile) Truncate(size int64) error {
	return f.fs.do("truncate", f.name, func(string) error { return f.File.Truncate(size) })
}

func (f *faultFile) Allocate(size int64) error {
	return f.fs.do("allocate", f.name, func(string) error { return f.File.Allocate(size) })
}

func (f *faultFile) Sync() error {
	return f.fs.do("sync", f.name, func(string) error { return f.File.Sync() })
}

func (f *faultFile) Size() (int64, error) {
	if err := f.fs.check("size", f.name); err != nil {
		return 0, err
	}
	return f.File.Size()
}
