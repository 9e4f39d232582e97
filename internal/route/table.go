package route

import (
	"cmp"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/wire"
)

// QueueID is one incarnation of a queue: a queue that is deleted and declared again has
// another. Ids rise and are never used twice; 0 is none.
type QueueID uint64

// Table holds the exchanges, bindings and queue names of a broker, as an immutable value. An Editor makes a new one, which shares with
// the old what did not change. One change costs time in the logarithm of what exists, and in the number of targets of the key or exchange
// that it changes.
//
// Invariants, tested by Check:
//  1. Every binding leads from an existing exchange to an existing queue or exchange, and to the present incarnation of the queue.
//  2. The bindings of all exchanges are those in inbound.
//  3. The index that an exchange has for matching holds exactly its bindings.
//  4. bytes is the size of all bindings.
type Table struct {
	exchanges *btree.Tree[named[*exchange]]
	queues    *btree.Tree[named[QueueID]]
	inbound   *btree.Tree[*binding] // all bindings, by target first
	bytes     int64                 // see Size
}

// named is an item of a tree that is ordered by name. It is passed by value, so that a
// look-up allocates nothing.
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

// Targets yields the names of AddQueue in their order, each with its id.
func (t *Table) Targets(yield func(string, QueueID) bool) {
	btree.Ascend(t.queues, func(q named[QueueID]) bool { return yield(q.name, q.value) })
}

// Exchanges yields the declared exchanges, so without the default exchange, in the order of their names.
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

