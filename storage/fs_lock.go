package storage

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// lock is a locked file. Close unlocks it explicitly before it closes the file. Closing alone might not end the lock at
// once: a child process that is just being started holds copies of all our descriptors until its program runs.
type lock struct{ *os.File }

func (l lock) Close() error {
	unlock(l.File)
	return l.File.Close()
}

// locked locks a file that was just opened, or returns the error from opening it. The lock is exclusive, even against other descriptors of
// this process.
func locked(f *os.File, err error) (io.Closer, error) { return lockFile(f, err, false) }

// lockedShared is like locked, for readers. Their locks exclude a writer's lock, but not each other.
func lockedShared(f *os.File, err error) (io.Closer, error) { return lockFile(f, err, true) }

func lockFile(f *os.File, err error, shared bool) (io.Closer, error) {
	last := ""
	if err == nil {
		err = tryLock(f, shared)
		if err == nil {
			if !shared {
				sign(f)
			}
			return lock{f}, nil
		}
		last = signature(f)
		_ = f.Close()
		err = &os.PathError{Op: "lock", Path: f.Name(), Err: err}
	}
	if p, ok := errors.AsType[*os.PathError](err); ok && isLocked(err) {
		return nil, fmt.Errorf("%s: %w%s", p.Path, ErrLocked, last)
	}
	return nil, err
}

const signatureFormat = "process %d on %s\n"

// sign writes the id of this process into the lock file, for the error message of others that find it locked. A failure
// does no harm. The file is written before it is truncated, so that it keeps its block on a full disk.
func sign(f *os.File) {
	host, err := os.Hostname()
	if err != nil {
		return
	}
	text := fmt.Sprintf(signatureFormat, os.Getpid(), host)
	if _, err := f.WriteAt([]byte(text), 0); err == nil {
		_ = f.Truncate(int64(len(text)))
	}
}

// signature says which process signed the lock file last, or returns an empty text. This need not be the process that
// holds the lock, since readers do not sign.
func signature(f *os.File) string {
	var process int
	var host string
	if _, err := fmt.Fscanf(io.NewSectionReader(f, 0, 1<<10), signatureFormat, &process, &host); err != nil {
		return ""
	}
	return fmt.Sprintf("; last opened for writing by process %d on %s", process, host)
}
