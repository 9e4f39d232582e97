package offline

import (
	"strings"
	"syscall"
	"testing"

	"github.com/lni/vfs"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// noSnapshots is a file system on which Dragonboat cannot complete a snapshot.
type noSnapshots struct{ vfs.FS }

func (f noSnapshots) Rename(from, to string) error {
	if strings.Contains(from, "snapshot") {
		return syscall.EIO
	}
	return f.FS.Rename(from, to)
}

// Dragonboat would panic on a goroutine of its own.
func TestFailedDiskEndsOnlyTheImport(t *testing.T) {
	c := testkit.Check(t)
	source, files := newSource(c), datadir.DragonboatFS
	datadir.DragonboatFS = noSnapshots{files}
	err := Import(t.Context(), newTarget(c), source)
	datadir.DragonboatFS = files
	c.Is(err, bourse.ErrStorage)
	c.Is(err, syscall.EIO)
	c.OK(Import(t.Context(), newTarget(c), source))
}
