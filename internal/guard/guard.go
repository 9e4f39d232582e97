package guard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"runtime/debug"

	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// Guard calls user code, and logs its panics.
type Guard struct{ Log *slog.Logger }

// Call runs f, which runs the user code that what names. A panic is logged with its stack, and returned as an error that holds only text.
// If f calls runtime.Goexit, Call does not return.
func (g Guard) Call(what, queue, id string, f func()) (err error) {
	defer func() {
		if p := recover(); p != nil {
			text, stack := Printed(p), string(debug.Stack())
			g.Log.Error(what+" panicked", "queue", queue, "id", id, "err", text, "stack", stack)
			err = errtext.Errorf("%s panicked: %s", what, text)
		}
	}()
	f()
	return nil
}

// Shield wraps ctx so that a panic in one of its methods is caught and logged. It calls none of those methods itself. ctx may be nil.
func (g Guard) Shield(ctx context.Context) context.Context {
	if ctx == nil {
		return nil
	}
	return shielded{ctx, g}
}

// Printed returns the value of a panic as text, clipped so that a huge value cannot flood the log. Package fmt survives a panic in a
// method of the value, but not a second one while it prints the first.
func Printed(p any) (text string) {
	defer func() {
		if recover() != nil {
			text = Typed(p)
		}
	}()
	return model.ClipLongError(fmt.Sprint(p))
}

// Typed names the type of v, and says whether v is a nil pointer. A nil pointer in an error interface is not nil, which is easy to
// overlook.
func Typed(v any) string {
	if NilPointer(v) {
		return fmt.Sprintf("a nil %T", v)
	}
	return fmt.Sprintf("a %T", v)
}

// NilPointer reports whether v holds a nil pointer.
func NilPointer(v any) bool {
	r := reflect.ValueOf(v)
	return r.Kind() == reflect.Pointer && r.IsNil()
}

// shielded wraps a user's context. Its methods are called on goroutines of the broker and of package context, where a panic would end the
// program.
type shielded struct {
	context.Context
	g Guard
}

// Done returns nil if the user's method panics, so the context never ends.
func (c shielded) Done() (done <-chan struct{}) {
	_ = c.g.Call("Done of a context", "", "", func() { done = c.Context.Done() })
	return done
}

func (c shielded) Err() error {
	ended, late := false, false
	if c.g.Call("Err of a context", "", "", func() {
		err := c.Context.Err()
		ended = err != nil
		late = errors.Is(err, context.DeadlineExceeded)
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

func (c shielded) Value(key any) (v any) {
	_ = c.g.Call("Value of a context", "", "", func() { v = c.Context.Value(key) })
	return v
}
