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

// twoPaths checks the command line of backup and restore. It is not parsed, so a path may begin with a dash.
func (c *call) twoPaths() error {
	if len(c.args) != 2 {
		return fmt.Errorf("want two paths, got %d; usage: %s", len(c.args), c.usage)
	}
	return nil
}

var backupCommand = Command{
	Name: "backup",
	Args: "DIR TO",
	Does: "writes a backup of DIR to the file TO, or to bourse-backup.tar if TO is a directory",
	Flags: []Flag{
		{Name: "keep", Arg: "N", Default: 0,
			Usage: "with -at, for a schedule: write bourse-backup-TIME.tar into the directory TO, and then delete all but the newest N " +
				"of those files"},
	},
	target: targetConnection,
	run:    backupServed,
	direct: backup,
}

func backup(c *call) int {
	if err := c.twoPaths(); err != nil {
		return c.exit(exitError, err)
	}
	return c.exit(backupDir(c.ctx, c.args[0], c.args[1]))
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

var restoreCommand = Command{
	Name:   "restore",
	Args:   "FROM DIR",
	Does:   "creates DIR, which must be empty or not exist, from a backup",
	target: targetFiles,
	direct: restore,
}

func restore(c *call) int {
	if err := c.twoPaths(); err != nil {
		return c.exit(exitError, err)
	}
	f, err := os.Open(c.args[0])
	if err == nil {
		err = deployment.Restore(c.args[1], f)
		_ = f.Close() // it was only read
	}
	if err == nil {
		return exitOK
	}
	return c.exit(statusOf(err), explainDirInUse(err))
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
