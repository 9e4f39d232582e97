package bourse

import (
	"context"
	"runtime/debug"

	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/machine"
)

// call runs the handler, and makes a result of its error. A panic is a failure, also one in a method of that error. If
// the handler ends its goroutine call does not return, and r stays as it was.
func (w *work) call(ctx context.Context, d *Delivery, j *job, r *result) {
	var err error
	returned := false
	defer func() {
		p := recover()
		switch {
		case p != nil:
			r.note = "panic: " + guard.Printed(p)
			if err != nil {
				r.note += ", in the error that the handler returned: " + guard.Typed(err)
			}
			w.b.log.Error("a handler panicked",
				"queue", j.queue, "id", j.id, "attempt", j.attempt, "err", r.note, "stack", string(debug.Stack()))
		case !returned:
			w.b.log.Error("a handler ended its goroutine", "queue", j.queue, "id", j.id, "attempt", j.attempt)
		}
	}()
	if err = w.h(ctx, d); err == nil {
		*r = result{verdict: machine.VerdictAck}
	} else {
		r.classify(err)
		r.note = err.Error() // last: if Error panics, the verdict still holds
		if guard.NilPointer(err) {
			w.hollow.Do(func() {
				w.b.log.Warn("a handler returned a nil pointer as its error, which counts as a failure: return nil itself",
					"queue", j.queue, "id", j.id, "attempt", j.attempt, "err", guard.Typed(err))
			})
		}
		r.stopped = w.stopped(r, err)
	}
	returned = true
}
