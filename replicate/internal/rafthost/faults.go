package rafthost

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/shortage"
)

// Dragonboat answers each error of its log store and its file system with a panic, on a goroutine of its own. So once it runs, it sees
// none: a call waits for the end of a shortage, and any other error makes the node fail. snapshotfiles.go has the exception.

// Faults says where the errors of a node's storage go.
type Faults struct {
	Shortages *shortage.Watch
	Failure   Failure // if it is nil, Dragonboat gets the errors
}

// Failure is told of the errors that are no shortage. Fail returns at once, and Abandon ends its goroutine; see crash.Handler.
type Failure interface {
	Fail(error)
	Abandon(error)
}

// SetFaults must be called before Start.
func (h *Host) SetFaults(faults Faults) { h.faults = faults }

// must returns nil, or does not return. While Dragonboat starts it returns err, which Start then returns too.
func (h *Host) must(err error) error {
	if err != nil && h.faults.Failure != nil && h.Running() {
		h.faults.Failure.Abandon(fmt.Errorf("replicate: %w", err))
	}
	return err
}

// outlast is must for a call that has changed nothing if it fails for a shortage.
func (h *Host) outlast(try func() error) error { return h.must(h.faults.Shortages.Outlast(try)) }

// probeFiles is the number of inodes that a snapshot takes. Dragonboat creates the last under a lock that all nodes of a process share.
const probeFiles = 4

// Probe creates and removes a few files in the directory of a node, as Dragonboat would. files is its file system, or nil.
func Probe(files vfs.FS, dir string) error {
	files = cmp.Or(files, datadir.DragonboatFS)
	for i := range probeFiles {
		name := filepath.Join(dir, fmt.Sprint(datadir.ProbeFile, i))
		f, err := files.Create(name)
		if err != nil {
			return err
		}
		_ = f.Close()                             // it is empty
		defer func() { _ = files.Remove(name) }() // the next probe replaces it
	}
	return nil
}

// guardedLog is the log store as Dragonboat sees it.
type guardedLog struct {
	*raftlog.Store
	host  *Host
	steps stepTrimmer
}

// Create implements config.LogDBFactory.
func (l guardedLog) Create(config.NodeHostConfig, config.LogDBCallback, []string, []string) (raftio.ILogDB, error) {
	return l, nil
}

// SaveRaftState implements raftio.ILogDB. This is where a broken disk usually shows, so the step worker is spared, and the node can be
// closed. It waits until nothing can come of its step: the transport and the machines are closed, and the replicas take no further step.
// Only after a snapshot would Dragonboat look for what it has saved.
func (l guardedLog) SaveRaftState(updates []pb.Update, worker uint64) error {
	err := l.Store.SaveRaftState(updates, worker)
	l.steps.trim(updates)
	if err == nil || l.host.faults.Failure == nil || slices.ContainsFunc(updates, func(u pb.Update) bool { return u.Snapshot.Index != 0 }) {
		return l.host.must(err)
	}
	l.host.faults.Failure.Fail(fmt.Errorf("replicate: write the log: %w", err))
	<-l.host.silenced
	return nil
}

// RemoveEntriesTo implements raftio.ILogDB. Entries that stay do no harm.
func (l guardedLog) RemoveEntriesTo(groupID, replica, index uint64) error {
	err := l.Store.RemoveEntriesTo(groupID, replica, index)
	if err == nil || l.host.faults.Failure == nil {
		return err
	}
	l.host.faults.Failure.Fail(fmt.Errorf("replicate: write the log: %w", err))
	return nil
}

// SaveSnapshots implements raftio.ILogDB.
func (l guardedLog) SaveSnapshots(updates []pb.Update) error {
	return l.host.must(l.Store.SaveSnapshots(updates))
}

// SaveBootstrapInfo implements raftio.ILogDB.
func (l guardedLog) SaveBootstrapInfo(groupID, replica uint64, b pb.Bootstrap) error {
	return l.host.must(l.Store.SaveBootstrapInfo(groupID, replica, b))
}

// RemoveNodeData implements raftio.ILogDB.
func (l guardedLog) RemoveNodeData(groupID, replica uint64) error {
	return l.host.must(l.Store.RemoveNodeData(groupID, replica))
}

// IterateEntries implements raftio.ILogDB.
func (l guardedLog) IterateEntries(dst []pb.Entry, size, groupID, replica, low, high, limit uint64) (all []pb.Entry, n uint64, _ error) {
	err := l.host.outlast(func() (err error) {
		all, n, err = l.Store.IterateEntries(dst, size, groupID, replica, low, high, limit)
		return err
	})
	return all, n, err
}

