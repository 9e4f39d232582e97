package bourse

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime/debug"

	"github.com/boursemq/bourse/internal/machine"
)

// Code of the user can panic wherever it is called: in a handler, in a method of the error that a handler returns, in a
// filter, or in a context of the user's own type. The functions here convert such a panic to an error, and inspect
// returned values under the same protection.

// protected calls f, which runs code of the user. A panic is logged with its stack, and returned as an error of plain
// text. what names that code. If f ends its goroutine protected does not return.
func (b *Broker) protected(what, queue, id string, f func()) (err error) {
	defer func() {
		if p := recover(); p != nil {
			text, stack := printed(p), string(debug.Stack())
			b.log.Error(what+" panicked", "queue", queue, "id", id, "err", text, "stack", stack)
			err = errorf("%s panicked: %s", what, text)
		}
	}()
	f()
	return nil
}

// printed returns the value of a panic as text. Package fmt handles a panic in a method of the value, but not one in
// the methods of the value of that panic.
func printed(p any) (text string) {
	defer func() {
		if recover() != nil {
			text = typed(p)
		}
	}()
	return fmt.Sprint(p)
}

// typed names the type of v, and says whether v is a nil pointer. A nil pointer in an error interface is not nil, which
// is easy to overlook.
func typed(v any) string {
	if nilPointer(v) {
		return fmt.Sprintf("a nil %T", v)
	}
	return fmt.Sprintf("a %T", v)
}

func nilPointer(v any) bool {
	r := reflect.ValueOf(v)
	return r.Kind() == reflect.Pointer && r.IsNil()
}

// shielded wraps a context of the user. Its methods are called on goroutines of the broker and of package context,
// where a panic would end the program.
type shielded struct {
	context.Context
	b *Broker
}

// shield wraps ctx without calling any of its methods. ctx may be nil.
func (b *Broker) shield(ctx context.Context) context.Context {
	if ctx == nil {
		return nil
	}
	return shielded{ctx, b}
}

// Done implements context.Context. If the user's method panics, the panic is logged and the context never ends.
func (c shielded) Done() (done <-chan struct{}) {
	_ = c.b.protected("Done of a context", "", "", func() { done = c.Context.Done() })
	return done
}

// Err implements context.Context.
func (c shielded) Err() error {
	ended, late := false, false
	if c.b.protected("Err of a context", "", "", func() {
		err := c.Context.Err()
		ended, late = err != nil, errors.Is(err, context.DeadlineExceeded)
	}) != nil {
		select {
		case <-c.Done():
			ended = true
		default:
		}
	}
	switch {
	case !ended:
		return nil
	case late:
		return context.DeadlineExceeded
	}
	return context.Canceled
}

// Value implements context.Context.
func (c shielded) Value(key any) (v any) {
	_ = c.b.protected("Value of a context", "", "", func() { v = c.Context.Value(key) })
	return v
}

// call runs the handler, and makes a result of its error. A panic is a failure, also one in a method of that error. If
// the handler ends its goroutine call does not return, and r stays as it was.
func (w *work) call(ctx context.Context, d *Delivery, j *job, r *result) {
	var err error
	returned := false
	defer func() {
		p := recover()
		switch {
		case p != nil:
			r.note = "panic: " + printed(p)
			if err != nil {
				r.note += ", in the error that the handler returned: " + typed(err)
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
		if nilPointer(err) {
			w.hollow.Do(func() {
				w.b.log.Warn("a handler returned a nil pointer as its error, which counts as a failure: return nil itself",
					"queue", j.queue, "id", j.id, "attempt", j.attempt, "err", typed(err))
			})
		}
		r.stopped = w.stopped(r, err)
	}
	returned = true
}
