package rafthost

import (
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/lni/vfs"
)

// Dragonboat reads each chunk of a snapshot before the transport learns which snapshot is to be sent. If that read made the node fail,
// a missing or truncated file would cost more than a corrupt one. So what cannot be read is passed on as zeros, which no file of a snapshot
// can consist of. Package transfer then finds the snapshot corrupt, and does not send it.

// These are Dragonboat's names for the files in the directory of a snapshot.
const (
	snapshotSuffix = ".gbsnap"
	bodiesPrefix   = "external-file-"
	flagFile       = "dragonboat.snapshot.message"
)

func isSnapshotFile(path string) bool {
	return filepath.Ext(path) == snapshotSuffix || strings.HasPrefix(filepath.Base(path), bodiesPrefix)
}

// unopenedFile stands for a file of a snapshot that cannot be opened. Each read fails, and Dragonboat calls no method that writes.
type unopenedFile struct {
	vfs.File
	err error
}

func (f unopenedFile) Read([]byte) (int, error)          { return 0, f.err }
func (f unopenedFile) ReadAt([]byte, int64) (int, error) { return 0, f.err }
func (f unopenedFile) Stat() (fs.FileInfo, error)        { return nil, f.err }
func (unopenedFile) Close() error                        { return nil }

// ReadAt implements vfs.File. Dragonboat calls it only for a chunk that it is about to send.
func (f guardedFile) ReadAt(b []byte, at int64) (int, error) {
	if n, err := f.File.ReadAt(b, at); n < len(b) {
		f.host.log.Warn("a snapshot cannot be read", "offset", at+int64(n), "err", err)
		clear(b[n:])
	}
	return len(b), nil
}
