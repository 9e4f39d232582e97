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
	path := filepath.Join(dir, DamagedFile)
	// Writing over a note would empty it first. If a crash then lost InterruptedNote, the next start would take the half-moved data for
	// that of an earlier rejoin, and delete it.
	if Exists(path) {
		return ReplaceFile(path, []byte(why))
	}
	// The first note is written in place, since even an empty file keeps the data from voting, and a failing disk may allow no more.
	err := writeFile(createFile, path, []byte(why))
	syncErr := SyncDir(dir)
	return cmp.Or(err, syncErr)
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
	if err != nil {
		return err
	}
	if err := MarkDamaged(dir, InterruptedNote); err != nil {
		return err
	}
	for _, name := range names {
		from, to := filepath.Join(dir, name), filepath.Join(dir, aside, name)
		if Exists(to) {
			err = Remove(from) // the empty log of an interrupted call
		} else {
			err = moveToFolder(from, to)
		}
		if err != nil {
			return err
		}
	}
	if err := BeginLog(dir, self, opts); err != nil {
		return err
	}
	if err := Remove(filepath.Join(dir, RestoredFile)); err != nil {
		return err
	}
	if err := commit(); err != nil {
		return err
	}
	return Remove(filepath.Join(dir, DamagedFile))
}

// moveToFolder is Rename into a folder that may not exist yet.
func moveToFolder(from, to string) error {
	if err := makeFolder(filepath.Dir(to)); err != nil {
		return err
	}
	return Rename(from, to)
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
		return Remove(aside)
	}
	earlier := filepath.Join(dir, EarlierFolder)
	taken := folders(earlier, "")
	number := 1
	for slices.Contains(taken, strconv.Itoa(number)) {
		number++
	}
	return moveToFolder(aside, filepath.Join(earlier, strconv.Itoa(number)))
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
	if err != nil {
		return StoreError(err)
	}
	if err := makeFolder(aside); err != nil {
		return StoreError(err)
	}
	last := []string{AddressesFile, FeaturesFile, DamagedFile, OriginFile, YieldedFile, MembersFile}
	return StoreError(moveAll(dir, aside, slices.Concat([]string{IdentityFile}, names, last)))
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
