package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// This file is about Config.RestoreID: which cluster a directory is of, and setting the data of any other aside.

// HoldsCluster reports whether a directory has the data of a cluster, and not only the files of a node that is looking for one.
func HoldsCluster(dir string) bool {
	file, _ := ReadMembers(dir) // a corrupt file is beside one of the others
	return file.Table != nil || Exists(dir, DragonboatFile) || Exists(dir, OriginFile)
}

// RestoreIDOf returns the Config.RestoreID of the cluster whose data is in a directory. It returns "" if there is none, or if the files
// that would tell are corrupt.
func RestoreIDOf(dir string) (string, error) {
	file, err := ReadMembers(dir)
	if file.Table != nil {
		return file.Table.Restored.ID, nil
	}
	if err != nil && !errors.Is(err, ErrCorrupt) {
		return "", err
	}
	origin, err := ReadOrigin(dir)
	if origin != nil {
		return origin.RestoreID, nil
	}
	if errors.Is(err, ErrCorrupt) {
		return "", nil
	}
	return "", err
}

// HasLeft reports whether a directory without data has been in a cluster, which then exists elsewhere. restoreID is that of the cluster, if
// the node was removed from it or has found its own copy to be superfluous.
func HasLeft(dir string) (left bool, restoreID string) {
	aside := filepath.Join(dir, RejoinFolder)
	if Exists(aside, MembersFile) || Exists(aside, OriginFile) {
		restoreID, _ = RestoreIDOf(aside) // without it the node still forms no cluster
		return true, restoreID
	}
	return len(setAside(dir)) > 0, ""
}

// setAside returns the folders that SetAside has made in a directory.
func setAside(dir string) []string {
	names, _ := fs.Glob(os.DirFS(dir), BeforeFolder+"*") // the pattern is valid
	return names
}

// CheckNotUndone refuses a Config.RestoreID whose cluster this directory has already given up for a later restore. Going back to earlier
// settings would otherwise replace a live cluster with the content of an old archive.
func CheckNotUndone(dir, restoreID string) error {
	for _, name := range setAside(dir) {
		if was, _ := RestoreIDOf(filepath.Join(dir, name)); was == restoreID {
			return SettingError(fmt.Sprintf("Config.RestoreID %q is that of an earlier restore, whose data is in the folder %s. Nothing "+
				"was changed. Set the id of the latest restore or none; to restore again, use a new id", restoreID, name))
		}
	}
	return nil
}

// SetAside moves all that a node keeps in a directory into a new folder, and returns the path of that folder. Nothing ever deletes it.
// After a crash, FinishSetAside does the rest.
func SetAside(dir, restoreID string) (string, error) {
	name := BeforeFolder + restoreID
	for n := 2; Exists(dir, name); n++ {
		name = fmt.Sprint(BeforeFolder, restoreID, "+", n)
	}
	return filepath.Join(dir, name), moveInto(dir, name)
}

// FinishSetAside completes a call of SetAside that was interrupted. It does nothing if there was none.
func FinishSetAside(dir string) error {
	names, _ := fs.Glob(os.DirFS(dir), movingPrefix+BeforeFolder+"*") // the pattern is valid
	if len(names) == 0 {
		return nil
	}
	return moveInto(dir, names[0][len(movingPrefix):])
}

// movingPrefix precedes the name of a folder until SetAside has filled it.
const movingPrefix = "moving+"

func moveInto(dir, folder string) error {
	lock, err := LockUnused(dir)
	if err != nil {
		return StartError(err)
	}
	defer func() { _ = lock.Close() }()
	moving := filepath.Join(dir, movingPrefix+folder)
	data, err := NodeData(dir)
	if err := cmp.Or(err, MkdirAll(moving), SyncDir(dir)); err != nil {
		return StoreError(err)
	}
	small := []string{
		IdentityFile, AddressesFile, FeaturesFile, DamagedFile, RestoredFile, ImportedFile, OriginFile, YieldedFile, MembersFile,
	}
	for _, name := range slices.Concat(data, small, []string{RejoinFolder}) {
		if err := os.Rename(filepath.Join(dir, name), filepath.Join(moving, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return StoreError(err)
		}
	}
	if err := cmp.Or(SyncDir(moving), SyncDir(dir)); err != nil {
		return StoreError(err)
	}
	return StoreError(cmp.Or(os.Rename(moving, filepath.Join(dir, folder)), SyncDir(dir)))
}
