package bourse

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/embedded"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/offline/backupfile"
	"github.com/boursemq/bourse/internal/offline/repair"
	"github.com/boursemq/bourse/internal/offsite"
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
// write to w blocks for 5 minutes, the replicas that have moved are freed, and the backup fails.
//
// Backup verifies all data, and fails with a *storage.CorruptError at a corrupt message. Find that message with Browse and Cancel it to
// back up the rest. Other errors: ErrClosed, ErrStorage, ctx.Err() or the error of w. Restore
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

// Offsite makes a broker upload its log to a bucket as it is fsynced, so that its jobs survive the loss of its disk. Transient messages
// are not uploaded. See docs/topics/bucket.md.
//
// NewBroker restores an empty directory by itself if that loses no confirmed job, which holds if the last broker of the bucket has closed
// or had Wait. It also replaces an outdated directory if both that directory's last run and the bucket's had Wait, and keeps in a
// subdirectory what the bucket might lack. For any other disagreement it returns ErrForeignDir with the remedy. If the bucket is
// unreachable, NewBroker fails with ErrStorage, unless the directory has data and Wait is not set.
//
// A directory that has uploaded opens without Offsite only read-only, and otherwise gives ErrForeignDir. To give the backup up, delete its
// objects, and the file BUCKET in the directory.
//
// One broker at a time writes to a bucket, and only a start with Wait takes over from one that runs. The replaced broker is not ready, and
// refuses changes with ErrStorage. Without Wait, a start after a broker that has not closed uploads only when that has been silent for 24
// seconds, and Close waits for this. A directory with data serves meanwhile, while a restore waits. If the other broker runs, NewBroker
// fails with ErrForeignDir, or the calls of the new broker do within 25 seconds.
//
// With Wait, NewBroker asks the owner to hand over, and blocks until the running jobs there have ended or had their grace. If the owner is
// dead it blocks for 24 seconds, unless it has the owner's directory. The replaced broker is a standby: it stays live, and Work, Subscribe
// and Next wait. Once nobody owns the bucket they fail with ErrStorage, and it is no longer live, so that a restart takes the bucket back.
type Offsite struct {
	// Bucket receives the backup. It must hold nothing else under the names probe, probes/, lease/, log/ and base/. Nil means no
	// backup.
	Bucket Bucket
	// Wait makes each confirm wait for its upload, so that the loss of the disk loses no confirmed job. It needs a store with conditional
	// writes. While the bucket is unreachable, calls block until their contexts end. Once an upload is 5 seconds late, or the lease has
	// not been renewed for 22, the broker starts no jobs and is not ready.
	//
	// Without Wait, the loss of the disk costs the jobs of about one Interval, and an outage of the bucket stops nothing. The broker then
	// keeps up to 256 MiB of log for the bucket, and beyond that uploads a full backup when the outage ends.
	Wait bool
	// Interval is the least time between two uploads, unless the log grows by more than one upload takes. The default is 1 second, and
	// 100 ms while a confirm waits. It follows the system clock, and not Options.Clock.
	Interval time.Duration
	// Keep is how far back RestoreBucket can go. The default is 24 hours.
	//
	// A job that is gone stays readable in the bucket until the next full backup is Keep old. There is one on each day with changes, and
	// one soon after Broker.EraseJob.
	Keep time.Duration
}

// Bucket is a part of an object store, such as a prefix in an S3 bucket. The module s3bucket implements it.
//
// The methods are called concurrently, and should return when ctx ends. The broker retries after errors, timeouts and panics. While it
// starts, it does not retry an error that matches fs.ErrPermission. Nobody modifies data after Create, nor the result of Read.
type Bucket interface {
	// Create stores an object atomically and durably, unless the name exists. Then the error matches fs.ErrExist.
	Create(ctx context.Context, name string, data []byte) error
	// Read returns an object. If there is none, the error matches fs.ErrNotExist.
	Read(ctx context.Context, name string) ([]byte, error)
	// List yields the whole names that begin with prefix, in ascending order of bytes, or an error. It includes every object whose
	// Create has returned. A bucket that does not exist is an error, and not an empty list. The caller often stops early.
	List(ctx context.Context, prefix string) iter.Seq2[string, error]
	// Delete removes an object. If there is none, the error is nil or matches fs.ErrNotExist.
	Delete(ctx context.Context, name string) error
}

// OffsiteStats describes the backup of Options.Offsite.
type OffsiteStats struct {
	// State is empty without Options.Offsite, and otherwise "ok" or one of these:
	//
	//	behind    Lag exceeds Offsite.Interval by 30 seconds, a full backup has failed, or the store fails a check or refuses to delete
	//	replaced  another broker has taken over the bucket, so this one is not ready
	//	failed    the uploads have ended for another reason, and the log has failed
	State   string
	Problem string        // the cause and the remedy; empty for "ok"
	Wait    bool          // Offsite.Wait
	Lag     time.Duration // the age of the oldest change that a restore would lack; 0: none
}

