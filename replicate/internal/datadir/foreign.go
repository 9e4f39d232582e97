package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/boursemq/bourse"
)

// CheckForeign refuses a Dir that holds other data of bourse than that of one node. A node would start empty there, and the messages that
// the operator expects would seem lost. It changes nothing, and leaves errors of the file system to the calls that follow.
func CheckForeign(configured string, log *slog.Logger) error {
	refuse := func(format string, args ...any) error {
		return fmt.Errorf("%w: %s %s", bourse.ErrForeignDir, configured, fmt.Sprintf(format, args...))
	}
	const (
		useImport  = "give the node an empty Dir elsewhere, and fill that with replicate.Import"
		useRestore = "give the node an empty Dir elsewhere, and fill that with replicate.Restore"
	)
	dir, err := RealPath(configured)
	if err != nil {
		return nil
	}
	node, above, single := IsNodeDir(dir), filepath.Dir(dir), BrokerFile(dir)
	switch {
	case !node && IsNodeDir(above) && (filepath.Base(dir) == LogFolder || len(Deployments(dir)) > 0):
		return refuse("is a folder in the directory of a node; set Dir to %s", above)
	case IsBackup(dir):
		return refuse("is the backup of a broker: %s", useRestore)
	case single != "" && !node:
		return refuse("holds the data of a single process (the file %s): %s", single, useImport)
	case single != "": // the node has data of its own here
		log.Warn("the directory also holds the data of a single process, whose messages the cluster does not deliver", "dir", configured)
	}
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		switch path := filepath.Join(dir, e.Name()); {
		case !CouldBeHost(e.Name()) || node && !e.IsDir():
		case IsNodeDir(path):
			return refuse("has the directory of a node in its folder %q; set Dir to that folder, or to an empty directory", e.Name())
		case BrokerFile(path) != "":
			return refuse("has the data of a single process in its folder %q: %s", e.Name(), useImport)
		case IsBackup(path):
			return refuse("has the backup %q: %s", e.Name(), useRestore)
		}
	}
	if _, err := os.Lstat(filepath.Join(dir, ImportingFile)); err == nil { // last, since Import and Restore go on after this error
		return fmt.Errorf("%w: %s %w", bourse.ErrForeignDir, configured, ErrHalfFilled)
	}
	return nil
}

// ErrHalfFilled is part of the error of CheckForeign for a directory in which an import or a restore has not finished.
var ErrHalfFilled = errors.New("is incomplete, since replicate.Import or replicate.Restore has not finished there; call it again. " +
	"If it has set data aside for a restore ID, bourse-node undo-restore ID brings that back. Otherwise you can empty the directory to " +
	"start without that data")

// IsNodeDir reports whether a node has run in a directory.
func IsNodeDir(dir string) bool {
	there := func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return err == nil
	}
	return there(LogFolder) || there(DragonboatFile)
}

// BrokerFile returns the name of a file that shows dir to be the directory of a single process, or an unpacked backup. It returns "" if
// there is none. Segments and checkpoints count too, because FORMAT is missing after an interrupted restore.
func BrokerFile(dir string) (name string) {
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return ""
	}
	if bytes.HasPrefix(FileHead(filepath.Join(dir, "FORMAT")), []byte("bourse log")) {
		return "FORMAT"
	}
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if isNumberedFile(e.Name()) {
			return e.Name()
		}
	}
	return ""
}

// isNumberedFile reports whether name is that of a segment or a checkpoint.
func isNumberedFile(name string) bool {
	number, kind, _ := strings.Cut(name, ".")
	return len(number) == 16 && strings.Trim(number, "0123456789") == "" && (kind == "log" || kind == "ckpt")
}

// IsBackup reports whether path is an archive that Broker.Backup has written.
func IsBackup(path string) bool {
	head := FileHead(path)
	return bytes.HasPrefix(head, []byte("BACKUP\x00")) && bytes.Contains(head, []byte("bourse backup"))
}

// FileHead returns the first bytes of a regular file. It reads no lock file, since closing that would release this process's lock.
func FileHead(path string) []byte {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() || info.Size() == 0 || filepath.Base(path) == DragonboatLock {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }()
	head, _ := io.ReadAll(io.LimitReader(f, 1024))
	return head
}
