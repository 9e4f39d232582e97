package route

import (
	"strconv"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
)

// Extended routing is hashing a header or a property, delayed exchanges, weight factors, and variants of bindings.

// HashOrDelayField returns the name of a field of d that needs machine.RulesAMQPParity, or "" if none is set.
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

// HasExtendedRouting reports whether an exchange or a binding has a field that came with machine.RulesAMQPParity.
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