// RestoreBucket creates a data directory with the state that a bucket had at a time within Offsite.Keep, or with its latest state if at is
// zero. It verifies all checksums, and returns nil once the data is durable. It only reads the bucket, so its broker may be running.
//
// A broker on the result behaves as after Restore. With the same Options.Offsite it continues the backup, provided that at is zero, the
// bucket has not changed since, and its broker has ended or the new one has Wait. Otherwise it needs a new prefix, or no Offsite.
//
// dir must be empty or not exist. After an error or a crash, call RestoreBucket again. Errors: ErrNotFound if the bucket has no backup, or
// none that is old enough; ErrForeignDir for the backup of a newer version; ErrDirInUse; ErrDiskFull; ctx.Err(); or ErrStorage if the
// bucket is unreachable or corrupt. If dir is not empty, ErrStorage wraps fs.ErrExist.
func RestoreBucket(ctx context.Context, dir string, b Bucket, at time.Time) error {
	switch {
	case b == nil || guard.NilPointer(b):
		return errorf("restore: %w", engine.Invalid("Bucket", "is nil"))
	case dir == "":
		return errorf("restore: %w", engine.Invalid("dir", "is empty"))
	}
	_, err := offsite.Restore(ctx, dir, b, at)
	return err
}

// validate checks o as a part of opts.
func (o *Offsite) validate(opts *Options) error {
	switch {
	case o.Bucket == nil && (o.Wait || o.Interval != 0 || o.Keep != 0), guard.NilPointer(o.Bucket):
		return engine.Invalid("Options.Offsite.Bucket", "is nil, so nothing would be uploaded")
	case o.Bucket == nil:
		return nil
	case opts.Engine != nil:
		return engine.Invalid("Options.Offsite", "is set together with Engine; it backs up one process with Dir, and no node of a cluster")
	case opts.Dir == "":
		return engine.Invalid("Options.Offsite", "needs Dir, because it uploads the log in that directory")
	case o.Interval < 0 || o.Interval > MaxDelay:
		return engine.Invalid("Options.Offsite.Interval", "is %v, want 0 to %v", o.Interval, time.Duration(MaxDelay))
	case o.Keep < 0:
		return engine.Invalid("Options.Offsite.Keep", "%v, must not be negative", o.Keep)
	}
	return nil
}

func (o *Offsite) plain() offsite.Options {
	return offsite.Options{Bucket: o.Bucket, Wait: o.Wait, Interval: o.Interval, Keep: o.Keep}
}

// Compact shrinks the data directory to about the size of its contents, for example before you archive or move it. An idle broker compacts
// by itself where that is worthwhile. Compact also rewrites segments that are at least one eighth garbage, and makes Close delete the
// preallocated segments. In a cluster, Compact shrinks the directory of this node only.
//
// After EraseJob, Compact first removes the erased bytes, which waits for running backups and for a bucket that is behind.
//
// Compact blocks until it is done, and needs free space for a few segments. The broker keeps running, more slowly. An error leaves the
// directory intact, and keeps the progress so far. Errors: ErrDiskFull, ErrClosed, ErrStorage,
// a *storage.CorruptError for data that cannot be copied, or ctx.Err().
func (b *Broker) Compact(ctx context.Context) error {
	if err := b.backend.Compact(ctx); err != nil {
		return errorf("compact: %w", err)
	}
	return nil
}

// Repair salvages everything that is intact in a corrupt data directory, so that it opens again. NewBroker refuses such a directory and
// never repairs it automatically, because a backup may have the missing data. Repair leaves an intact directory unchanged. A last record
// that a crash has truncated is not corruption, and needs no repair.
//
// Repair first copies all files to RepairReport.Kept, which doubles the disk usage until you delete the copy. It is safe to run again after
// an error, a crash or a power cut.
//
// Single-bit errors are corrected. Unreadable messages are removed and listed in Losses. Beyond that, Repair prefers duplicates to loss:
//
//   - Acks that follow the corruption cannot be attributed, so their messages are redelivered (Repeats). Messages that were purged or
//     cancelled there, or refused at a limit, may reappear too. A queue that is left with such messages, or above its limits, neither
//     evicts its backlog nor counts it against new messages.
//   - With Dedup, the copies of a message that have the same headers and body become one. A copy with other content may be a job of its
//     own, and is kept unless OnDuplicate replaces it. With UntilDone it goes to ParkingQueue, so that two never run at once.
//   - Messages that follow the corruption get new sequence numbers, so their earlier Locators give ErrNotFound.
//   - Steps of flows that were running at the corruption run again, because the steps that they added may be lost.
//   - If the latest checkpoint is lost, together with the contents of reused segments, all messages still in the log are redelivered.
//   - Messages whose queue is unknown, or whose queue's declaration is lost, go to ParkingQueue.
//
// Errors: ErrDirInUse, ErrForeignDir, ErrDiskFull, ErrStorage or ctx.Err(). After an error the directory is no worse than before.
func Repair(ctx context.Context, dir string) (RepairReport, error) {
	if err := localengine.RefuseNodeDir(dir); err != nil {
		return RepairReport{}, errorf("repair: %w", err)
	}
	return repairOn(ctx, storage.OS, storage.Shadow, dir)
}

