package replicate

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/boursemq/bourse"
)

// couldBeHost reports whether name can be the name of a host. The names that file systems and file managers create,
// such as lost+found and .Trash-1000, cannot.
func couldBeHost(name string) bool {
	return !strings.HasPrefix(name, ".") && !strings.ContainsAny(name, "+ $@#")
}

// adoptDir refuses a directory that was written on another host. The library keeps its data in a folder named after
// the host. So on a host with another name a node would start empty: it would have forgotten what it acknowledged and
// how it voted. That is also so if only the case differs, unless the file system ignores it.
func adoptDir(dir string) error {
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.IsDir() && couldBeHost(e.Name()) && e.Name() != host && !same(filepath.Join(dir, e.Name()), filepath.Join(dir, host)) {
			return fmt.Errorf("%w: %s belongs to host %q, this is %q", bourse.ErrForeignDir, dir, e.Name(), host)
		}
	}
	return nil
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
