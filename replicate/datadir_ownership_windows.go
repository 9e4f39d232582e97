package replicate

import (
	"io"

	"github.com/lni/vfs"
)

// libraryFiles is the file system of the Raft library. On Windows its files inherit the access list of their directory.
var libraryFiles vfs.FS = ballastFS{vfs.Default}

func lockLibrary(name string) (io.Closer, error) { return vfs.Default.Lock(name) }

func checkLinks(string) error { return nil }