// RepairReport describes what Repair found and did.
type RepairReport struct {
	// Kept is a new subdirectory with a copy of the original files. It is empty if nothing was corrupt, and then nothing was written.
	Kept string
	// Losses lists the corrupt regions, and their contents as far as known.
	Losses []RepairLoss
	// Mended counts the single-bit errors that were corrected without loss.
	Mended int
	// Messages counts the intact messages in all queues, and the steps that wait in flows.
	Messages int
	// Repeats is an upper bound for the messages that are delivered again, although intact records say that they were acked, rejected or
	// dead-lettered. It counts neither those that were purged or cancelled, nor those whose ack is among the Losses.
	Repeats int
	// Parked counts the messages that were moved to ParkingQueue: because their queue's declaration or their flow is lost, or as copies of
	// an UntilDone job. Replay skips them, since they have no Deaths. Declare the queue if need be, then Get each message and return it with
	// AckAndPublish.
	Parked int
}

// RepairLoss is one lost message, or a corrupt region with unknown contents.
type RepairLoss struct {
	File   string
	Offset int64
	// Queue and ID identify the message. They are read from the corrupt region, so they may be wrong, or empty if unreadable.
	Queue string
	ID    string
	// Records bounds the log records lost here, such as messages, acks and declarations. 0 means none beyond those in other losses.
	Records int
}

// String describes the loss in one line.
func (l RepairLoss) String() string {
	where := fmt.Sprintf("%s is corrupt at offset %d", l.File, l.Offset)
	switch {
	case l.Records == 0:
		return where + ", but no message is lost"
	case l.ID != "" && l.Queue != "":
		return fmt.Sprintf("message %q of queue %q is lost: %s", l.ID, l.Queue, where)
	case l.ID != "":
		return fmt.Sprintf("message %q is lost: %s", l.ID, where)
	case l.Queue != "":
		return fmt.Sprintf("a message of queue %q is lost: %s", l.Queue, where)
	}
	return fmt.Sprintf("up to %d records are lost: %s", l.Records, where)
}

// repairOn is Repair on a given file system. shadow returns a view of it whose changes stay in memory.
func repairOn(ctx context.Context, files storage.FS, shadow func() storage.FS, dir string) (RepairReport, error) {
	r, err := repair.Run(ctx, files, shadow, dir, readAll)
	out := RepairReport{Kept: r.Kept, Mended: r.Mended, Messages: r.Messages, Repeats: r.Repeats, Parked: r.Parked}
	for _, l := range r.Losses {
		out.Losses = append(out.Losses, RepairLoss(l))
	}
	return out, err
}

// readAll is the repair.Verify that opens a broker on dir and counts its readable and unreadable messages.
func readAll(ctx context.Context, files storage.FS, dir string) (good, bad int, err error) {
	silent := slog.New(slog.DiscardHandler) // what happens to this copy does not happen to the directory
	e, err := localengine.Open(ctx, dir, localengine.Options{FS: files, MinFreeDisk: -1, Logger: silent, Scratch: true})
	if err != nil {
		return 0, 0, err
	}
	// Browse misses messages that change state. So the clock stands still, and all that is overdue happens first.
	stopped := NewTestClock(clock.New(nil, nil).Shown())
	// No schedule may run before the program starts.
	b, err := NewBroker(ctx, Options{Engine: e, Clock: stopped, ScheduleWait: MaxDelay, Logger: silent})
	if err != nil {
		return 0, 0, err
	}
	defer func() { _ = b.Close() }() // it was only read
	stopped.Advance(0)
	stats, err := b.StatsContext(ctx)
	if err != nil {
		return 0, 0, err
	}
	for _, q := range stats.Queues {
		for m, err := range b.Browse(ctx, q.Name, BrowseOptions{}) {
			switch {
			case err == nil:
				good++
			case m == nil || errors.Is(err, storage.ErrNoDescriptor):
				return good, bad, err
			default:
				bad++
			}
		}
	}
	own, _ := b.backend.(*embedded.Broker) // NewBroker opens nothing else
	for err := range own.UnreadableRecords {
		if errors.Is(err, storage.ErrNoDescriptor) {
			return good, bad, err
		}
		bad++
	}
	for err := range own.ReadHeldSteps {
		switch {
		case errors.Is(err, storage.ErrNoDescriptor) || ctx.Err() != nil:
			return good, bad, cmp.Or(ctx.Err(), err)
		case err == nil:
			good++
		default:
			bad++
		}
	}
	return good, bad, ctx.Err()
}