// NeedsAMQP reports whether an exchange or a binding has a field that came with engine.FeatureAMQP.
func (t *Table) NeedsAMQP() bool {
	for d := range t.Exchanges {
		if d.AMQPField() != "" {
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

// TooMany returns ErrTooMany for a declaration that would be one more than there can be. things is what the limit counts.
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

// Editor makes a Table out of another. It copies at the first real change, so without one the result is the original.
type Editor struct {
	*Table
	Each   func() // is called for each binding that goes with its queue or exchange
	copied bool
	own    *exchange // the exchange that was copied last: the next binding is often of the same

	unbound []string // AutoDelete exchanges that have lost their last binding; empty between calls
}

// Edit returns an Editor of t. Only one at a time may edit a table.
func (t *Table) Edit() Editor { return Editor{Table: t, Each: func() {}} }

func (e *Editor) write() *Table {
	if !e.copied {
		e.Table = e.clone()
		e.copied = true
	}
	return e.Table
}

// writeExchange returns a copy of ex to change, which takes its place in the table.
func (e *Editor) writeExchange(ex *exchange) *exchange {
	if ex != e.own {
		e.own = ex.clone()
		e.write().put(e.own)
	}
	return e.own
}

// AddExchange adds d if it does not exist, as long as there are fewer than most. Errors: a *PreconditionError if there is another
// exchange of that name; ErrTooMany.
func (e *Editor) AddExchange(d Exchange, most int) error {
	if have, ok := e.exchange(d.Name); ok {
		return d.Compare(have.Exchange)
	}
	if btree.Len(e.exchanges)-1 >= most {
		return TooMany(d.Title(), most, "exchanges")
	}
	e.write().put(newExchange(d))
	return nil
}

// UpdateExchange gives the exchange of d's name the Alternate of d, and returns it as it was. Errors: ErrNoExchange; a *PreconditionError
// if another field differs.
func (e *Editor) UpdateExchange(d Exchange) (before Exchange, err error) {
	have, ok := e.exchange(d.Name)
	if !ok {
		return before, noExchange(d.Name)
	}
	before = have.Exchange
	after := before
	after.Alternate = d.Alternate
	if err := d.Compare(after); err != nil {
		return before, err
	}
	e.writeExchange(have).Alternate = d.Alternate
	return before, nil
}

// AddQueue adds a queue, or gives the name of one to another incarnation.
func (e *Editor) AddQueue(name string, id QueueID) {
	if e.Target(name) != id {
		btree.ReplaceOrInsert(e.write().queues, named[QueueID]{name, id})
	}
}

// AddBinding adds d if it does not exist, as long as there are fewer than most. Errors: an *InvalidError if d does not fit the kind of
// its exchange; ErrNoExchange or ErrNotFound for an end that does not exist; ErrTooMany.
func (e *Editor) AddBinding(d Binding, most int) error {
	ex, ok := e.exchange(d.Exchange)
	if !ok {
		return noExchange(d.Exchange)
	}
	if err := d.validateFor(ex.Kind); err != nil {
		return err
	}
	var id QueueID
	if d.Queue != "" {
		id = e.Target(d.Queue)
		if id == 0 {
			return errtext.Errorf("queue %q: %w", d.Queue, engine.ErrNotFound)
		}
	} else if !e.HasExchange(d.Destination) {
		return noExchange(d.Destination)
	}
	b := newBinding(d, ex.Kind, id)
	if btree.Has(ex.bindings, b) {
		return nil
	}
	if btree.Len(e.inbound) >= most {
		return TooMany(d.Title(), most, "bindings")
	}
	if ex.Kind == HeadersMatch {
		b.criteria = newCriteria(b.headers())
	}
	btree.ReplaceOrInsert(e.write().inbound, b)
	e.bytes += b.size()
	e.writeExchange(ex).add(b)
	return nil
}

// dropInbound removes b from inbound, if it is there.
func (t *Table) dropInbound(b *binding) {
	if _, ok := btree.Delete(t.inbound, b); ok {
		t.bytes -= b.size()
	}
}

// RemoveExchange removes an exchange, if it exists, with its bindings in both directions. Like RemoveQueue and RemoveBinding, it also
// removes the AutoDelete exchanges that lose their last binding.
func (e *Editor) RemoveExchange(name string) {
	e.removeExchange(name)
	e.removeUnbound()
}

// removeUnbound is a loop, because a chain of exchanges may be thousands long.
func (e *Editor) removeUnbound() {
	for i := 0; i < len(e.unbound); i++ {
		e.removeExchange(e.unbound[i])
	}
	e.unbound = nil
}

// unbind removes b from its exchange ex.
func (e *Editor) unbind(ex *exchange, b *binding) {
	e.write().dropInbound(b)
	ex = e.writeExchange(ex)
	ex.remove(b)
	if ex.AutoDelete && btree.Len(ex.bindings) == 0 {
		e.unbound = append(e.unbound, ex.Name)
	}
}

func (e *Editor) removeExchange(name string) {
	ex, ok := e.exchange(name)
	if !ok {
		return
	}
	t := e.write()
	e.removeInbound(&binding{Binding: Binding{Destination: name, Weight: -1}})
	// Its bindings to itself are gone, from inbound and perhaps from a copy of ex.
	for b := range btree.All(ex.bindings) {
		e.Each()
		t.dropInbound(b)
	}
	btree.Delete(t.exchanges, named[*exchange]{name: name})
}

// RemoveQueue removes a queue, if it exists, with the bindings to it.
func (e *Editor) RemoveQueue(name string) {
	if !btree.Has(e.queues, named[QueueID]{name: name}) {
		return
	}
	e.removeInbound(&binding{Binding: Binding{Queue: name, Weight: -1}})
	btree.Delete(e.write().queues, named[QueueID]{name: name})
	e.removeUnbound()
}

// RemoveBinding removes the binding that equals d in all fields but Note, if it exists.
func (e *Editor) RemoveBinding(d Binding) {
	ex, ok := e.exchange(d.Exchange)
	if !ok {
		return
	}
	b, ok := btree.Find(ex.bindings, newBinding(d, ex.Kind, 0))
	if !ok {
		return
	}
	e.unbind(ex, b)
	e.removeUnbound()
}

// removeInbound removes all bindings to the target of first, which sorts before them.
func (e *Editor) removeInbound(first *binding) {
	var gone []*binding
	btree.AscendGreaterOrEqual(e.write().inbound, first, func(b *binding) bool {
		if !b.sameTarget(first) {
			return false
		}
		gone = append(gone, b)
		return true
	})
	for _, b := range gone {
		e.Each()
		ex, ok := e.exchange(b.Exchange)
		invariant.Check(ok, "a binding of no exchange")
		e.unbind(ex, b)
	}
}

// AppendExchanges appends the number of exchanges, and each as Exchange.AppendTo does, in the order of their names.
func (t *Table) AppendExchanges(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(btree.Len(t.exchanges)-1))
	for d := range t.Exchanges {
		dst = d.AppendTo(dst)
	}
	return dst
}

// AppendBindings appends the number of bindings, and each as Binding.AppendTo does, in the order of Bindings.
func (t *Table) AppendBindings(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(btree.Len(t.inbound)))
	for b := range t.eachBinding {
		dst = appendBinding(dst, &b.Binding, b.identity)
	}
	return dst
}

// DecodeExchanges adds what AppendExchanges wrote. What could not have been declared, or is not in the one order, is wire.ErrMalformed.
func (e *Editor) DecodeExchanges(r *wire.Reader) error {
	last := ""
	for range r.Count(3) {
		d := DecodeExchange(r)
		if r.Err() != nil || d.Name <= last || d.Validate() != nil {
			return wire.ErrMalformed
		}
		if err := e.AddExchange(d, MaxExchanges); err != nil {
			return errtext.Errorf("%w: %w", wire.ErrMalformed, err)
		}
		last = d.Name
	}
	return r.Err()
}

// DecodeBindings is DecodeExchanges for what AppendBindings wrote.
func (e *Editor) DecodeBindings(r *wire.Reader) error {
	var before *binding
	for range r.Count(6) {
		d := DecodeBinding(r)
		if r.Err() != nil || d.Validate() != nil {
			return wire.ErrMalformed
		}
		if err := e.AddBinding(d, MaxBindings); err != nil {
			return errtext.Errorf("%w: %w", wire.ErrMalformed, err)
		}
		ex, _ := e.exchange(d.Exchange)
		b := newBinding(d, ex.Kind, 0)
		if before != nil && compareBinding(before, b) >= 0 || b.Weight != d.Weight {
			return wire.ErrMalformed
		}
		before = b
	}
	return r.Err()
}

// binding is a Binding that exists, with its defaults. Its Headers are only in identity: the caller's map may change, and a map for each
// binding would take more memory than all else.
type binding struct {
	Binding
	queue    QueueID  // the target's incarnation, 0 if the target is an exchange
	identity string   // Headers encoded: equal criteria, equal bytes
	criteria criteria // Headers prepared for matching, if it is at a HeadersMatch exchange and in a table
}

func newBinding(d Binding, kind ExchangeKind, queue QueueID) *binding {
	b := &binding{Binding: d.WithDefaults(kind), queue: queue, identity: string(AppendHeaders(nil, d.Headers))}
	b.Headers = nil
	return b
}

// headers returns the Headers of the declaration, as a new map.
func (b *binding) headers() map[string]any {
	h, err := DecodeHeaders([]byte(b.identity))
	invariant.Check(err == nil, "the headers of a binding do not decode")
	return h
}

// size returns the bytes of b in Table.Size.
func (b *binding) size() int64 {
	return int64(len(appendBinding(nil, &b.Binding, "")) - 1 + wire.UvarintLen(uint64(len(b.identity))) + len(b.identity))
}

func (b *binding) targetName() string { return cmp.Or(b.Queue, b.Destination) }

func (b *binding) sameTarget(o *binding) bool {
	return b.Queue == o.Queue && b.Destination == o.Destination
}

// compareTarget orders by target: exchanges before queues, then by name.
func (b *binding) compareTarget(o *binding) int {
	return cmp.Or(strings.Compare(b.Queue, o.Queue), strings.Compare(b.Destination, o.Destination))
}

// compareRest orders bindings of one exchange to one target.
func (b *binding) compareRest(o *binding) int {
	return cmp.Or(strings.Compare(b.Key, o.Key), strings.Compare(b.identity, o.identity), cmp.Compare(b.Weight, o.Weight))
}

// compareBinding is the order of the bindings of one exchange, and of Table.Bindings.
func compareBinding(a, b *binding) int {
	if c := cmp.Or(strings.Compare(a.Exchange, b.Exchange), a.compareTarget(b)); c != 0 {
		return c
	}
	return a.compareRest(b)
}

// compareInbound is the order of Table.inbound.
func compareInbound(a, b *binding) int {
	if c := cmp.Or(a.compareTarget(b), strings.Compare(a.Exchange, b.Exchange)); c != 0 {
		return c
	}
	return a.compareRest(b)
}
