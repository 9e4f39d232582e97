package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/server/deployment"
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
	Does: "writes a backup of DIR to the file TO, or to bourse-backup.tar if TO is a directory; - is stdout",
	More: "-at also takes the address of an admin.Handler with Options.Backup, such as http://HOST/PREFIX.\n",
	Flags: []Flag{
		{Name: "keep", Arg: "N", Default: 0,
			Usage: "with -at, for a schedule: write bourse-backup-TIME-BROKER.tar into the directory TO, which is created if need be, " +
				"and then delete all but the newest N of that broker's files"},
	},
	target: targetConnection,
	run: func(c *call) error {
		if err := c.refuseUpload(); err != nil {
			return err
		}
		return backupServed(c)
	},
	direct: backup,
}

// refuseUpload returns an error if the last argument of backup is a URL, which would be taken for a relative path.
func (c *call) refuseUpload() error {
	if len(c.args) == 0 || !isOtherURL(c.args[len(c.args)-1]) {
		return nil
	}
	return errors.New("cannot write to a URL: name a file, or - for stdout; for a bucket, use serve -offsite s3://BUCKET/PREFIX")
}

func backup(c *call) int {
	if err := firstError(c.twoPaths(), c.refuseUpload()); err != nil {
		return c.exit(exitError, err)
	}
	return c.exit(c.backupDir(c.ctx, c.args[0], c.args[1]))
}

// backupDir writes the backup of a directory with all its virtual hosts to a file or to stdout.
func (c *call) backupDir(ctx context.Context, dir, to string) (int, error) {
	return c.storeBackup(to, func(w io.Writer) error {
		return deployment.Backup(dir, w, func(dir string, w io.Writer) error {
			_, err := useReadOnly(ctx, dir, func(ctx context.Context, b *bourse.Broker) (int, error) { return exitOK, b.Backup(ctx, w) })
			return err
		})
	})
}

// standardStream is the file name that stands for stdout or stdin.
const standardStream = "-"

// storeBackup is writeBackup, except that it knows stdout. It cannot take back what it has written there, but a restore refuses an archive
// that is incomplete.
func (c *call) storeBackup(to string, write func(io.Writer) error) (int, error) {
	if to != standardStream {
		return writeBackup(to, write)
	}
	if isTerminal(c.out) {
		return exitError, errors.New("stdout is a terminal, which would garble the backup: redirect it to a file, " +
			"and call kubectl exec or docker exec without -t")
	}
	if err := write(c.out); err != nil {
		return statusOf(err), fmt.Errorf("%w; discard the output, which is incomplete", err)
	}
	if err := syncIfFile(c.out); err != nil {
		return exitError, err
	}
	return exitOK, nil
}

// syncIfFile fsyncs a stream that is redirected to a regular file. Pipes and devices cannot be fsynced.
func syncIfFile(stream io.Writer) error {
	f, ok := stream.(*os.File)
	if !ok {
		return nil
	}
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return err
	}
	return f.Sync()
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
	Name: "restore",
	Args: "[-time WHEN] FROM DIR",
	Does: "creates DIR, which must be empty or not exist, from a backup, which may be gzipped; - is stdin",
	More: "FROM can also be the URL of serve -offsite. The bucket is only read, so the server can keep running.\n",
	Flags: []Flag{
		{Name: "time", Arg: "WHEN", Default: "",
			Usage: "with a URL, the state at a time such as 2030-01-31T12:00:00Z, or as long ago as 15m; default: the latest"},
	},
	target:   targetFiles,
	direct:   restore,
	onBucket: restoreFromBucket,
}

func restore(c *call) int {
	if len(c.args) > 2 && slices.ContainsFunc(c.args, func(arg string) bool { return strings.HasPrefix(arg, "-time") }) {
		return c.exit(exitError, errors.New("-time needs the s3:// URL of a bucket, since a file has only one state"))
	}
	if err := c.twoPaths(); err != nil {
		return c.exit(exitError, err)
	}
	f, err := Call{c}.Open(c.args[0])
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
