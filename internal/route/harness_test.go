package route

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/wire"
)

// declarations declares queues, exchanges and bindings as the machine does, and keeps nothing else. It is an immutable value, as its Table
// is.
type declarations struct {
	*Table
	nextID QueueID
	names  []string // of the queues, by id; empty: deleted
}

// queue declares a queue.
type queue struct{ Name string }

func newDeclarations() *declarations {
	return &declarations{Table: NewTable(), nextID: 2, names: make([]string, 2)}
}

// declare makes all of ds, of which bindings come last, or none.
func (c *declarations) declare(ds []any) (*declarations, error) {
	e, next := c.Edit(), *c
	next.names = slices.Clone(c.names)
	for _, d := range ds {
		switch d := d.(type) {
		case queue:
			if !slices.Contains(next.names, d.Name) {
				e.AddQueue(d.Name, next.nextID)
				next.names = append(next.names, d.Name)
				next.nextID++
			}
		case Exchange:
			if err := d.Validate(); err != nil {
				return c, err
			}
			if err := e.AddExchange(d, MaxExchanges); err != nil {
				return c, err
			}
		}
	}
	for _, d := range ds {
		if d, ok := d.(Binding); ok {
			if err := d.Validate(); err != nil {
				return c, err
			}
			if err := e.AddBinding(d, MaxBindings); err != nil {
				return c, err
			}
		}
	}
	next.Table = e.Table
	return &next, nil
}

func (c *declarations) remove(ds ...any) *declarations {
	e, next := c.Edit(), *c
	next.names = slices.Clone(c.names)
	for _, d := range ds {
		switch d := d.(type) {
		case queue:
			e.RemoveQueue(d.Name)
			if i := slices.Index(next.names, d.Name); i > 0 {
				next.names[i] = ""
			}
		case Exchange:
			e.RemoveExchange(d.Name)
		case Binding:
			e.RemoveBinding(d)
		}
	}
	next.Table = e.Table
	return &next
}

func declared(t testing.TB, ds ...any) *declarations {
	t.Helper()
	top, err := newDeclarations().declare(ds)
	require.NoError(t, err)
	top.Check()
	return top
}

// routed returns the names of the queues that a message goes to, in the order of Route.
func routed(t testing.TB, top *declarations, exchange, key string, headers map[string]any) []string {
	t.Helper()
	ids, err := top.Route(exchange, key, headers, nil)
	require.NoError(t, err)
	names := []string{}
	for _, id := range ids {
		names = append(names, top.names[id])
	}
	return names
}

func (c *declarations) encoded() []byte { return c.AppendBindings(c.AppendExchanges(nil)) }

// decode reads what encoded wrote, where c has the queues.
func (c *declarations) decode(b []byte) (*Table, error) {
	e, r := NewTable().Edit(), wire.NewReader(b)
	for id, name := range c.names {
		if name != "" {
			e.AddQueue(name, QueueID(id))
		}
	}
	if err := e.DecodeExchanges(&r); err != nil {
		return nil, err
	}
	if err := e.DecodeBindings(&r); err != nil {
		return nil, err
	}
	return e.Table, r.Done()
}
