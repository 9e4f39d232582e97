package bourse

import (
	"context"
	"errors"
	"io"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backupfile"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/storage"
)

// Backup writes a consistent snapshot of the running broker to w, as a tar archive for Restore. It contains everything that was confirmed
// before the call, except transient messages. Publishing and consuming continue. Backup keeps the log segments that it reads until it
// returns, so a slow w costs disk space.
//
// A restored broker behaves as after a crash: messages that were unacked are requeued, with one more failure.
//
// In a cluster any node writes the backup of the whole cluster, in the same format. It needs a majority of each Raft group to begin:
// without one it fails with ErrNoQuorum when ctx ends. It reads the queues that it does not store from other nodes, and fails with
// ErrNoQuorum too if such a node stops meanwhile. Replicas may move, and a node that leaves waits up to 10 minutes for the backup. If one
// write to w blocks for 5 minutes, the replicas that have moved are freed, and the backup fails. It fails with ErrOldMember until the
// feature any_node is enabled.
//
// Backup verifies all data, and fails with a *storage.CorruptError at a corrupt message. Find that message with Browse and Cancel it to
// back up the rest. Other errors: an *InvalidError for a custom Engine, ErrClosed, ErrStorage, ctx.Err() or the error of w. Restore
// refuses the output of a failed backup.
func (b *Broker) Backup(ctx context.Context, w io.Writer) error {
	out := &backupWriter{ctx: b.guard.Shield(ctx), b: b, w: w} // a panic in ctx would leave the files of the log pinned
	err := b.backend.Backup(out.ctx, out)
	if out.err != nil {
		err = out.err // so that errors.Is finds it
	}
	if err != nil {
		return errorf("backup: %w", err)
	}
	return nil
}

// backupWriter stops a backup when its context ends or the broker closes, and keeps the original error.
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

// Restore creates a data directory from a Backup, which may be gzipped. dir must be empty or not exist. Restore verifies all checksums, and
// returns nil once the data is durable. If an error or a crash leaves anything in dir, both NewBroker and Restore refuse the directory.
//
// The messages in the backup keep their Locators. Later messages get much higher sequence numbers, so a Locator of a message that came
// after the backup finds nothing, and a Mark from before covers no new message. Delivery.Epoch keeps rising too.
//
// Errors: an *InvalidError for another compression, ErrForeignDir for a backup of a newer version, ErrDiskFull, or ErrStorage. ErrStorage
// wraps the cause: a *storage.BackupError for a corrupt or truncated backup, fs.ErrExist if dir is not empty, or the error of from or of
// the disk.
func Restore(dir string, from io.Reader) error {
	err := storage.Restore(storage.OS, dir, from)
	if compression, ok := errors.AsType[*backupfile.CompressionError](err); ok {
		return errorf("restore %s: %w", dir, engine.Invalid("from", "%v", compression))
	}
	if err != nil {
		return errorf("%w", localengine.StorageError(err))
	}
	return nil
}

// Compact shrinks the data directory to about the size of its contents, for example before you archive or move it. An idle broker compacts
// by itself where that is worthwhile. Compact also rewrites segments that are at least one eighth garbage, and makes Close delete the
// preallocated segments. In a cluster, Compact shrinks the directory of this node only.
//
// Compact blocks until it is done, and needs free space for a few segments. The broker keeps running, more slowly. An error leaves the
// directory intact, and keeps the progress so far. Errors: an *InvalidError for a custom Engine, ErrDiskFull, ErrClosed, ErrStorage,
// a *storage.CorruptError for data that cannot be copied, or ctx.Err().
func (b *Broker) Compact(ctx context.Context) error {
	if err := b.backend.Compact(ctx); err != nil {
		return errorf("compact: %w", err)
	}
	return nil
}
