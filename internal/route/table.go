package route

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
)

// QueueID identifies one incarnation of a queue: a queue that is deleted and declared again gets a new id. Ids rise and are never reused. 0
// is no queue.
type QueueID uint64

// Table holds the exchanges, bindings and queue names of a broker, as an immutable value. An Editor makes a new one, which shares the
// unchanged parts with the old. One change takes time logarithmic in the size of the table, plus linear in the number of targets of the key
// or exchange that it changes.
//
// Invariants, tested by Check:
//  1. Every binding leads from an existing exchange to an existing exchange, or to the present incarnation of a queue.
//  2. inbound holds exactly the bindings of all exchanges.
//  3. The index that an exchange has for matching holds exactly its bindings.
//  4. bytes is the size of all bindings.
type Table struct {
	exchanges *btree.Tree[named[*exchange]]
	queues    *btree.Tree[named[QueueID]]
	inbound   *btree.Tree[*binding] // all bindings, by target first
	bytes     int64                 // see Size
}

// named is an item of a tree that is ordered by name. It is passed by value, so that a
// lookup allocates nothing.
type named[V any] struct {
	name  string
	value V
}

// namedExchange is for functions in which a parameter hides the type exchange.
type namedExchange = named[*exchange]

func afterNamed[V any](a, b named[V]) bool { return a.name > b.name }

// NewTable returns a table with the default exchange and without queues.
func NewTable() *Table {
	t := &Table{
		exchanges: btree.New(afterNamed[*exchange]),
		queues:    btree.New(afterNamed[QueueID]),
		inbound:   btree.New(func(a, b *binding) bool { return compareInbound(a, b) > 0 }),
	}
	t.put(newExchange(Exchange{}))
	return t
}

func (t *Table) clone() *Table {
	return &Table{exchanges: btree.Clone(t.exchanges), queues: btree.Clone(t.queues), inbound: btree.Clone(t.inbound), bytes: t.bytes}
}

func (t *Table) put(ex *exchange) { btree.ReplaceOrInsert(t.exchanges, named[*exchange]{ex.Name, ex}) }

func (t *Table) exchange(name string) (*exchange, bool) {
	e, ok := btree.Find(t.exchanges, named[*exchange]{name: name})
	return e.value, ok
}

// HasExchange reports whether there is an exchange of that name.
func (t *Table) HasExchange(name string) bool {
	_, ok := t.exchange(name)
	return ok
}

// Target returns the id that AddQueue has given a name; 0: none.
func (t *Table) Target(name string) QueueID {
	q, _ := btree.Find(t.queues, named[QueueID]{name: name})
	return q.value
}

// Targets yields the names that were passed to AddQueue, in alphabetical order, each with its id.
func (t *Table) Targets(yield func(string, QueueID) bool) {
	btree.Ascend(t.queues, func(q named[QueueID]) bool { return yield(q.name, q.value) })
}

// Exchanges yields the declared exchanges in the order of their names. The default exchange is not among them.
func (t *Table) Exchanges(yield func(Exchange) bool) {
	btree.Ascend(t.exchanges, func(ex named[*exchange]) bool { return ex.name == "" || yield(ex.value.Exchange) })
}

// Bindings yields all bindings with their defaults, by exchange, target and key.
func (t *Table) Bindings(yield func(Binding) bool) {
	t.eachBinding(func(b *binding) bool {
		d := b.Binding
		d.Headers = b.headers()
		return yield(d)
	})
}

func (t *Table) eachBinding(yield func(*binding) bool) {
	for ex := range btree.All(t.exchanges) {
		for b := range btree.All(ex.value.bindings) {
			if !yield(b) {
				return
			}
		}
	}
}

// Size returns how many exchanges were declared, how many bindings there are, and how many bytes these take, encoded as by
// Binding.AppendTo.
func (t *Table) Size() (exchanges, bindings int, bytes int64) {
	return btree.Len(t.exchanges) - 1, btree.Len(t.inbound), t.bytes
}

// Kind returns the kind of an exchange, and whether it exists.
func (t *Table) Kind(exchange string) (ExchangeKind, bool) {
	ex, ok := t.exchange(exchange)
	if !ok {
		return 0, false
	}
	return ex.Kind, true
}

// Exchange returns the exchange of that name, and whether it exists.
func (t *Table) Exchange(name string) (Exchange, bool) {
	ex, ok := t.exchange(name)
	if !ok {
		return Exchange{}, false
	}
	return ex.Exchange, true
}

// NeedsAMQP reports whether an exchange or a binding has a field that came with machine.RulesAMQP.
func (t *Table) NeedsAMQP() bool {
	for d := range t.Exchanges {
		if d.needsAMQP() {
			return true
		}
	}
	for b := range btree.All(t.inbound) {
		if b.Note != "" {
			return true
		}
	}
	return false
}

// HasBinding reports whether d exists.
func (t *Table) HasBinding(d Binding) bool {
	ex, ok := t.exchange(d.Exchange)
	return ok && btree.Has(ex.bindings, newBinding(d, ex.Kind, 0))
}

// BindingsOf returns the number of bindings that lead away from an exchange; 0 if it does not exist.
func (t *Table) BindingsOf(exchange string) int {
	ex, ok := t.exchange(exchange)
	if !ok {
		return 0
	}
	return btree.Len(ex.bindings)
}

// BindingsTo counts the bindings that lead to the Queue or Destination of d, up to most.
func (t *Table) BindingsTo(d Binding, most int) (n int) {
	first := &binding{Binding: Binding{Queue: d.Queue, Destination: d.Destination, Weight: -1}}
	btree.AscendGreaterOrEqual(t.inbound, first, func(b *binding) bool {
		if !b.sameTarget(first) {
			return false
		}
		n++
		return n < most
	})
	return n
}

func noExchange(name string) error {
	return errtext.Errorf("exchange %.255q: %w", name, engine.ErrNoExchange)
}

// TooMany returns ErrTooMany for a declaration that would exceed a limit. things names what the limit counts.
func TooMany(declaration string, most int, things string) error {
	return errtext.Errorf("%s: the limit is %d %s: %w", declaration, most, things, engine.ErrTooMany)
}

// MissesExchange returns ErrNoExchange if d does not exist, a *PreconditionError if it exists with other fields, and nil if it exists as
// it is.
func (t *Table) MissesExchange(d Exchange) error {
	have, ok := t.exchange(d.Name)
	if !ok {
		return noExchange(d.Name)
	}
	return d.Compare(have.Exchange)
}

// MissesBinding returns nil if d exists. Errors: an *InvalidError if d does not fit the kind of its exchange; ErrNoExchange; ErrNotFound.
func (t *Table) MissesBinding(d Binding) error {
	ex, ok := t.exchange(d.Exchange)
	if !ok {
		return noExchange(d.Exchange)
	}
	if err := d.validateFor(ex.Kind); err != nil {
		return err
	}
	if !t.HasBinding(d) {
		return errtext.Errorf("%s: %w", d.Title(), engine.ErrNotFound)
	}
	return nil
}
