package durable

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/jobs/pool"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/storage"
)

// queue is the way from a run to the queue that has its journal.
type queue struct {
	unacked *pool.Unacked
	clock   *clock.Keeper
	health  *jobhealth.Monitor
	job     model.JobRef // set by open
}

const (
	// minCommitTimeout is how long a commit may take although the ack deadline is near or over. The queue may not have noticed that yet.
	minCommitTimeout = 5 * time.Second
	// The backoff between the attempts of a commit or a read.
	minCommitBackoff = 10 * time.Millisecond
	maxCommitBackoff = time.Second
)

// open returns the journal of the delivery.
func (q *queue) open(ctx context.Context) (model.Journal, error) {
	if err := q.unacked.Check(); err != nil {
		return "", err
	}
	var opened model.OpenedJournal
	err := q.read(ctx, func() (err error) {
		opened, err = q.unacked.Consumer.OpenJournal(ctx, q.unacked.Ticket)
		return err
	})
	q.job = opened.Job
	return opened.Journal, err
}

// value returns the value for which a handle in the journal stands. As with a commit, the end of ctx does not stop it.
func (q *queue) value(ctx context.Context, handle string) (value string, err error) {
	ctx = context.WithoutCancel(ctx)
	err = q.read(ctx, func() (err error) {
		bounded, cancel := q.untilDeadline(ctx)
		defer cancel()
		value, err = q.unacked.Consumer.JournalValue(bounded, q.unacked.Ticket, handle)
		return err
	})
	return value, err
}

// read repeats a read while the broker has no file descriptor for it. That is no fault of the job, and must not use up its retries.
func (q *queue) read(ctx context.Context, attempt func() error) error {
	for backoff := minCommitBackoff; ; backoff = min(2*backoff, maxCommitBackoff) {
		err := attempt()
		if !errors.Is(err, storage.ErrNoDescriptor) || ctx.Err() != nil || !q.backOff(backoff) {
			return err
		}
	}
}

// commit writes to the journal, and returns the entry once it is durable. The effect of a step has happened by now, so the end of ctx does
// not stop it. It gives up only with the delivery.
func (q *queue) commit(ctx context.Context, w model.JournalWrite, maySuspend bool) (entry model.JournalEntry, err error) {
	w.Job = q.job
	w.Extended = w.Kind.Extended()
	if err := backend.CheckJournalWrite(&w); err != nil {
		return entry, err
	}
	ctx = context.WithoutCancel(ctx)
	if !maySuspend {
		ended := q.unacked.Check()
		if ended == nil {
			return q.retry(ctx, &w)
		}
		// A failed flow keeps the job of a cancelled step. Its retry must not repeat the effect.
		if w.Kind == model.EntryStep && errors.Is(ended, bourse.ErrStaleDelivery) && q.unacked.CancelledStep() {
			if late, err := q.attempt(ctx, &w); err == nil {
				return late, nil
			}
		}
		return entry, ended
	}
	bounded, cancel := q.untilDeadline(ctx)
	defer cancel()
	if over := q.unacked.Suspend(bounded, func() bool {
		entry, err = q.retry(ctx, &w)
		return err == nil && entry.Kind.EndsDelivery()
	}); over != nil {
		return entry, over
	}
	return entry, err
}

// retry repeats a write, which is idempotent, while it fails for a temporary reason.
func (q *queue) retry(ctx context.Context, w *model.JournalWrite) (model.JournalEntry, error) {
	c, t := q.unacked.Consumer, q.unacked.Ticket
	inDoubt := false
	for backoff := minCommitBackoff; ; backoff = min(2*backoff, maxCommitBackoff) {
		entry, err := q.attempt(ctx, w)
		if inDoubt && w.MayEndDelivery() && errors.Is(err, bourse.ErrStaleDelivery) && c.Check(t) == nil {
			return model.JournalEntry{Kind: w.Kind, Name: w.Name}, nil // nothing but the earlier attempt has ended the delivery
		}
		inDoubt = inDoubt || errors.Is(err, bourse.ErrUnknownOutcome)
		if err == nil || refused(err) {
			return entry, err
		}
		if !temporary(err) || !q.backOff(backoff) {
			if inDoubt {
				err = backend.UnknownOutcome(err)
			}
			return entry, err
		}
	}
}

func (q *queue) attempt(ctx context.Context, w *model.JournalWrite) (model.JournalEntry, error) {
	ctx, cancel := q.untilDeadline(ctx)
	defer cancel()
	return q.unacked.Consumer.Record(ctx, q.unacked.Ticket, *w)
}

// refused reports whether err says that a call breaks a rule or a limit.
func refused(err error) bool { return errors.Is(err, bourse.ErrInvalid) }

// temporary reports whether another attempt may succeed. context.Canceled comes from untilDeadline, and the deadline may have moved.
func temporary(err error) bool {
	if errors.Is(err, bourse.ErrDiskFull) || errors.Is(err, storage.ErrNoDescriptor) {
		return true
	}
	if errors.Is(err, bourse.ErrStorage) || errors.Is(err, bourse.ErrClosed) {
		return false
	}
	return errors.Is(err, bourse.ErrUnknownOutcome) || errors.Is(err, bourse.ErrNoQuorum) || errors.Is(err, context.Canceled)
}

// left returns the time until the ack deadline.
func (q *queue) left() time.Duration { return time.Duration(q.unacked.LastDeadline() - q.clock.Now()) }

// untilDeadline returns a context that ends with the consumer, or at the present ack deadline.
func (q *queue) untilDeadline(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancel(ctx)
	stop := q.clock.AfterFunc(max(q.left(), minCommitTimeout), cancel)
	go func() { // ends with ctx, which the caller cancels
		select {
		case <-q.unacked.Consumer.Done():
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, func() {
		stop()
		cancel()
	}
}

// backOff waits for d, and reports whether the delivery is still there for another attempt.
func (q *queue) backOff(d time.Duration) bool {
	if q.left() <= 0 {
		return false
	}
	over := make(chan struct{})
	stop := q.clock.AfterFunc(d, func() { close(over) })
	defer stop()
	select {
	case <-over:
		return q.unacked.Consumer.Check(q.unacked.Ticket) == nil
	case <-q.unacked.Consumer.Done():
		return false
	}
}
