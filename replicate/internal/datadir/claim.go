package datadir

import (
	"cmp"
	"errors"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/vfs"

	"github.com/boursemq/bourse/replicate/internal/legacy"
	"github.com/boursemq/bourse/replicate/internal/shortage"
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
	open map[string]*claim
}

// claim is what belongs to a claimed directory.
type claim struct {
	faults  atomic.Pointer[Faults]
	ballast sync.Mutex // held while the size of the ballast changes
}

// Faults says where a node wants the errors about its files that callers cannot handle.
type Faults struct {
	// Shortages is told when one of the node's small files cannot be created. The caller gets the error too, and tries again later.
	Shortages *shortage.Watch

	// Lost is told of a failed write or fsync of a Pebble store. The goroutine then blocks for ever.
	Lost func(error)
}

// SetFaults gives a claimed directory to a node.
func SetFaults(dir string, faults Faults) { claimOf(dir).faults.Store(&faults) }

// claimOf returns the claim of a directory. For any other directory the result is a new one.
func claimOf(dir string) *claim {
	claimed.Lock()
	defer claimed.Unlock()
	return cmp.Or(claimed.open[dir], new(claim))
}

// faultsOf returns the Faults of the directory that contains a file. The node may have been closed since it opened the file.
func faultsOf(name string) *Faults {
	return cmp.Or(claimOf(nodeDirOf(name)).faults.Load(), &Faults{Lost: func(error) {}})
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
		claimed.open = map[string]*claim{}
	}
	claimed.open[dir] = new(claim)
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
	guards := func(name string) bool { return nodeDirOf(name) != "" }
	vfs.Default = legacy.ExitOnWriteError(vfs.Default, guards, func(name string, err error) {
		faultsOf(name).Lost(err)
		select {} // Pebble must not learn of the error, and does not expect its goroutine to end
	})
}
