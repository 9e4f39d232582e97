package offline

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/storage"
)

// Import retires its source by giving FORMAT a version that no release reads. A marker file would not stop the program that is being
// replaced, since a broker ignores unknown files. And it would take a missing FORMAT for corruption, which Repair undoes.
const (
	retiredFormat  = "bourse log, format 9999\n"
	originalFormat = datadir.LogFormatFile + ".imported"
	retiredNote    = "%sA cluster has imported this directory, into %s. So that no job runs twice, no broker opens it any more.\n" +
		"To roll back, stop the cluster and rename " + originalFormat + " to FORMAT. The data is as it was before the import.\n"
)

// CheckApart refuses a target that is the source of an import, or has it as a folder. It must come before datadir.CheckForeign, whose
// advice is to call Import.
func CheckApart(target, source string) error {
	isFolder := datadir.BrokerFile(source) != "" && datadir.SameFile(filepath.Join(source, ".."), target)
	if isFolder || datadir.SameFile(source, target) {
		return fmt.Errorf("%w: the node cannot keep its data where the single process has it. Set Config.Dir to a new, empty directory "+
			"on a persistent volume, and leave %s as it is", bourse.ErrForeignDir, source)
	}
	return nil
}

// lockSource keeps brokers and other imports out of the directory of a single process.
func lockSource(dir string) (io.Closer, error) {
	entries, err := os.ReadDir(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%w: the directory does not exist", ErrNothingToImport)
	case datadir.IsBackup(dir):
		return nil, fmt.Errorf("%w: it is a backup; use replicate.Restore", bourse.ErrForeignDir)
	case err != nil:
		return nil, datadir.StoreError(err)
	case datadir.IsNodeDir(dir) && datadir.BrokerFile(dir) == "" || filepath.Base(dir) == datadir.LogFolder:
		return nil, fmt.Errorf("%w: it belongs to a node of a cluster; use Broker.Backup and replicate.Restore", bourse.ErrForeignDir)
	case datadir.BrokerFile(dir) == "":
		for _, e := range entries {
			if path := filepath.Join(dir, e.Name()); e.Name() != datadir.LogFolder && datadir.BrokerFile(path) != "" {
				return nil, fmt.Errorf("%w: the data of a single process is in its folder %q; import that", bourse.ErrForeignDir, e.Name())
			}
		}
		return nil, fmt.Errorf("%w: the directory has no data of a single process", ErrNothingToImport)
	}
	path := filepath.Join(dir, datadir.LogLockFile)
	lock, err := datadir.InDir(path, func(root storage.Root) (io.Closer, error) { return root.Lock(path) })
	switch {
	case errors.Is(err, storage.ErrLocked):
		return nil, fmt.Errorf("%w; stop the single process first", datadir.StoreError(err))
	case err != nil:
		return nil, fmt.Errorf("%w; Import must be able to write to the directory, so import a copy if it is read-only",
			datadir.StoreError(err))
	}
	return lock, nil
}

// retiredFor reports whether an import has retired dir, and returns the note that it left.
func retiredFor(dir string) (note string, retired bool) {
	note = string(datadir.FileHead(filepath.Join(dir, importedFile)))
	format := string(datadir.FileHead(filepath.Join(dir, datadir.LogFormatFile)))
	return note, format == retiredFormat
}

// retire takes effect with its last step, which is atomic.
func (im *importer) retire(dir, id string) error {
	format := filepath.Join(dir, datadir.LogFormatFile)
	original, err := os.ReadFile(format)
	if err != nil {
		return err
	}
	im.to.Reached("filled")
	if err := datadir.ReplaceFile(filepath.Join(dir, importedFile), fmt.Appendf(nil, retiredNote, id, im.to.Dir)); err != nil {
		return err
	}
	if err := datadir.ReplaceFile(filepath.Join(dir, originalFormat), original); err != nil {
		return err
	}
	im.to.Reached("noted")
	return datadir.ReplaceFile(format, []byte(retiredFormat))
}

func suggestRepair(err error, dir string) error {
	if _, corrupt := errors.AsType[*storage.CorruptError](err); corrupt {
		return fmt.Errorf("%w; to import all that is intact, first use bourse.Repair or the command: bourse repair %s", err, dir)
	}
	return err
}
