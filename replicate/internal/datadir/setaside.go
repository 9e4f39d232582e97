package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// This file is about Config.RestoreID: which cluster a directory is of, setting the data of any other aside, and bringing it back.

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
	return len(folders(dir, BeforeFolder))+len(folders(dir, UndoneFolder)) > 0, ""
}

// folders returns the names in a directory that begin with a prefix, in which no character is special to fs.Glob.
func folders(dir, prefix string) []string {
	names, _ := fs.Glob(os.DirFS(dir), prefix+"*") // the pattern is valid
	return names
}

// folderOf returns the name of a folder with a prefix that has data of the cluster with a Config.RestoreID, or "".
func folderOf(dir, prefix, restoreID string) string {
	for _, name := range folders(dir, prefix) {
		if was, _ := RestoreIDOf(filepath.Join(dir, name)); was == restoreID {
			return name
		}
	}
	return ""
}

// ReplacedBy returns the Config.RestoreID of the later restore for which a directory has set the data of a restore aside, or "".
func ReplacedBy(dir, restoreID string) string {
	later, _, _ := strings.Cut(strings.TrimPrefix(folderOf(dir, BeforeFolder, restoreID), BeforeFolder), "+")
	return later
}

// CheckNotUndone refuses a Config.RestoreID whose cluster this directory has already given up, for a later restore or because the restore
// was undone. Going back to earlier settings would otherwise replace a live cluster with the content of an old archive.
func CheckNotUndone(dir, restoreID string) error {
	if name := folderOf(dir, BeforeFolder, restoreID); name != "" {
		return SettingError(fmt.Sprintf("Config.RestoreID %q is that of an earlier restore, whose data is in the folder %s. Nothing "+
			"was changed. Set the id of the latest restore or none; to restore again, use a new id; to go back to that data, run "+
			"bourse-node undo-restore %s on all nodes", restoreID, name, ReplacedBy(dir, restoreID)))
	}
	if name := folderOf(dir, UndoneFolder, restoreID); name != "" {
		return SettingError(fmt.Sprintf("Config.RestoreID %q is that of a restore that was undone, whose data is in the folder %s. "+
			"Nothing was changed. Unset the id; to restore again, use a new id", restoreID, name))
	}
	return nil
}

// SetAside moves all that a node keeps in a directory into a new folder, and returns the path of that folder. Nothing ever deletes it.
// After a crash, FinishSetAside does the rest.
func SetAside(dir, restoreID string) (string, error) { return setAsideAs(dir, BeforeFolder+restoreID) }

// SetUndoneAside is SetAside for the data of a restore that is being undone.
func SetUndoneAside(dir, restoreID string) (string, error) {
	return setAsideAs(dir, UndoneFolder+restoreID)
}

func setAsideAs(dir, first string) (string, error) {
	name := first
	for n := 2; Exists(dir, name); n++ {
		name = fmt.Sprint(first, "+", n)
	}
	return filepath.Join(dir, name), moveInto(dir, name)
}

// DataBefore returns the path of the newest folder into which SetAside has moved the data of a cluster for a restore, or "". Other folders
// of that restore have only the files of a node that was looking for its cluster.
func DataBefore(dir, restoreID string) (path string) {
	for _, name := range slices.Concat([]string{BeforeFolder + restoreID}, folders(dir, BeforeFolder+restoreID+"+")) {
		if HoldsCluster(filepath.Join(dir, name)) {
			path = filepath.Join(dir, name)
		}
	}
	return path
}

// BringBack reverses the call of SetAside that has returned aside, and ends an import that has not finished. The directory must have no
// other data of a node. After a crash, FinishSetAside does the rest.
func BringBack(dir, aside string) error {
	if err := Rename(aside, filepath.Join(dir, returningFolder)); err != nil {
		return StoreError(err)
	}
	return moveBack(dir)
}

// FinishSetAside completes a call of SetAside, SetUndoneAside or BringBack that was interrupted. It does nothing if there was none.
func FinishSetAside(dir string) error {
	if names := folders(dir, movingPrefix+ReplacedFolder); len(names) > 0 {
		return moveInto(dir, names[0][len(movingPrefix):])
	}
	if len(folders(dir, returningFolder)) > 0 {
		return moveBack(dir)
	}
	return nil
}

const (
	movingPrefix    = "moving+"     // precedes the name of a folder until SetAside has filled it
	returningFolder = "moving+back" // the name of a folder while BringBack empties it
)

// movedFiles are the entries that move together with NodeData.
var movedFiles = []string{
	IdentityFile, AddressesFile, FeaturesFile, DamagedFile, RestoredFile, ImportedFile, OriginFile, YieldedFile, MembersFile, RejoinFolder,
	EarlierFolder,
}

// HasNodeFiles reports whether SetAside would move anything.
func HasNodeFiles(dir string) bool {
	data, _ := NodeData(dir) // the caller's next step fails too
	return len(data) > 0 || slices.ContainsFunc(movedFiles, func(name string) bool { return Exists(dir, name) })
}

func moveInto(dir, folder string) error {
	lock, err := LockUnused(dir)
	if err != nil {
		return StartError(err)
	}
	defer func() { _ = lock.Close() }()
	moving := filepath.Join(dir, movingPrefix+folder)
	data, err := NodeData(dir)
	if err != nil {
		return StoreError(err)
	}
	if err := makeFolder(moving); err != nil {
		return StoreError(err)
	}
	if err := moveAll(dir, moving, slices.Concat(data, movedFiles)); err != nil {
		return StoreError(err)
	}
	return StoreError(Rename(moving, filepath.Join(dir, folder)))
}

func moveBack(dir string) error {
	lock, err := LockUnused(dir)
	if err != nil {
		return StartError(err)
	}
	defer func() { _ = lock.Close() }()
	returning := filepath.Join(dir, returningFolder)
	data, err := NodeData(returning)
	if err != nil {
		return StoreError(err)
	}
	if err := moveAll(returning, dir, slices.Concat(data, movedFiles)); err != nil {
		return StoreError(err)
	}
	if err := Remove(filepath.Join(dir, ImportingFile)); err != nil {
		return StoreError(err)
	}
	// The folder may still have the lock file and the ballast of a node that an operator has run in it, or files of the operator's own.
	rest, err := os.ReadDir(returning)
	if err == nil && len(rest) > 0 {
		err = Rename(returning, filepath.Join(dir, fmt.Sprint(ReplacedFolder, "rest-", time.Now().UnixNano())))
	} else if err == nil {
		err = Remove(returning)
	}
	return StoreError(err)
}

// ForgetYield deletes YieldedFile if the data of a directory has yielded to the cluster of a restore that was undone there.
func ForgetYield(dir, restoreID string) error {
	undone := folderOf(dir, UndoneFolder, restoreID)
	yielded, err := ReadYielded(dir)
	if undone == "" || yielded == nil {
		return err
	}
	file, err := ReadMembers(filepath.Join(dir, undone))
	if file.Table == nil || file.Table.Cluster != yielded.To {
		return err
	}
	return StoreError(RemoveYielded(dir))
}
