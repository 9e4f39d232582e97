package storage

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// Rooter is an FS that can hold a directory open. Open and Restore use it so that a log stays in the directory it has locked, even if the
// path later refers to another one: after os.Chdir, a changed symbolic link or a renamed parent. With an FS that is not a Rooter, the
// path must keep referring to the same directory.
type Rooter interface {
	FS
	// OpenRoot opens dir, which exists. If the error matches errors.ErrUnsupported, the log uses dir by its path.
	OpenRoot(dir string) (Root, error)
}

// Root is an FS for one directory and its files. It holds the directory open until Close. It takes the same paths as the FS that opened
// it and uses them in errors, but always accesses the directory that was opened.
type Root interface {
	FS
	io.Closer
}

// rooted returns an FS for the files in dir. It holds dir open if files supports that.
func rooted(files FS, dir string) (Root, error) {
	if f, ok := files.(*FaultFS); ok { // An FS that embeds a FaultFS does not match, since openRoot would bypass its own methods.
		return f.openRoot(dir)
	}
	if r, ok := files.(Rooter); ok {
		root, err := r.OpenRoot(dir)
		if !errors.Is(err, errors.ErrUnsupported) {
			return root, err
		}
	}
	return unrooted{files}, nil
}

// unrooted is a Root that holds nothing open, and accesses the directory by its path.
type unrooted struct{ FS }

func (unrooted) Close() error { return nil }

// osRoot is a directory of the operating system.
type osRoot struct {
	dir  string   // the path that OpenRoot was given
	root *os.Root // for the files in the directory
	self *os.File // the directory itself, so that fsync and statfs need no further descriptor

	ofLog bool // opened by OpenRoot rather than for a single call, so a file named FORMAT in it belongs to the log
}

// OpenRoot implements Rooter.
func (osFS) OpenRoot(dir string) (Root, error) {
	r, err := openRoot(dir)
	if err != nil {
		return nil, err // Returning r would give a non-nil Root that holds a nil pointer.
	}
	r.ofLog = true
	return r, nil
}

func openRoot(dir string) (*osRoot, error) {
	root, err := os.OpenRoot(stablePath(dir))
	if err != nil {
		return nil, explainPermission(pathError(err, dir))
	}
	self, err := root.Open(".")
	if err != nil {
		_ = root.Close()
		return nil, explainPermission(pathError(err, dir))
	}
	return &osRoot{dir: dir, root: root, self: self}, nil
}

func (r *osRoot) Close() error { return errors.Join(r.self.Close(), r.root.Close()) }

// name returns the name by which os.Root knows the file at path.
func (r *osRoot) name(path string) string {
	if name, err := filepath.Rel(r.dir, path); err == nil {
		return name
	}
	return path // os.Root rejects this path.
}

// pathError puts the full path into an error of os.Root, as package os does.
func pathError(err error, path string) error {
	if p, ok := errors.AsType[*fs.PathError](err); ok {
		return &fs.PathError{Op: strings.TrimSuffix(p.Op, "at"), Path: path, Err: p.Err}
	}
	return err
}

// openFile opens a file. It follows no symbolic link; os.Root alone would follow one to another file in the directory.
// Unlike os.OpenFile, os.Root lets others rename and remove an open file on Windows too.
func (r *osRoot) openFile(path string, flag int) (*os.File, error) {
	name := r.name(path)
	if s, err := r.root.Lstat(name); err == nil && s.Mode()&fs.ModeSymlink != 0 {
		return nil, &fs.PathError{Op: "open", Path: path, Err: syscall.ELOOP}
	}
	f, err := r.root.OpenFile(name, flag, 0o600)
	if err != nil {
		return nil, explainPermission(pathError(err, path))
	}
	return f, nil
}

func (r *osRoot) Mkdir(dir string) error {
	switch a, follows, err := r.access(); {
	case err != nil:
		return err
	case follows:
		return r.mkdirAs(a, dir)
	}
	if err := r.root.Mkdir(r.name(dir), 0o700); err != nil {
		return explainPermission(pathError(err, dir))
	}
	return pathError(restrict(func(mode fs.FileMode) error { return r.root.Chmod(r.name(dir), mode) }, 0o700), dir)
}

func (r *osRoot) ReadDir(dir string) ([]string, error) {
	f, err := r.root.Open(r.name(dir))
	if err != nil {
		return nil, pathError(err, dir)
	}
	defer func() { _ = f.Close() }()
	return f.Readdirnames(-1)
}

func (r *osRoot) Create(name string) (File, error) {
	a, follows, err := r.access()
	switch {
	case err != nil:
		return nil, err
	case !follows:
		return asFile(makePrivate(r.openFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC)))
	}
	if err := r.createAs(a, name, r.root.Rename); err != nil {
		return nil, err
	}
	f, err := r.Open(name) // The file is reopened so that errors show its final name.
	if err != nil {
		_ = r.Remove(name) // The caller assumes that no file was created.
	}
	return f, err
}

func (r *osRoot) Open(name string) (File, error) { return asFile(r.openToWrite(name)) }

func (r *osRoot) Rename(oldname, newname string) error {
	err := r.root.Rename(r.name(oldname), r.name(newname))
	if l, ok := errors.AsType[*os.LinkError](err); ok {
		return &os.LinkError{Op: "rename", Old: oldname, New: newname, Err: l.Err}
	}
	return err
}

func (r *osRoot) Remove(name string) error { return pathError(r.root.Remove(r.name(name)), name) }

func (r *osRoot) SyncDir(dir string) error {
	name := r.name(dir)
	if name == "." {
		return syncOpenDir(r.self)
	}
	f, err := r.root.Open(name)
	if err != nil {
		return pathError(err, dir)
	}
	defer func() { _ = f.Close() }() // It was only fsynced.
	return syncOpenDir(f)
}

func (r *osRoot) Free(string) (int64, error) { return freeBytesOf(r.self) }

func (r *osRoot) Lock(name string) (io.Closer, error) { return lockWithDir(r, name) }

func (r *osRoot) lockAlone(name string) (io.Closer, error) {
	a, follows, err := r.access()
	switch {
	case err != nil:
		return nil, err
	case !follows:
		return locked(makePrivate(r.openFile(name, os.O_RDWR|os.O_CREATE)))
	}
	if err := r.createLock(a, name); err != nil {
		return nil, err
	}
	f, err := r.openToWrite(name)
	if errors.Is(err, errLinked) { // A crash in createLock leaves a second link. The file can be locked without being signed.
		f, err = r.openFile(name, os.O_RDONLY)
	}
	return locked(f, err)
}
