package amqp

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// arguments reads the argument table of a method. It keeps the first error, which finish returns.
type arguments struct {
	table frame.Table
	of    resource
	read  []string
	note  amqpnote.Note // records the arguments that have no effect
	err   error
}

func (a *arguments) refuse(name, format string, args ...any) {
	a.err = cmp.Or(a.err, refuse(preconditionFailed, "invalid arg '%s' for %v: %s", name, a.of, fmt.Sprintf(format, args...)))
}

// get treats void as absent, since some clients send it for an option that is not set.
func (a *arguments) get(name string) (frame.Value, bool) {
	a.read = append(a.read, name)
	v, ok := a.table.Get(name)
	return v, ok && v.Type != 'V'
}

func (a *arguments) text(name string) (string, bool) {
	v, ok := a.get(name)
	if ok && v.Type != 'S' {
		a.refuse(name, "not a string")
	}
	return v.Text(), ok
}

func (a *arguments) number(name string, lowest, highest int64) (int64, bool) {
	v, ok := a.get(name)
	n, isInt := v.Int()
	if ok && (!isInt || n < lowest || n > highest) {
		a.refuse(name, "not an integer from %d to %d", lowest, highest)
		return 0, false
	}
	return n, ok
}

// finish returns the first error. RabbitMQ accepts unknown arguments, so these are only logged and recorded in the note.
func (a *arguments) finish(s *Server) error {
	for name, v := range a.table.All() {
		if a.err == nil && !slices.Contains(a.read, string(name)) {
			a.note.AddArgument(string(name), scalarOf(v))
			s.warnOnce("an AMQP argument has no effect", string(name), a.of)
		}
	}
	return a.err
}

// scalarOf returns v as an int64, a bool or a string. A value of another type stays as it is.
func scalarOf(v frame.Value) any {
	switch n, isInt := v.Int(); {
	case isInt:
		return n
	case v.Type == 't':
		return v.True()
	case v.Type == 'S':
		return v.Text()
	}
	return v
}
