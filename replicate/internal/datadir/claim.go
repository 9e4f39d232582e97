package datadir

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/vfs"

	"github.com/boursemq/bourse/replicate/internal/crash"
	"github.com/boursemq/bourse/replicate/internal/legacy"
)

// nodeDirOf returns the claimed directory that contains a file, or "" if there is none.
func nodeDirOf(name string) string {
	claimed.Lock()
	defer claimed.Unlock()
	for dir := range claimed.open {
		if strings.HasPrefix(name, dir+string(filepath.Separator)) {
			return dir
		}
	}
	return ""
}

// claimed holds the directories that nodes of this process have open. If a directory were opened twice, Dragonboat might panic or corrupt
// it.
var claimed struct {
	sync.Mutex
	open map[string]bool
}

// Claim notes that a node opens dir. It returns false if a node of this process has it open already.
func Claim(dir string) bool {
	claimed.Lock()
	defer claimed.Unlock()
	for open := range claimed.open {
		if open == dir || SameFile(open, dir) { // a directory can have two paths: because of a mount, or in a file system that ignores case
			return false
		}
	}
	if claimed.open == nil {
		claimed.open = map[string]bool{}
	}
	claimed.open[dir] = true
	return true
}

// RealPath returns dir without symbolic links, as far as it exists. Dragonboat opens files by their paths long after
// the start. By then the working directory may have changed, and a link may lead elsewhere.
func RealPath(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	real, err := filepath.EvalSymlinks(dir)
	if above := filepath.Dir(dir); errors.Is(err, fs.ErrNotExist) && above != dir {
		above, err = RealPath(above)
		return filepath.Join(above, filepath.Base(dir)), err
	}
	return real, err
}

// Unclaim undoes Claim.
func Unclaim(dir string) {
	claimed.Lock()
	defer claimed.Unlock()
	delete(claimed.open, dir)
}

// Dragonboat accepts only the default file system for its Pebble store, so the default is replaced for the whole process.
func init() {
	vfs.Default = legacy.ExitOnWriteError(vfs.Default, func(name string) bool { return nodeDirOf(name) != "" }, crash.Exit)
}
