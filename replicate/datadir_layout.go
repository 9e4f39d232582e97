package replicate

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// The entries in the directory of a node. In addition, a folder with the name of the host holds the snapshots, and in a directory of an
// earlier release also Dragonboat's Pebble store. A plus in a name keeps it apart from every host name.
const (
	logFolder      = "raft+log"                // the write-ahead log of all groups
	replacedFolder = "replaced+"               // followed by a number: the data that a call of Replace has found
	rejoinFolder   = replacedFolder + "rejoin" // the data from before the node last rejoined by itself

	identityFile  = "IDENTITY"          // see recordFile
	membersName   = "MEMBERS"           // see membersFile; only nodes with Config.Join have it
	addressFile   = "members+addresses" // see savedAddresses
	featuresFile  = "FEATURES"          // the features that the cluster requires
	damagedFile   = "DAMAGED"           // says why the data must not vote
	restoredFile  = "RESTORED"          // created by an operator, to accept restored copies
	importingFile = "IMPORTING"         // exists until Import or Restore has finished

	libraryFile = "dragonboat.ds" // binds the directory to a host name and a cluster
	libraryLock = "LOCK"          // Dragonboat's lock file
)

// The files that package storage keeps in logFolder.
const (
	logFormatFile = "FORMAT"
	logLockFile   = "LOCK"
	segmentSuffix = ".log"
)

func exists(path ...string) bool {
	_, err := os.Stat(filepath.Join(path...))
	return !errors.Is(err, fs.ErrNotExist)
}

// hasLibraryStore reports whether an earlier release has made the directory.
func hasLibraryStore(dir string) bool {
	found, _ := fs.Glob(os.DirFS(dir), "*/[0-9]*/logdb-0") // the pattern is valid
	return len(found) > 0 && !exists(dir, logFolder)
}

// same reports whether two paths lead to one file.
func same(a, b string) bool {
	this, err := os.Stat(a)
	if err != nil {
		return false
	}
	other, err := os.Stat(b)
	return err == nil && os.SameFile(this, other)
}
