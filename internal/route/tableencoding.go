package route

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/wire"
)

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

// DecodeExchanges adds what AppendExchanges wrote. It returns wire.ErrMalformed for anything that could not have been declared, or is out
// of order.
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
		if before != nil && compareBinding(before, b) >= 0 || b.Weight != d.Weight || b.WeightFactor != d.WeightFactor {
			return wire.ErrMalformed
		}
		before = b
	}
	return r.Err()
}
