package replicate

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// interrupted is the content of damagedFile while renew moves the data aside.
const interrupted = "Replace was interrupted"

func markDamaged(dir, why string) error {
	return cmp.Or(writeFile(createFile, filepath.Join(dir, damagedFile), []byte(why)), syncDir(dir))
}

// lockUnused is lockLibrary for a caller that is about to move a node's data. The library's lock file may have been deleted under a running
// node, so the lock of the log must be free too.
func lockUnused(dir string) (io.Closer, error) {
	free, err := storage.Shadow().Lock(filepath.Join(dir, logFolder, logLockFile))
	if errors.Is(err, storage.ErrLocked) {
		return nil, err
	} else if err == nil {
		_ = free.Close()
	}
	return lockLibrary(filepath.Join(dir, libraryLock))
}

// nodeData returns the names of what a node keeps in its directory. Files of others are not among them.
func nodeData(dir string) (names []string, _ error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		name := e.Name()
		if name == logFolder || name == libraryFile || strings.HasPrefix(name, "NODEHOST.") || e.IsDir() && couldBeHost(name) {
			names = append(names, name)
		}
	}
	return names, err
}

// renew moves the data of a node to the folder aside, begins a log, and calls commit. Until it has ended, the directory counts as corrupt.
// If it is interrupted, the node is admitted again and the next call does the rest.
func renew(dir, aside string, self owner, opts raftlog.Options, commit func() error) error {
	names, err := nodeData(dir)
	err = cmp.Or(err, markDamaged(dir, interrupted))
	if err != nil {
		return err
	}
	for _, name := range names {
		from, to := filepath.Join(dir, name), filepath.Join(dir, aside, name)
		if exists(to) {
			err = os.RemoveAll(from) // the empty log of an interrupted call
		} else {
			err = cmp.Or(mkdirAll(filepath.Dir(to)), os.Rename(from, to))
		}
		if err != nil {
			return err
		}
	}
	if err := cmp.Or(beginLog(dir, self, opts), os.RemoveAll(filepath.Join(dir, restoredFile))); err != nil {
		return err
	}
	if err := commit(); err != nil {
		return err
	}
	return cmp.Or(os.Remove(filepath.Join(dir, damagedFile)), syncDir(dir))
}

// discard moves the data of a removed node aside. The file that says so goes last, so that the next start completes an interrupted call.
func discard(dir string) error {
	lock, err := lockUnused(dir)
	if err != nil {
		return started(err)
	}
	defer func() { _ = lock.Close() }()
	aside := filepath.Join(dir, rejoinFolder)
	if exists(dir, identityFile) {
		if err := os.RemoveAll(aside); err != nil {
			return storeError(err)
		}
	}
	names, err := nodeData(dir)
	err = cmp.Or(err, mkdirAll(aside))
	if err != nil {
		return storeError(err)
	}
	for _, name := range append(append([]string{identityFile}, names...), addressFile, featuresFile, damagedFile, membersName) {
		if err := os.Rename(filepath.Join(dir, name), filepath.Join(aside, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return storeError(err)
		}
		if err := syncDir(dir); err != nil {
			return storeError(err)
		}
	}
	return nil
}

// sizeOf returns the bytes of the files below some entries of a directory.
func sizeOf(dir string, names ...string) (size int64) {
	for _, name := range names {
		_ = filepath.WalkDir(filepath.Join(dir, name), func(_ string, e fs.DirEntry, err error) error {
			if err == nil && e.Type().IsRegular() {
				if info, err := e.Info(); err == nil {
					size += info.Size()
				}
			}
			return nil // what cannot be read counts as nothing
		})
	}
	return size
}

// renewInterrupted reports whether an earlier process has begun to move the data of a directory aside, and has not finished.
func renewInterrupted(dir string) bool {
	why, err := os.ReadFile(filepath.Join(dir, damagedFile))
	return err == nil && string(why) == interrupted
}
