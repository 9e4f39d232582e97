package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Writes and fsyncs to a deleted file succeed. A node whose directory was deleted or replaced would go on confirming messages of which it
// has no copy, so it checks that its open files are still the ones in Dir.

// Watch remembers which files a node has open. One goroutine at a time uses it. The zero value is ready for use.
type Watch struct {
	open    map[string]fs.FileInfo // by path
	segment string                 // the path of any segment of the log
}

// WatchedFiles says which files a node has open.
type WatchedFiles struct {
	Identity    bool // it has IDENTITY open
	Overwritten bool // another program has overwritten IDENTITY
	Log         bool // it has the log in LogFolder open
}

// Lost returns the name of a file that the node needs and that is gone, or "". Other errors of the file system prove nothing, and are
// ignored.
func (d *Watch) Lost(dir string, open WatchedFiles) string {
	log := filepath.Join(dir, LogFolder)
	switch {
	case open.Identity && (open.Overwritten || d.replaced(filepath.Join(dir, IdentityFile))):
		return IdentityFile
	case open.Log && (!Exists(log, LogFormatFile) || d.replaced(filepath.Join(log, LogLockFile)) || !d.hasSegment(log)):
		return "the log in " + LogFolder
	}
	return ""
}

// KnowsAll reports whether Lost has seen both files that a node holds open. Until then it cannot tell that one of them was replaced.
func (d *Watch) KnowsAll() bool { return len(d.open) == 2 }

// replaced reports whether path no longer leads to the file that it led to at the first call. The node must hold that file open, or a new
// file could have its inode number.
func (d *Watch) replaced(path string) bool {
	now, err := os.Stat(path)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	if first := d.open[path]; first != nil {
		return !os.SameFile(first, now)
	}
	if d.open == nil {
		d.open = map[string]fs.FileInfo{}
	}
	d.open[path] = now
	return false
}

// hasSegment reports whether the log has any segment, which is false after a cleanup job has deleted all files *.log. It lists the folder
// only when the segment that it found last is gone.
func (d *Watch) hasSegment(log string) bool {
	if d.segment != "" && Exists(d.segment) {
		return true
	}
	entries, err := os.ReadDir(log)
	for _, e := range slices.Backward(entries) {
		if strings.HasSuffix(e.Name(), segmentSuffix) {
			d.segment = filepath.Join(log, e.Name())
			return true
		}
	}
	return err != nil
}
