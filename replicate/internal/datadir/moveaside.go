package datadir

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// InterruptedNote is the content of DamagedFile while Renew moves the data aside.
const InterruptedNote = "Replace was interrupted"

// MarkDamaged notes durably in a directory why its data must not vote.
func MarkDamaged(dir, why string) error {
	return cmp.Or(writeFile(createFile, filepath.Join(dir, DamagedFile), []byte(why)), SyncDir(dir))
}

// LockUnused is LockDragonboat for a caller that is about to move a node's data. Dragonboat's lock file may have been deleted under a
// running node, so the lock of the log must be free too.
func LockUnused(dir string) (io.Closer, error) {
	free, err := storage.Shadow().Lock(filepath.Join(dir, LogFolder, LogLockFile))
	if errors.Is(err, storage.ErrLocked) {
		return nil, err
	} else if err == nil {
		_ = free.Close()
	}
	return LockDragonboat(filepath.Join(dir, DragonboatLock))
}

// NodeData returns the names of what a node keeps in its directory. Files of others are not among them.
func NodeData(dir string) (names []string, _ error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		name := e.Name()
		if name == LogFolder || name == DragonboatFile || strings.HasPrefix(name, "NODEHOST.") || e.IsDir() && CouldBeHost(name) {
			names = append(names, name)
		}
	}
	return names, err
}

// Renew moves the data of a node into the folder named aside, begins an empty log, and calls commit. Until Renew has finished, the
// directory counts as corrupt. If it is interrupted, the node is admitted again and the next call does the rest.
func Renew(dir, aside string, self Owner, opts raftlog.Options, commit func() error) error {
	names, err := NodeData(dir)
	err = cmp.Or(err, MarkDamaged(dir, InterruptedNote))
	if err != nil {
		return err
	}
	for _, name := range names {
		from, to := filepath.Join(dir, name), filepath.Join(dir, aside, name)
		if Exists(to) {
			err = os.RemoveAll(from) // the empty log of an interrupted call
		} else {
			err = cmp.Or(MkdirAll(filepath.Dir(to)), os.Rename(from, to))
		}
		if err != nil {
			return err
		}
	}
	if err := cmp.Or(BeginLog(dir, self, opts), os.RemoveAll(filepath.Join(dir, RestoredFile))); err != nil {
		return err
	}
	if err := commit(); err != nil {
		return err
	}
	return cmp.Or(os.Remove(filepath.Join(dir, DamagedFile)), SyncDir(dir))
}

// VacateRejoinFolder frees the name RejoinFolder for newer data. In a placed cluster that folder may have the last copy of a queue, which a
// node cannot tell before it has rejoined. There it moves into EarlierFolder, and otherwise it is deleted.
func VacateRejoinFolder(dir string) error {
	aside := filepath.Join(dir, RejoinFolder)
	if !Exists(aside) {
		return nil
	}
	file, err := ReadMembers(dir)
	if err != nil {
		return err
	}
	if file.Table == nil || file.Table.Replicas == 0 {
		return cmp.Or(os.RemoveAll(aside), SyncDir(dir))
	}
	earlier := filepath.Join(dir, EarlierFolder)
	if err := cmp.Or(MkdirAll(earlier), SyncDir(dir)); err != nil {
		return err
	}
	taken := folders(earlier, "")
	number := 1
	for slices.Contains(taken, strconv.Itoa(number)) {
		number++
	}
	return cmp.Or(os.Rename(aside, filepath.Join(earlier, strconv.Itoa(number))), SyncDir(earlier), SyncDir(dir))
}

// Discard moves the data of a node aside that is to join as a new one. MEMBERS or YIELDED, which has the reason, is moved last, so that the
// next start completes an interrupted call.
func Discard(dir string) error {
	lock, err := LockUnused(dir)
	if err != nil {
		return StartError(err)
	}
	defer func() { _ = lock.Close() }()
	aside := filepath.Join(dir, RejoinFolder)
	if Exists(dir, IdentityFile) {
		if err := VacateRejoinFolder(dir); err != nil {
			return StoreError(err)
		}
	}
	names, err := NodeData(dir)
	err = cmp.Or(err, MkdirAll(aside))
	if err != nil {
		return StoreError(err)
	}
	last := []string{AddressesFile, FeaturesFile, DamagedFile, OriginFile, YieldedFile, MembersFile}
	for _, name := range slices.Concat([]string{IdentityFile}, names, last) {
		if err := os.Rename(filepath.Join(dir, name), filepath.Join(aside, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return StoreError(err)
		}
		if err := SyncDir(dir); err != nil {
			return StoreError(err)
		}
	}
	return nil
}

// SizeOf returns the bytes of the files below some entries of a directory.
func SizeOf(dir string, names ...string) (size int64) {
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

// RenewInterrupted reports whether an earlier process has begun to move the data of a directory aside, and has not finished.
func RenewInterrupted(dir string) bool {
	why, err := os.ReadFile(filepath.Join(dir, DamagedFile))
	return err == nil && string(why) == InterruptedNote
}