// guardedFS is the file system as Dragonboat sees it. It has the methods that Dragonboat calls when its log store is not Pebble.
type guardedFS struct {
	vfs.FS
	host *Host
}

func (g guardedFS) open(name string, open func(string) (vfs.File, error)) (vfs.File, error) {
	f := guardedFile{host: g.host}
	err := g.host.outlast(func() (err error) {
		f.File, err = open(name)
		return err
	})
	if err != nil {
		return nil, err
	}
	return f, nil
}

// Create implements vfs.FS.
func (g guardedFS) Create(name string) (vfs.File, error) { return g.open(name, g.FS.Create) }

// OpenDir implements vfs.FS.
func (g guardedFS) OpenDir(name string) (vfs.File, error) { return g.open(name, g.FS.OpenDir) }

// OpenForAppend implements vfs.FS.
func (g guardedFS) OpenForAppend(name string) (vfs.File, error) {
	return g.open(name, g.FS.OpenForAppend)
}

// Open implements vfs.FS.
func (g guardedFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return g.open(name, func(name string) (vfs.File, error) {
		f, err := g.FS.Open(name, opts...)
		if err != nil && !shortage.Is(err) && isSnapshotFile(name) {
			return unopenedFile{err: err}, nil
		}
		return f, err
	})
}

// MkdirAll implements vfs.FS.
func (g guardedFS) MkdirAll(dir string, mode os.FileMode) error {
	return g.host.outlast(func() error { return g.FS.MkdirAll(dir, mode) })
}

// Rename implements vfs.FS.
func (g guardedFS) Rename(from, to string) error {
	return g.host.outlast(func() error { return g.FS.Rename(from, to) })
}

// Remove implements vfs.FS.
func (g guardedFS) Remove(name string) error {
	return g.host.outlast(func() error { return g.FS.Remove(name) })
}

// RemoveAll implements vfs.FS.
func (g guardedFS) RemoveAll(name string) error {
	return g.host.outlast(func() error { return g.FS.RemoveAll(name) })
}

// List implements vfs.FS.
func (g guardedFS) List(dir string) (names []string, _ error) {
	err := g.host.outlast(func() (err error) {
		names, err = g.FS.List(dir)
		return err
	})
	return names, err
}

// Lock implements vfs.FS.
func (g guardedFS) Lock(name string) (lock io.Closer, _ error) {
	err := g.host.outlast(func() (err error) {
		lock, err = g.FS.Lock(name)
		return err
	})
	return lock, err
}

// Stat implements vfs.FS. Dragonboat uses it to ask whether a file exists, except that it insists on a snapshot that it has just saved.
//
// The flag file of a snapshot is hidden, because Dragonboat would panic if it were corrupt. With or without it, a replica that starts keeps
// the snapshot that its log names, and deletes the others.
func (g guardedFS) Stat(name string) (os.FileInfo, error) {
	if filepath.Base(name) == flagFile {
		return nil, &fs.PathError{Op: "stat", Path: name, Err: fs.ErrNotExist}
	}
	info, err := g.FS.Stat(name)
	if errors.Is(err, fs.ErrNotExist) && filepath.Ext(name) != snapshotSuffix {
		return nil, err
	}
	return info, g.host.must(err)
}

// guardedFile is a file of guardedFS.
type guardedFile struct {
	vfs.File
	host *Host
}

// Read implements vfs.File.
func (f guardedFile) Read(b []byte) (int, error) {
	n, err := f.File.Read(b)
	if errors.Is(err, io.EOF) {
		return n, err
	}
	return n, f.host.must(err)
}

// Write implements vfs.File.
func (f guardedFile) Write(b []byte) (int, error) {
	n, err := f.File.Write(b)
	return n, f.host.must(err)
}

// WriteAt implements vfs.File.
func (f guardedFile) WriteAt(b []byte, at int64) (int, error) {
	n, err := f.File.WriteAt(b, at)
	return n, f.host.must(err)
}

// Stat implements vfs.File.
func (f guardedFile) Stat() (os.FileInfo, error) {
	info, err := f.File.Stat()
	return info, f.host.must(err)
}

// Sync implements vfs.File.
func (f guardedFile) Sync() error { return f.host.must(f.File.Sync()) }

// Close implements vfs.File.
func (f guardedFile) Close() error { return f.host.must(f.File.Close()) }
