package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// The entries in the directory of a node. In addition, a folder with the name of the host holds the snapshots, and in a directory without
// LogFolder also Dragonboat's Pebble store. A plus in a name keeps it apart from every host name.
const (
	LogFolder      = "raft+log"                 // the write-ahead log of all groups
	ReplacedFolder = "replaced+"                // followed by a number: the data that a call of Replace has found
	RejoinFolder   = ReplacedFolder + "rejoin"  // the data from before the node last rejoined by itself
	EarlierFolder  = ReplacedFolder + "earlier" // has a numbered folder for each former RejoinFolder that may still be needed
	BeforeFolder   = ReplacedFolder + "before-" // followed by a Config.RestoreID: the data that was here before that restore
	UndoneFolder   = ReplacedFolder + "undone-" // followed by a Config.RestoreID: the data that was here when that restore was undone

	IdentityFile  = "IDENTITY"          // see IdentityStore
	MembersFile   = "MEMBERS"           // see Members; only nodes with Config.Join have it
	AddressesFile = "members+addresses" // see Addresses
	FeaturesFile  = "FEATURES"          // the features that the cluster requires
	DamagedFile   = "DAMAGED"           // says why the data must not vote
	RestoredFile  = "RESTORED"          // created by an operator, to accept restored copies
	RevivedFile   = "revived+"          // followed by the group: a backup of a replica that a revival has given up
	ImportingFile = "IMPORTING"         // exists until Import or Restore has finished
	ImportedFile  = "IMPORTED"          // one line that identifies the import or the archive
	OriginFile    = "ORIGIN"            // see Origin
	YieldedFile   = "YIELDED"           // see Yielded
	ProbeFile     = "probe+"            // followed by a number: exists for a moment, to see whether files can be created

	DragonboatFile = "dragonboat.ds" // binds the directory to a host name and a cluster
	DragonboatLock = "LOCK"          // Dragonboat's lock file
)

// The files that package storage keeps in LogFolder.
const (
	LogFormatFile = "FORMAT"
	LogLockFile   = "LOCK"
	segmentSuffix = ".log"
)

// Exists reports whether there may be a file at the joined path. It is false only if there certainly is none.
func Exists(path ...string) bool {
	_, err := os.Stat(filepath.Join(path...))
	return !errors.Is(err, fs.ErrNotExist)
}

// HasPebbleStore reports whether the directory keeps its log in Dragonboat's Pebble store.
func HasPebbleStore(dir string) bool {
	found, _ := fs.Glob(os.DirFS(dir), "*/[0-9]*/logdb-0") // the pattern is valid
	return len(found) > 0 && !Exists(dir, LogFolder)
}

// SameFile reports whether two paths lead to one file.
func SameFile(a, b string) bool {
	this, err := os.Stat(a)
	if err != nil {
		return false
	}
	other, err := os.Stat(b)
	return err == nil && os.SameFile(this, other)
}
