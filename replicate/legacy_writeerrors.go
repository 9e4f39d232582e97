package replicate

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/vfs"
)

// disk is the file system under the log store of the Raft library. It ends the process after a failed write or sync below
// the directory of a node, since it is not known what the log holds then. The library means to do that itself, but its log
// store does not notice each such error: after one for want of space it waits for ever, in the middle of a record. All
// groups of the node wait with it, and their replicas go on as if they led.
//
// The library accepts no other file system for this store. So disk takes the place of the default one, and leaves all
// other directories as they are.
type disk struct{ vfs.FS }

func init() { vfs.Default = disk{vfs.Default} }

// nodeDirOf returns the directory of the node that a file belongs to; empty: there is none.
func nodeDirOf(name string) string {
	dirs.Lock()
	defer dirs.Unlock()
	for dir := range dirs.open {
		if strings.HasPrefix(name, dir+string(filepath.Separator)) {
			return dir
		}
	}
	return ""
}

// Create implements vfs.FS.
func (d disk) Create(name string) (vfs.File, error) { return written(name)(d.FS.Create(name)) }

// ReuseForWrite implements vfs.FS.
func (d disk) ReuseForWrite(oldname, newname string) (vfs.File, error) {
	return written(newname)(d.FS.ReuseForWrite(oldname, newname))
}

// diskFile is a file that is written to.
type diskFile struct {
	vfs.File
	name string
}

func written(name string) func(vfs.File, error) (vfs.File, error) {
	return func(f vfs.File, err error) (vfs.File, error) {
		if err != nil || nodeDirOf(name) == "" {
			return f, err
		}
		file := diskFile{f, name}
		if d, ok := f.(descriptor); ok {
			return describedFile{file, d}, nil
		}
		return file, nil
	}
}

// descriptor is a file of the operating system. The log store prepares space in such files.
type descriptor interface{ Fd() uintptr }

type describedFile struct {
	diskFile
	descriptor
}

func (f diskFile) must(what string, err error) {
	if err != nil {
		end(fmt.Errorf("replicate: %s %s: %w: the process ends, since it is not known what the log holds now", what, f.name, err))
	}
}

// end ends the process. The log store would recover from a panic on its own goroutine. Tests replace it.
var end = func(err error) {
	go panic(err)
	select {}
}

// Write implements vfs.File.
func (f diskFile) Write(b []byte) (int, error) {
	n, err := f.File.Write(b)
	f.must("write", err)
	return n, nil
}

// Sync implements vfs.File.
func (f diskFile) Sync() error {
	f.must("sync", f.File.Sync())
	return nil
}
