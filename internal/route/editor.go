package route

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
)

// Editor derives one Table from another. It copies at the first real change, so without a change the result is the original.
type Editor struct {
	*Table
	Each func() // is called for each binding that is removed with its queue or exchange
	// Kept has the AutoDelete exchanges that stay although they lose their last binding. It may be nil.
	Kept map[string]bool
	// Undelayed lists the exchanges that were Delayed, and have been removed or updated since. The caller empties it.
	Undelayed []string
	copied    bool
	own       *exchange // the exchange copied last; the next binding often belongs to the same one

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

// AddExchange adds d unless it exists. It returns a *PreconditionError if an exchange of that name has other settings, and ErrTooMany if
// there are already most exchanges.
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

// UpdateExchange gives the exchange of d's name the Alternate and Delayed of d, and returns it as it was. Errors: ErrNoExchange; a
// *PreconditionError if another field differs.
func (e *Editor) UpdateExchange(d Exchange) (before Exchange, err error) {
	have, ok := e.exchange(d.Name)
	if !ok {
		return before, noExchange(d.Name)
	}
	before = have.Exchange
	after := before
	after.Alternate = d.Alternate
	after.Delayed = d.delayedOver(before)
	if err := d.Compare(after); err != nil {
		return before, err
	}
	e.writeExchange(have).Exchange = after
	if before.Delayed && !after.Delayed {
		e.Undelayed = append(e.Undelayed, d.Name)
	}
	return before, nil
}

// CanUpdate reports whether UpdateExchange changes the field of that name.
func CanUpdate(field string) bool { return field == "Alternate" || field == "Delayed" }

// AddQueue adds a queue, or points an existing name to a new incarnation.
func (e *Editor) AddQueue(name string, id QueueID) {
	if e.Target(name) != id {
		btree.ReplaceOrInsert(e.write().queues, named[QueueID]{name, id})
	}
}

// AddBinding adds d unless it exists. It returns an *InvalidError if d does not fit the kind of its exchange, ErrNoExchange or ErrNotFound
// for an end that does not exist, and ErrTooMany if there are already most bindings.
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

// removeUnbound removes the exchanges in unbound. It loops and does not recurse, because a chain of exchanges may be thousands long.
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
	if ex.AutoDelete && btree.Len(ex.bindings) == 0 && !e.Kept[ex.Name] {
		e.unbound = append(e.unbound, ex.Name)
	}
}

func (e *Editor) removeExchange(name string) {
	ex, ok := e.exchange(name)
	if !ok {
		return
	}
	if ex.Delayed {
		e.Undelayed = append(e.Undelayed, name)
	}
	t := e.write()
	e.removeInbound(&binding{Binding: Binding{Destination: name, Weight: -1}})
	// Its bindings to itself have left inbound already, although ex may still list them. dropInbound skips those.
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
