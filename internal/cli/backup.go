package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/deployment"
	"github.com/boursemq/bourse/storage"
)

func twoNames(command string, args []string, errs io.Writer) bool {
	if len(args) != 2 {
		_, _ = fmt.Fprintf(errs, "bourse: %s: want two paths, got %d\n%s", command, len(args), usage())
		return false
	}
	return true
}

// backup writes a backup of a directory.
func backup(args []string, errs io.Writer) int {
	if !twoNames("backup", args, errs) {
		return exitError
	}
	status, err := backupDir(context.Background(), args[0], args[1])
	if err != nil {
		printFailure(errs, "backup", err)
	}
	return status
}

// backupDir writes the backup of a directory with all its virtual hosts to a file.
func backupDir(ctx context.Context, dir, to string) (int, error) {
	return writeBackup(to, func(w io.Writer) error {
		return deployment.Backup(dir, w, func(dir string, w io.Writer) error {
			_, err := useReadOnly(ctx, dir, func(ctx context.Context, b *bourse.Broker) (int, error) { return exitOK, b.Backup(ctx, w) })
			return err
		})
	})
}

// writeBackup writes to a temporary file, and renames it only when it is complete and fsynced. It does not replace an existing file.
func writeBackup(to string, write func(io.Writer) error) (int, error) {
	if s, err := os.Stat(to); err == nil && s.IsDir() {
		to = filepath.Join(to, "bourse-backup.tar")
	}
	if _, err := os.Lstat(to); err == nil {
		return exitError, fmt.Errorf("%s already exists", to)
	}
	temp := to + ".tmp"
	f, err := createNew(temp)
	if err != nil {
		return exitError, err
	}
	err = write(io.NewOffsetWriter(f, 0))
	if err == nil {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	if err == nil {
		err = os.Rename(temp, to)
	}
	if err == nil {
		err = syncDir(filepath.Dir(to))
	}
	if err == nil {
		return exitOK, nil
	}
	_ = os.Remove(temp) // it is incomplete, or gone already
	return statusOf(err), err
}

// createNew creates a file that must not exist. Its owner and group access follow its directory, as in a data directory, so that the
// service can restore a backup that root has made.
func createNew(name string) (storage.File, error) {
	claim, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	_ = claim.Close() // nothing was written
	f, err := storage.OS.Create(name)
	if err != nil {
		_ = os.Remove(name)
	}
	return f, err
}

// restore creates a directory from a backup.
func restore(args []string, errs io.Writer) int {
	if !twoNames("restore", args, errs) {
		return exitError
	}
	f, err := os.Open(args[0])
	if err == nil {
		err = deployment.Restore(args[1], f)
		_ = f.Close() // it was only read
	}
	if err == nil {
		return exitOK
	}
	printFailure(errs, "restore", explainDirInUse(err))
	return statusOf(err)
}

// syncDir fsyncs dir, which makes the names in it durable.
func syncDir(dir string) error {
	if runtime.GOOS == "windows" {
		return nil // Windows cannot sync a directory
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
