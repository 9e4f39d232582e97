package route

import (
	"strconv"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/wire"
)

// This file has the fields of exchanges and bindings that came with engine.FeatureAMQPParity.

// ParityField returns the name of a field of d that needs engine.FeatureAMQPParity, or "" if none is set.
func (d Exchange) ParityField() string {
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

func (d Exchange) validateParity() *engine.InvalidError {
	switch p := d.HashProperty; {
	case d.HashHeader == "" && p == "":
		return nil
	case d.Kind != ConsistentHash:
		return engine.Invalid(d.ParityField(), "is set, but the exchange is of kind %v", d.Kind)
	case d.HashHeader != "" && p != "":
		return engine.Invalid("Exchange.HashProperty", "is set together with HashHeader")
	case p != "" && p != HashMessageID && p != HashCorrelationID && p != HashTimestamp:
		return engine.Invalid("Exchange.HashProperty", "is %.255q, want %s, %s or %s", p, HashMessageID, HashCorrelationID, HashTimestamp)
	}
	return ValidateKey("Exchange.HashHeader", d.HashHeader)
}

func (d Exchange) compareParity(have Exchange, f *Differences) {
	f.Add("HashHeader", strconv.Quote(have.HashHeader), strconv.Quote(d.HashHeader))
	f.Add("HashProperty", strconv.Quote(have.HashProperty), strconv.Quote(d.HashProperty))
	f.Add("Delayed", strconv.FormatBool(have.Delayed), strconv.FormatBool(d.delayedOver(have)))
}

// delayedOver returns the Delayed that d asks of the exchange have. The delayed exchanges of AMQP clients used to be marked by their Note
// alone, and programs declare those without the field.
func (d Exchange) delayedOver(have Exchange) bool {
	return d.Delayed || have.Delayed && have.Note != ""
}

// NeedsParity reports whether an exchange or a binding has a field that came with engine.FeatureAMQPParity.
func (t *Table) NeedsParity() bool {
	for d := range t.Exchanges {
		if d.ParityField() != "" {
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
		d.HashHeader = ""
		d.HashProperty = ""
		d.Delayed = false
		dst = d.AppendTo(dst)
	}
	return dst
}

// AppendEarlierBindings is AppendBindings without WeightFactor and variants. Bindings that differ only in those become one.
func (t *Table) AppendEarlierBindings(dst []byte) []byte {
	var all []byte
	var last binding
	count := uint64(0)
	for b := range t.eachBinding {
		plain := *b
		plain.WeightFactor = 0
		if t.isVariant(b) {
			plain.identity = ""
		}
		if compareBinding(&last, &plain) != 0 {
			all = appendBinding(all, &plain.Binding, plain.identity)
			count++
		}
		last = plain
	}
	return append(wire.AppendUvarint(dst, count), all...)
}
