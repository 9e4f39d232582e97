package offsite

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
)

const (
	// retentionSteps limits how often retention runs within Keep, because its search downloads some links.
	retentionSteps  = 24
	parallelDeletes = 8
	listedParts     = 1000
)

// retention deletes what no restore to a time within Keep needs.
type retention struct {
	floor atomic.Uint64 // the links before this one are deleted
	began time.Time     // the last time that it ran, on the broker's clock
	done  chan struct{} // closed when that goroutine has ended; nil: there has been none

	failedAt uint64 // the head when it last ran, if it has failed, or 0; set by the goroutine before done
	problem  problem
}

// erasure says that the owner has erased data which the log had before a sequence number. The next base lacks that data, so retention
// deletes the last copy when that base is Keep old.
type erasure struct {
	sequence uint64
	time     time.Time // on the broker's clock
}

// NoteErasure asks for a base after that sequence number, and for the deletion of all earlier objects as soon as Keep allows. Each run must
// be told of the last erasure.
func (u *Uploader) NoteErasure(sequence uint64, at time.Time) {
	u.erasure.Store(&erasure{sequence: sequence, time: at.Round(0)})
	chans.Notify(u.wake)
}

// wait waits for the goroutine, whose context has ended.
func (r *retention) wait() {
	if r.done != nil {
		<-r.done
	}
}

func (r *retention) isRunning() bool {
	_, ended := chans.Await(chans.Ended, r.done)
	return r.done != nil && !ended
}

// nextRetention returns when retention is due on the broker's clock, or the zero time. It is due after each base, and once more when the
// last base has reached the age Keep, so that an idle broker does not keep acked jobs. After an erasure it runs at every step, since later
// bases would otherwise put it off.
func (u *Uploader) nextRetention() (at time.Time) {
	r, b := &u.prune, &u.links.head.Base
	expiry, step, erased := b.Time.Add(u.opts.Keep), u.opts.Keep/retentionSteps, u.erasure.Load()
	switch {
	case r.isRunning():
		return at
	case r.began.IsZero(): // Each run finds out early whether it may delete.
		return time.Unix(0, 0)
	case r.problem.get() != "":
		return r.began.Add(time.Minute)
	case r.failedAt != 0:
		return r.began.Add(max(step, time.Minute))
	case r.floor.Load() >= b.First || !r.began.Before(expiry):
		return at
	case r.began.Before(b.Time), erased != nil && r.began.Before(erased.time.Add(u.opts.Keep+2*step)):
		return r.began.Add(step)
	}
	return expiry
}

func (u *Uploader) tendRetention(ctx context.Context) {
	at := u.nextRetention()
	if at.IsZero() {
		return
	}
	now := u.now()
	if at.After(now) {
		return
	}
	r, head, done := &u.prune, *u.links.head, make(chan struct{})
	head.Floor = r.floor.Load()
	r.began = now
	r.done = done
	go func() { // The Uploader stops it and waits.
		defer chans.Notify(u.wake)
		defer close(done)
		c := u.client.within(transferRetryTime)
		err := c.delete(ctx, absentName)
		if err == nil && head.Floor < head.Base.First {
			err = c.deleteBefore(ctx, &head, now.Add(-u.opts.Keep), &r.floor)
		}
		if ctx.Err() == nil {
			r.noteResult(err, head.Number, u.log)
		}
	}()
}

// noteResult makes a failure a problem if it is a denial, or if it recurs although the store takes links. An outage shows in the lag.
func (r *retention) noteResult(err error, head uint64, log *slog.Logger) {
	before := r.failedAt
	if err == nil {
		r.failedAt = 0
		r.problem.set("")
		return
	}
	r.failedAt = head
	if r.problem.get() == "" {
		log.Warn("expired objects cannot be deleted from the bucket; that is tried again later", "err", err.Error())
	}
	if failure, is := errors.AsType[*requestError](err); is && failure.forbidden || before != 0 && before < head {
		const text = "expired objects cannot be deleted, so the bucket grows and keeps erased jobs; allow the broker to delete: "
		r.problem.set(text + err.Error())
	}
}

// deleteBefore deletes what precedes the base of the link that was the last at that time. It raises floor as it goes.
func (c client) deleteBefore(ctx context.Context, head *link, at time.Time, floor *atomic.Uint64) error {
	f, err := c.lastAt(ctx, found{link: head}, at)
	if err != nil || f.link == nil || f.link.Base.First <= head.Floor {
		return err
	}
	kept := &f.link.Base
	if err := c.deleteBases(ctx, 0, kept.Number); err != nil {
		return err
	}
	spans, err := c.linkSpans(ctx, head.Floor, kept.First-1)
	if err != nil {
		return err
	}
	for _, s := range slices.Backward(spans) {
		for n := s.first; n <= s.last; {
			var names []string
			for ; n <= s.last && len(names) < parallelDeletes; n++ {
				names = append(names, LinkName(n))
			}
			if err := c.deleteAll(ctx, names); err != nil {
				return err
			}
			floor.Store(n)
		}
	}
	floor.Store(kept.First)
	return nil
}

// deleteBases deletes the bases with numbers from low to below high, whether they were completed or not. It lists until
// nothing is left, since a store may cut a listing short.
func (c client) deleteBases(ctx context.Context, low, high uint64) error {
	left := nameRange{after: fmt.Sprintf("%s%016x", basePrefix, low), before: fmt.Sprintf("%s%016x", basePrefix, high)}
	for {
		names, err := c.list(ctx, basePrefix, listedParts, left)
		if err != nil || len(names) == 0 {
			return err
		}
		left.after = names[len(names)-1]
		names = slices.DeleteFunc(names, func(name string) bool { return !isPartName(name) })
		for some := range slices.Chunk(names, parallelDeletes) {
			if err := c.deleteAll(ctx, some); err != nil {
				return err
			}
		}
	}
}

func isPartName(name string) bool {
	var b base
	var part uint64
	_, err := fmt.Sscanf(name, basePrefix+"%x-%x/%x", &b.Number, &b.ID, &part)
	return err == nil && name == b.partName(part)
}

// span is a series of links without a claim.
type span struct{ first, last uint64 }

// linkSpans returns the links with numbers from low to high, the newest first. It reads only one link of each run, and the claims.
//
// A claim must never be deleted: a writer that was paused would otherwise find its next number free, and confirm what nobody restores.
func (c client) linkSpans(ctx context.Context, low, high uint64) (spans []span, _ error) {
	for n := high; n >= low; n-- {
		switch l, err := c.header(ctx, n); {
		case errors.Is(err, ErrCorrupt): // It is deleted already, or might be a claim.
		case err != nil:
			return nil, err
		case !l.is(isClaim):
			spans = append(spans, span{first: max(l.Opened, low), last: n})
			n = l.Opened
		}
	}
	return spans, nil
}

func (c client) deleteAll(ctx context.Context, names []string) error {
	var calls []func() error
	for _, name := range names {
		calls = append(calls, func() error { return c.delete(ctx, name) })
	}
	return inParallel(calls...)
}
