package offline

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/boursemq/bourse/replicate/internal/datadir"
)

// UsedID describes a directory that is of the cluster with a Config.RestoreID already, so that a call with that id does nothing. The call
// may be the repetition by an init container, or the slip of an operator who expects other data. Only the source tells them apart.
//
// The methods return a warning for the operator, or "" if the directory was filled from the given source. They change nothing.
type UsedID struct {
	// InUse says that the cluster has begun, so that the data may differ from any source.
	InUse bool

	dir, id string
	source  string // the content of IMPORTED; "" if the node has copied its data from other nodes
}

// FindUsedID returns nil unless a directory is of the cluster with a Config.RestoreID, or has left that cluster. id may be "".
func FindUsedID(dir, id string) (*UsedID, error) {
	if id == "" || datadir.Exists(dir, datadir.ImportingFile) {
		return nil, nil
	}
	has, err := datadir.RestoreIDOf(dir)
	holds := datadir.HoldsCluster(dir)
	if !holds {
		_, has = datadir.HasLeft(dir)
	}
	if err != nil || has != id {
		return nil, err
	}
	file, _ := datadir.ReadMembers(dir)                        // RestoreIDOf has read it
	source, _ := os.ReadFile(filepath.Join(dir, importedFile)) // without it, every source gets a warning
	return &UsedID{InUse: !holds || file.Table != nil, dir: dir, id: id, source: string(source)}, nil
}

func (u *UsedID) warning(format string, args ...any) string {
	return fmt.Sprintf("nothing was done, because the restore ID %s was used before, and %s. %s keeps its present data. To replace "+
		"that data, use a new ID", u.id, fmt.Sprintf(format, args...), u.dir)
}

const unknownSource = "this node has got its data from the other nodes of that cluster"

// CompareArchive reads an archive, but not beyond the length of the one that was restored.
func (u *UsedID) CompareArchive(ctx context.Context, from io.Reader) (warning string) {
	if u.source == "" {
		return u.warning(unknownSource)
	}
	var size int64
	_, _ = fmt.Sscanf(u.source, "backup of %d bytes", &size) // the id of an import has no size, and equals that of no archive
	id, err := (&summingReader{ctx: ctx, from: io.LimitReader(from, size+1)}).finish()
	if err != nil {
		return u.warning("the source cannot be compared with that of then (%v)", err)
	}
	if id != u.source {
		return u.warning("for another source than this one")
	}
	return ""
}

// CompareDir takes the directory of a single process. One that is gone gets no warning, since that is usual after an import.
func (u *UsedID) CompareDir(dir string) (warning string) {
	note, retired := retiredFor(dir)
	switch {
	case datadir.BrokerFile(dir) == "":
		return ""
	case !retired:
		return u.warning("%s has not been imported", dir)
	case u.source == "":
		return u.warning(unknownSource)
	case !strings.HasPrefix(note, u.source):
		return u.warning("for another source than %s", dir)
	}
	return ""
}

// CompareSurvivors takes the directories of a recovery. It reads them only until the cluster has begun, since they are then the
// directories of running nodes.
func (u *UsedID) CompareSurvivors(ctx context.Context, dirs []string) (warning string) {
	if u.InUse {
		return u.warning("its cluster has been running since")
	}
	dirs = slices.Clone(dirs)
	if own := slices.IndexFunc(dirs, func(dir string) bool { return datadir.SameFile(dir, u.dir) }); own >= 0 {
		dirs[own] = datadir.DataBefore(u.dir, u.id)
	}
	from, to := io.Pipe()
	written := make(chan struct{})
	go func() { // ends with the archive, or when from is closed; waited for below
		defer close(written)
		_, err := Export(ctx, to, slices.DeleteFunc(dirs, func(dir string) bool { return dir == "" }))
		_ = to.CloseWithError(err)
	}()
	warning = u.CompareArchive(ctx, from)
	_ = from.Close()
	<-written
	return warning
}
