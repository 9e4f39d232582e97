package bourse

import (
	"context"
	"errors"
	"io"

	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/storage"
)

// Backup writes the contents of the broker, at one moment during the call, to w. The format is a tar archive, from
// which Restore makes a directory. Everything that was confirmed before the call is in it, except transient messages.
// Publishing and consuming go on meanwhile. Files of the log that Backup reads are kept until it returns, so with a
// slow w they take space on the disk.
//
// To a broker that opens the copy, the consumers of that moment look like a crashed process: their unacked messages are
// ready again, with one more failure.
//
// Backup verifies all data before it writes it. A message that is damaged on disk ends it with a *storage.CorruptError.
// Browse shows which message that is, and after it is cancelled the rest can be backed up.
//
// Errors: a *storage.CorruptError, an *InvalidError if the Engine is not a local one, ErrClosed, ErrStorage, ctx.Err(),
// or the error of w. Restore refuses what was written before the error.
func (b *Broker) Backup(ctx context.Context, w io.Writer) error {
	out := &backupWriter{ctx: b.guard.Shield(ctx), b: b, w: w} // a panic in ctx would leave the files of the log pinned
	err := b.backend.Backup(out.ctx, out)
	if out.err != nil {
		err = out.err // with its identity
	}
	if err != nil {
		return errorf("backup: %w", err)
	}
	return nil
}

// backupWriter ends a backup when its context or its broker does, and keeps the error.
type backupWriter struct {
	ctx context.Context
	b   *Broker
	w   io.Writer
	err error
}

func (o *backupWriter) Write(p []byte) (n int, err error) {
	if o.err == nil {
		o.err = errors.Join(o.ctx.Err(), o.b.open())
	}
	if o.err == nil {
		n, o.err = o.w.Write(p)
	}
	if o.err != nil {
		return n, errBackup
	}
	return n, nil
}

var errBackup = errors.New("the backup cannot be written")

// Restore creates a broker's directory from a Backup. dir must be empty or not exist. Restore verifies the checksums of
// everything that it reads, and when it returns nil all data is durable. After an error or a crash dir is no valid
// directory: if anything is left in it, NewBroker and Restore refuse it.
//
// Errors: ErrForeignDir if the backup is of a newer version; ErrDiskFull; or ErrStorage, which then also matches the
// cause: a *storage.BackupError if the backup is damaged or incomplete, fs.ErrExist if dir is not empty, or the error
// of from or of the disk.
func Restore(dir string, from io.Reader) error {
	if err := local.StorageError(storage.Restore(storage.OS, dir, from)); err != nil {
		return errorf("%w", err)
	}
	return nil
}

// Compact shrinks the directory of the broker to about the size of its contents. An idle broker does that by itself as
// far as it pays. Compact also copies files of which an eighth or more is garbage, and makes Close remove the files
// that are prepared for new messages. Use it for a directory that will be archived, moved or no longer written to.
//
// Compact blocks until it is done, and needs space for a few files of the log meanwhile. The broker goes on working,
// more slowly. After an error the directory is as good as before, and what was already compacted stays so. Errors: an
// *InvalidError if the Engine is not a local one, ErrDiskFull, ErrClosed, ErrStorage, a *storage.CorruptError for data
// that it could not copy, or ctx.Err().
func (b *Broker) Compact(ctx context.Context) error {
	if err := b.backend.Compact(ctx); err != nil {
		return errorf("compact: %w", err)
	}
	return nil
}
