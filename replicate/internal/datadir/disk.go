package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/boursemq/bourse/storage"
)

// A power cut may undo any change of a directory that was not fsynced, and keep a later one. So each step of a change of several files is
// made durable before the next begins.

// fileSystem is storage.FS for a directory that has folders too.
type fileSystem interface {
	storage.Rooter
	RemoveAll(path string) error
}

// disk creates, renames and removes all files of this package. The power-cut test replaces it.
var disk fileSystem = newOSDisk()

type osDisk struct{ storage.Rooter }

func newOSDisk() osDisk {
	files, _ := storage.OS.(storage.Rooter) // it is one on every system
	return osDisk{files}
}

func (osDisk) RemoveAll(path string) error { return os.RemoveAll(path) }

// SyncDir makes the entries of a directory durable, on the systems that can do that.
func SyncDir(dir string) error { return disk.SyncDir(dir) }

// Rename renames a file or a folder durably.
func Rename(from, to string) error {
	if err := disk.Rename(from, to); err != nil {
		return err
	}
	return syncMove(filepath.Dir(from), filepath.Dir(to))
}

// syncMove makes renames from one folder into another durable. The new names come first, so that no file is ever without a name.
func syncMove(from, to string) error {
	if err := SyncDir(to); err != nil || from == to {
		return err
	}
	return SyncDir(from)
}

// Remove durably removes a file, or a folder with all its content. It need not exist.
func Remove(path string) error {
	if err := disk.RemoveAll(path); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// makeFolder creates a folder durably. Otherwise a power cut could take it away with all that was moved into it.
func makeFolder(path string) error {
	if err := MkdirAll(path); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// moveAll moves the named entries of one folder into another, durably and in order. It skips those that do not exist.
func moveAll(from, to string, names []string) error {
	if err := syncMove(from, to); err != nil { // a process that was killed may have moved an entry without an fsync
		return err
	}
	for _, name := range names {
		if err := Rename(filepath.Join(from, name), filepath.Join(to, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
