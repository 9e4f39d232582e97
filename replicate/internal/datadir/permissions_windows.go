package datadir

import (
	"io"

	"github.com/lni/vfs"
)

// DragonboatFS is the file system of Dragonboat. On Windows its files inherit the access list of their directory.
var DragonboatFS vfs.FS = ballastFS{vfs.Default}

// LockDragonboat takes Dragonboat's lock on a directory.
func LockDragonboat(name string) (io.Closer, error) { return vfs.Default.Lock(name) }

// CheckLinks has nothing to check on Windows.
func CheckLinks(string) error { return nil }
