package bourse

import (
	"context"
	"iter"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/offsite"
)

// Offsite makes a broker upload its log to a bucket as it is fsynced, so that its jobs survive the loss of its disk. An idle broker makes
// no requests. Transient messages are not uploaded. See docs/topics/bucket.md.
//
// NewBroker restores an empty directory by itself if that loses no confirmed job, which holds if the last broker of the bucket has closed
// or had Wait. It also replaces an outdated directory if both that directory's last run and the bucket's had Wait, and keeps in a
// subdirectory what the bucket might lack. For any other disagreement it returns ErrForeignDir with the remedy. If the bucket is
// unreachable, NewBroker fails with ErrStorage, unless the directory has data and Wait is not set.
//
// One broker at a time writes to a bucket. A new one replaces the old one, which notices that at its next upload. From then on the old
// one fails all calls with ErrStorage and is not ready.
type Offsite struct {
	// Bucket receives the backup. It must hold nothing else under the names probe, log/ and base/. Nil means no backup.
	Bucket Bucket
	// Wait makes each confirm wait for its upload, so that the loss of the disk loses no confirmed job. It needs a store with conditional
	// writes. While the bucket is unreachable, calls block until their contexts end, and after 5 seconds the broker is not ready.
	//
	// Without Wait, the loss of the disk costs the jobs of about one Interval, and an outage of the bucket stops nothing. The broker then
	// keeps up to 256 MiB of log for the bucket, and beyond that uploads a full backup when the outage ends.
	Wait bool
	// Interval is the least time between two uploads, unless the log grows by more than one upload takes. The default is 1 second, and
	// 100 ms while a confirm waits. It follows the system clock, and not Options.Clock.
	Interval time.Duration
	// Keep is how far back RestoreBucket can go. The default is 24 hours.
	//
	// A job that was acked or erased stays readable in the bucket for at least Keep. A full backup has whole log segments, so the job goes
	// only Keep after the first full backup that follows the reuse of its segment. There is one on each day with changes.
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
	//	behind    Lag exceeds Offsite.Interval by 30 seconds, or a full backup has failed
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
// A broker on the result behaves as after Restore. With the same Options.Offsite it continues the backup and replaces the bucket's broker,
// provided that at is zero and the bucket has not changed since. Otherwise it needs a new prefix, or no Offsite.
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
