package pool

import (
	"context"

	"github.com/boursemq/bourse/internal/model"
)

// original is a handler that still runs a job which has been delivered again.
type original struct {
	ctx    *handlerContext
	until  model.Instant // how long the copy may wait for it
	copies int           // how often the job has come back, including this time
}

// originalOf returns the handler that still runs j, if there is one. Two messages may have the same ID, but a message is with one consumer
// at a time. So a handler whose delivery and context are intact has another message.
func (wd *watchdog) originalOf(j *Job) (o original, found bool) {
	for _, r := range wd.all() {
		ctx := r.current.Load()
		if ctx == nil || ctx.unacked.id != j.ID {
			continue
		}
		now, intact := wd.workers.Clock.Own(), ctx.unacked.Check() == nil
		r.with(ctx, func(n *runNotes) {
			end := n.endLocked(ctx)
			if r.job.Queue != j.Queue || intact && now < end {
				return
			}
			if n.copies == 0 {
				n.awaitCopies = min(end, now) + model.Instant(returnTimeout)
			}
			n.copies++
			o = original{ctx: ctx, until: n.awaitCopies, copies: n.copies}
		})
		if o.ctx != nil {
			return o, true
		}
	}
	return o, false
}

// mayStart reports whether the handler of j may start. If this call of Work still runs the job, it releases j instead. That counts no
// failure, since the job has not been tried again, and holds no credit, so the handler is free for other jobs.
//
// A job without a backoff is redelivered at the very moment at which its context ends. So j first gives the handler returnTimeout.
func (w *Work) mayStart(j *Job) bool {
	u := j.Unacked
	for {
		o, found := w.slots.watchdog.originalOf(j)
		if !found {
			return true
		}
		if !w.awaitReturn(o) {
			w.Log.Debug("a job is requeued, since its handler still runs", "queue", j.Queue, "id", j.ID, "attempt", j.Attempt)
			u.PutBack(context.Background(), w.Clock, freeUnknownRounds+o.copies, "")
			return false
		}
		if u.Check() != nil {
			return false
		}
		j.late = true
	}
}

// awaitReturn reports whether the handler has returned in time.
func (w *Work) awaitReturn(o original) bool {
	left := o.until - w.Clock.Own()
	if left <= 0 {
		return false
	}
	returned, late := make(chan struct{}), make(chan struct{})
	if !o.ctx.runner.whenReturned(o.ctx, func() { close(returned) }) {
		return true
	}
	defer w.Clock.At(instantTime(o.until), func() { close(late) })()
	select {
	case <-returned:
		return true
	case <-late:
	case <-w.intake.Done():
	}
	return false
}
