package storage

import (
	"errors"
	"io/fs"
)

// A restored directory keeps the first file of its backup, BACKUP, until its owner has dealt with the records that may be lost. So does a
// backup that was unpacked with tar.

// markRestored writes that file. Its name is durable only after SyncDir.
func (r *restorer) markRestored() error { return r.write(backupName, writing([]byte(backupText))) }

// Restored reports whether the log comes from a backup, and ClearRestored has not been called since. The original may have had later
// records. If the directory cannot be read, the answer is true.
func (l *Log) Restored() bool {
	f, err := l.dir.openEvicting(l.dir.join(backupName))
	if err == nil {
		f.Close()
	}
	return !errors.Is(err, fs.ErrNotExist)
}

// ClearRestored makes Restored return false, also after a crash. It must not run concurrently with Close.
func (l *Log) ClearRestored() error {
	if err := l.dir.Remove(l.dir.join(backupName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return l.dir.sync()
}
