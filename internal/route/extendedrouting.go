package route

import (
	"strconv"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/wire"
)

// Extended routing is hashing a header or a property, delayed exchanges, weight factors, and variants of bindings. A cluster or a client
// without engine.FeatureAMQPParity does not know it.

// HashOrDelayField returns the name of a field of d that needs engine.FeatureAMQPParity, or "" if none is set.
func (d Exchange) HashOrDelayField() string {
	switch {
	case d.HashHeader != "":
		return "Exchange.HashHeader"
	case d.HashProperty != "":
		return "Exchange.HashProperty"
	case d.Delayed:
		return "Exchange.Delayed"
	}
	return ""
}

func (d Exchange) validateHash() *engine.InvalidError {
	switch p := d.HashProperty; {
	case d.HashHeader == "" && p == "":
		return nil
	case d.Kind != ConsistentHash:
		return engine.Invalid(d.HashOrDelayField(), "is set, but the exchange is of kind %v", d.Kind)
	case d.HashHeader != "" && p != "":
		return engine.Invalid("Exchange.HashProperty", "is set together with HashHeader")
	case p != "" && p != HashMessageID && p != HashCorrelationID && p != HashTimestamp:
		return engine.Invalid("Exchange.HashProperty", "is %.255q, want %s, %s or %s", p, HashMessageID, HashCorrelationID, HashTimestamp)
	}
	return ValidateKey("Exchange.HashHeader", d.HashHeader)
}

func (d Exchange) compareHashAndDelay(have Exchange, f *Differences) {
	f.Add("HashHeader", strconv.Quote(have.HashHeader), strconv.Quote(d.HashHeader))
	f.Add("HashProperty", strconv.Quote(have.HashProperty), strconv.Quote(d.HashProperty))
	f.Add("Delayed", strconv.FormatBool(have.Delayed), strconv.FormatBool(d.delayedOver(have)))
}

// delayedOver returns the Delayed that d asks of the exchange have. The delayed exchanges of AMQP clients used to be marked by their Note
// alone, and programs declare those without the field.
func (d Exchange) delayedOver(have Exchange) bool {
	return d.Delayed || have.Delayed && have.Note != ""
}

// HasExtendedRouting reports whether an exchange or a binding has a field that came with engine.FeatureAMQPParity.
func (t *Table) HasExtendedRouting() bool {
	for d := range t.Exchanges {
		if d.HashOrDelayField() != "" {
			return true
		}
	}
	for b := range btree.All(t.inbound) {
		if b.WeightFactor != 0 || t.isVariant(b) {
			return true
		}
	}
	return false
}

// AppendEarlierExchanges is AppendExchanges without the fields of this file.
func (t *Table) AppendEarlierExchanges(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(btree.Len(t.exchanges)-1))
	for d := range t.Exchanges {
		dst = d.withHashAndDelayOf(Exchange{}).AppendTo(dst)
	}
	return dst
}

func (d Exchange) withHashAndDelayOf(other Exchange) Exchange {
	d.HashHeader = other.HashHeader
	d.HashProperty = other.HashProperty
	d.Delayed = other.Delayed
	return d
}

// CompleteExchange returns d with the fields that AppendEarlierExchanges leaves out of the exchange of that name and kind.
func (t *Table) CompleteExchange(d Exchange) Exchange {
	have, ok := t.Exchange(d.Name)
	if !ok || have.Kind != d.Kind || d.HashOrDelayField() != "" {
		return d
	}
	return d.withHashAndDelayOf(have)
}

// AppendEarlierBindings is AppendBindings without WeightFactor and variants. Bindings that differ only in those become one.
func (t *Table) AppendEarlierBindings(dst []byte) []byte {
	var all []byte
	count := uint64(0)
	for b := range t.eachPlainBinding {
		all = appendBinding(all, &b.Binding, b.identity)
		count++
	}
	return append(wire.AppendUvarint(dst, count), all...)
}

// EarlierNeedsAMQP is NeedsAMQP for what AppendEarlierExchanges and AppendEarlierBindings write. Of bindings that become one, only the
// first keeps its Note.
func (t *Table) EarlierNeedsAMQP() bool {
	for d := range t.Exchanges {
		if d.AMQPField() != "" {
			return true
		}
	}
	for b := range t.eachPlainBinding {
		if b.Note != "" {
			return true
		}
	}
	return false
}

func (t *Table) eachPlainBinding(yield func(binding) bool) {
	var last binding
	for b := range t.eachBinding {
		plain := t.plain(b)
		if compareBinding(&last, &plain) != 0 && !yield(plain) {
			return
		}
		last = plain
	}
}

// plain returns b without WeightFactor, and not as a variant.
func (t *Table) plain(b *binding) binding {
	plain := *b
	plain.WeightFactor = 0
	if t.isVariant(b) {
		plain.identity = ""
	}
	return plain
}

// BindingsSeenAs returns the bindings that AppendEarlierBindings writes as d. If d itself exists, it is the first.
func (t *Table) BindingsSeenAs(d Binding) (found []Binding) {
	ex, ok := t.exchange(d.Exchange)
	if !ok {
		return nil
	}
	seen := newBinding(d, ex.Kind, 0)
	btree.AscendGreaterOrEqual(ex.bindings, seen, func(b *binding) bool {
		if compareBinding(new(t.plain(b)), seen) != 0 {
			return false
		}
		whole := b.Binding
		whole.Headers = b.headers()
		found = append(found, whole)
		return true
	})
	return found
}
