package datadir

import (
	"io"

	"github.com/lni/vfs"
)

// DragonboatFS is the file system of the Raft library. On Windows its files inherit the access list of their directory.
var DragonboatFS vfs.FS = ballastFS{vfs.Default}

func LockDragonboat(name string) (io.Closer, error) { return vfs.Default.Lock(name) }

func CheckLinks(string) error { return nil }
