package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/offsite/logcopy"
	"github.com/boursemq/bourse/storage"
)

// Pin captures the owner's state for a base. The caller unpins the result.
type Pin func(context.Context) (*storage.Pinned, io.WriterTo, error)

// Uploader continues a chain with the records of an open log, for one run. Open, Follow, Start, Close and NoteClosed are called in this
// order and not concurrently. The other methods may be called at any time.
type Uploader struct {
	// Fixed after Start.
	opts      Options
	tuning    Tuned
	run       uint64
	client    client        // gives up soon, for the start
	clock     *clock.Keeper // that of the broker, for the times of links
	log       *slog.Logger
	store     *storage.Log
	follower  logcopy.Follower
	pin       Pin
	block     func(bool)
	ownership *Ownership
	abort     context.CancelCauseFunc // ends the goroutine; nil if Start has not begun it

	wake     chan struct{} // capacity 1; makes the goroutine look for work
	caughtUp chan struct{} // closed when the chain has all that the directory had at the start
	done     chan struct{} // closed when the goroutine has ended
	hurried  atomic.Bool
	closing  atomic.Bool
	stored   atomic.Uint64           // the number of the last link of this run; 0 until it is opened
	uploaded atomic.Uint64           // a restore has the records up to this sequence number
	erasure  atomic.Pointer[erasure] // the last one; nil if there was none
	refused  atomic.Pointer[error]   // see Refusal
	status   status
	checks   checks

	// The goroutine owns these from Start until done.
	dir      directory
	previous sighting
	place    *place // nil without a claim
	links    links
	bases    bases
	prune    retention
	err      error
}

func newUploader(opts Options, dir directory, keeper *clock.Keeper, log *slog.Logger) *Uploader {
	u := &Uploader{
		opts: opts, tuning: TuningOf(opts.Bucket), run: randomID(), client: newClient(opts.Bucket, log), clock: keeper, log: log, dir: dir,
		wake: make(chan struct{}, 1), caughtUp: make(chan struct{}), done: make(chan struct{}),
	}
	u.status.system = u.client.system
	u.status.log = log
	u.ownership = newOwnership(u)
	return u
}

// Follow is called between storage.Open and Replay. block is told whether confirms have been waiting for an upload for too long.
func (u *Uploader) Follow(dir logcopy.Dir, store *storage.Log, pin Pin, block func(bool)) {
	u.block = block
	u.store = store
	u.follower = dir.Follow(u.opts.Wait, u.tuning.HeldBytes)
	u.pin = pin
}

// Start is called after the replay, and before the owner appends anything. It writes the link that opens the run, so that the bucket stops
// saying that the last run has closed.
//
// With Wait it also waits until the chain has all of the directory. A base needs the commit goroutine, which later on may itself be waiting
// for an upload. So no upload that a confirm waits for ever depends on a base.
func (u *Uploader) Start(ctx context.Context) error {
	ctx = guard.Guard{Log: u.log}.Shield(ctx)
	u.status.fallBehind()
	u.dir.note.writesAlone(u.dir.End.Next)
	u.dir.note.Waited = u.dir.note.Waited && u.opts.Wait
	u.dir.note.Closed = 0
	contact, cancel := u.limitContact(ctx)
	defer cancel()
	var err error
	if u.place != nil {
		err = u.openRun(contact, u.client)
	} else {
		err = u.saveNote()
	}
	switch {
	case err == nil || u.mayStartWithout(ctx, err):
	case u.isOptional() && errors.Is(err, storage.ErrDiskFull): // Consumers must be able to drain a full disk.
		u.status.noteFailure(err)
	default:
		return err
	}
	background, abort := context.WithCancelCause(u.ownership.lost)
	u.abort = abort
	go u.work(background) // Close stops it and waits
	if !u.opts.Wait {
		return nil
	}
	select {
	case <-u.caughtUp:
		return nil
	case <-ctx.Done():
		abort(fmt.Errorf("wait for the first upload: %w", ctx.Err()))
	case <-u.done:
	}
	<-u.done
	u.abort = nil // Close has nothing to do.
	return u.err
}

// now returns the broker's wall-clock time without a monotonic reading, so that it compares like the times in the bucket.
func (u *Uploader) now() time.Time { return u.clock.Shown().Round(0) }

func (u *Uploader) saveNote() error {
	if err := u.follower.SetNote(u.dir.note.encode()); err != nil {
		return fmt.Errorf("write the file BUCKET: %w", err)
	}
	return nil
}

func (u *Uploader) hasCaughtUp() bool {
	_, has := chans.Await(chans.Ended, u.caughtUp)
	return has
}

// retrying returns a client that retries for as long as the broker runs. Only a start that waits for it makes it give up.
func (u *Uploader) retrying() client {
	c := u.client
	c.givesUp = func(err *requestError, after time.Duration) bool {
		u.status.noteFailure(err)
		u.follower.SetStalled(true)
		return u.startGivesUp(err, after)
	}
	return c
}

// holdsUpStart reports whether Start is waiting for the goroutine.
func (u *Uploader) holdsUpStart() bool { return u.opts.Wait && !u.hasCaughtUp() }

func (u *Uploader) startGivesUp(err *requestError, after time.Duration) bool {
	return u.holdsUpStart() && (err.forbidden || after >= transferRetryTime)
}

// work is the goroutine. Whatever ends it early fails the log, since the broker would otherwise go on without a backup or beside another.
func (u *Uploader) work(ctx context.Context) {
	defer close(u.done)
	err := u.connect(ctx)
	if err == nil {
		err = u.uploadAll(ctx)
	}
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	u.abort(nil)
	u.bases.wait()
	u.prune.wait()
	u.checks.stop()
	u.err = err
	if err == nil {
		return
	}
	if errors.Is(err, errReplaced) { // This comes first, or a liveness probe could take the end for a failure.
		u.ownership.replace()
	}
	u.status.noteEnd(err.Error())
	cause := errors.New(err.Error()) // The errors of a Bucket must not reach the commit goroutine.
	if !isRequestError(err) && errors.Is(err, engine.ErrForeignDir) {
		cause = errtext.Wrap(err.Error(), errors.Join(engine.ErrForeignDir, engine.ErrStorage))
		u.refused.Store(&cause)
	}
	if !u.closing.Load() && !u.holdsUpStart() {
		u.follower.Fail(cause)
	}
}

// Refusal returns why the bucket has turned out to belong to another broker after Start, or nil. It matches ErrForeignDir, and ErrStorage
// like any failure of the log. u may be nil.
func (u *Uploader) Refusal() error {
	if u == nil || u.refused.Load() == nil {
		return nil
	}
	return *u.refused.Load()
}

// connect opens the run, if the start has not been able to.
func (u *Uploader) connect(ctx context.Context) error {
	c := u.retrying().patiently()
	for u.links.head == nil {
		u.follower.SetStalled(true)
		if err := u.saveNote(); err != nil { // Without it there is no point in a claim.
			u.status.noteFailure(err)
			c.sleep(ctx, maxBackoff)
			if ctx.Err() != nil {
				return err
			}
			continue
		}
		err := u.enterLate(ctx, c)
		if err == nil {
			err = u.openRun(ctx, c)
		}
		if err != nil && !errors.Is(err, storage.ErrDiskFull) {
			return err
		}
	}
	return nil
}

// Position returns the last sequence number that counts as durable.
func (u *Uploader) Position() uint64 { return u.follower.Position() }

// Progress returns the sequence numbers up to which the records are due for an upload, and up to which a restore has them.
func (u *Uploader) Progress() (due, uploaded uint64) { return u.follower.Wanted(), u.uploaded.Load() }

// Waits reports whether confirms wait for their upload.
func (u *Uploader) Waits() bool { return u.opts.Wait }

// HasLease reports whether the run needs a lease.
func (u *Uploader) HasLease() bool { return u.opts.Wait && !u.tuning.NoLease }

// Ownership returns the owner of the lease, or nil without one.
func (u *Uploader) Ownership() *Ownership {
	if u == nil || !u.HasLease() {
		return nil
	}
	return u.ownership
}

// FollowsCrash reports whether the previous run with Wait may have ended with records that it had not uploaded. It is valid before Start.
func (u *Uploader) FollowsCrash() bool {
	return u.HasLease() && u.place.head != nil && !u.place.head.closesRun()
}

// Serve says that the broker has started, and can hand the bucket over from now on.
func (u *Uploader) Serve(h Handover) { u.ownership.serve(u, &h) }

// Finish is the part of Close that a handover needs. It has no timeout of its own. After an error the log has failed.
func (u *Uploader) Finish() {
	u.closing.Store(true)
	chans.Notify(u.wake)
	<-u.done
	if u.err != nil {
		u.log.Warn("the bucket lacks the last acks of this broker, so those jobs run again", "err", u.err.Error())
		u.follower.Fail(errors.New(u.err.Error()))
	}
}

// Hurry says that the broker is shutting down. The steps of a shutdown wait for confirms, so with Wait the log now fails if one takes more
// than closeTimeout. It must not be called before Start has returned.
func (u *Uploader) Hurry() {
	if u.abort == nil || u.hurried.Swap(true) {
		return
	}
	chans.Notify(u.wake)
	if !u.opts.Wait {
		return
	}
	go func() { // It ends with the goroutine of the Uploader, which Close waits for.
		for left := closeTimeout; left > 0; left = closeTimeout - u.Stats().Lag {
			if u.endsWithin(left) {
				return
			}
		}
		u.abort(errLate)
	}()
}

func (u *Uploader) endsWithin(d time.Duration) bool {
	due := make(chan struct{})
	stop := u.client.system.AfterFunc(d, func() { close(due) })
	defer stop()
	select {
	case <-u.done:
		return true
	case <-due:
		return false
	}
}

// Close uploads the rest and closes the run, within closeTimeout after the end of outwait. All of the owner's records must have their
// outcomes, and no more follow.
func (u *Uploader) Close() error {
	defer func() { u.ownership.leave(u, !errors.Is(u.err, errLate)) }()
	if u.follower == nil {
		return nil
	}
	defer u.follower.Stop()
	if u.abort == nil {
		return nil
	}
	u.closing.Store(true)
	chans.Notify(u.wake)
	if !u.endsWithin(u.ownership.silenceLeft() + closeTimeout) {
		u.abort(errLate)
		<-u.done
	}
	if cause := cmp.Or(u.status.failure, u.status.baseProblem); errors.Is(u.err, errLate) && cause != "" {
		return fmt.Errorf("%w: %s", u.err, cause)
	}
	return u.err
}

// NoteClosed records that the chain has all of the directory, if Close has achieved that. It follows the last checkpoint, whose mark may
// include records of the log's own that come after the last link.
func (u *Uploader) NoteClosed() {
	if u.abort == nil || u.err != nil {
		return
	}
	u.dir.note.Number = u.links.head.Number
	u.dir.note.Closed = u.store.Fsynced() + 1
	if err := u.saveNote(); err != nil {
		u.log.Warn("the file BUCKET cannot be updated", "err", err)
	}
}
