package definitions

import (
	"cmp"
	"encoding/binary"
	"math"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/jsonc"
	"github.com/boursemq/bourse/internal/amqpnote"
	"github.com/boursemq/bourse/internal/amqpprop"
	routing "github.com/boursemq/bourse/internal/route"
)

// Earlier releases imported without the settings of this file, and the same file must still import over their result. So an exchange or a
// queue that exists without them does not get them, and neither do the queues of Read.

// givesParity reports whether a queue gets the limits and priorities that the queue of an AMQP client has.
func (c *importer) givesParity(name string) bool {
	have, exists := c.target.queues[name]
	if !exists {
		return c.amqp && c.target.b != nil && !c.exported
	}
	note := amqpnote.Parse(have.Note)
	grouped := have.GroupConcurrency != 1 || have.GroupRate != bourse.Rate{} || have.GroupMaxMessages != 0
	return (note.Imported || note.Type != "") && (have.StrictLimits || have.QuorumPriorities || grouped)
}

// groups reads the arguments with which a client sets the limits of message groups.
func (c *importer) groups(q *bourse.Queue, s *settingSources) {
	number := func(name string, minimum int64) int64 {
		s.used[name] = true
		return min(s.arguments.number(name, minimum), math.MaxInt32)
	}
	q.GroupConcurrency = int(number(amqpnote.GroupConcurrency, bourse.NoLimit))
	q.GroupRate.Deliveries = int(number(amqpnote.GroupRate, 1))
	q.GroupRate.Per = time.Duration(number(amqpnote.GroupRatePeriod, 1)) * time.Millisecond
	s.used[amqpnote.GroupMaxLength] = true
	q.GroupMaxMessages = s.arguments.number(amqpnote.GroupMaxLength, 1)
}

// exchangeParity sets Delayed, and what a ConsistentHash exchange hashes.
func (c *importer) exchangeParity(e *bourse.Exchange, s *settingSources) {
	have, exists := c.target.exchanges[e.Name]
	e.Delayed = have.Delayed || !exists && isDelayed(*e) && (c.target.b != nil || c.exported)
	if e.Kind != bourse.ConsistentHash {
		return
	}
	s.used["hash-header"] = true
	s.used["hash-property"] = true
	hashing := routing.Exchange{
		Name: e.Name, Kind: routing.ConsistentHash,
		HashHeader: s.arguments.text("hash-header"), HashProperty: s.arguments.text("hash-property"),
	}
	setting := "hash-header"
	if hashing.HashHeader == "" {
		setting = "hash-property"
	}
	switch err := hashing.Validate(); {
	case hashing.ParityField() == "":
	case err != nil:
		c.omit("exchange", e.Name, setting, "left out, so the routing key is hashed: it %s", err.Reason)
	case have.HashHeader != "" || have.HashProperty != "" || !exists && c.keepsFlags():
		e.HashHeader = hashing.HashHeader
		e.HashProperty = hashing.HashProperty
	default:
		c.omit("exchange", e.Name, setting, "left out, so the routing key is hashed: %s", c.whyNoFlag("exchange", exists))
	}
}

func weightOf(b bourse.Binding) int { return cmp.Or(b.Weight, 1) * cmp.Or(b.WeightFactor, 1) }

// factorWeights gives the weights above MaxWeight the form that they have in the bindings of AMQP clients.
func (c *importer) factorWeights() {
	for i, b := range c.bindings {
		if b.Weight > bourse.MaxWeight {
			c.bindings[i].Weight = 1
			c.bindings[i].WeightFactor = b.Weight
		}
	}
}

// decodeOpaque is decodeHeader for a list or an object.
func decodeOpaque(v jsonc.Value) (any, bool) {
	encoded, ok := appendField(nil, v)
	if !ok {
		return nil, false
	}
	return amqpprop.Opaque(encoded[0], encoded[1+4:]), true
}

// appendField appends a JSON value with the AMQP type that RabbitMQ's import gives it.
func appendField(dst []byte, v jsonc.Value) (_ []byte, ok bool) {
	long := func(typ byte, data []byte) []byte {
		return append(binary.BigEndian.AppendUint32(append(dst, typ), uint32(len(data))), data...)
	}
	var inner []byte
	if v.Kind() == jsonc.List {
		for entry := range v.Entries() {
			inner, ok = appendField(inner, entry)
			if !ok {
				return nil, false
			}
		}
		return long('A', inner), true
	}
	if v.Kind() == jsonc.Object {
		for name, member := range v.Members() {
			inner, ok = appendField(append(append(inner, byte(len(name))), name...), member)
			if !ok || len(name) > bourse.MaxNameBytes || len(inner) > bourse.MaxHeaderBytes {
				return nil, false
			}
		}
		return long('F', inner), true
	}
	value, ok := decodeHeader(v)
	switch value := value.(type) {
	case string:
		return long('S', []byte(value)), ok
	case int64:
		return binary.BigEndian.AppendUint64(append(dst, 'l'), uint64(value)), ok
	case float64:
		return binary.BigEndian.AppendUint64(append(dst, 'd'), math.Float64bits(value)), ok
	case bool:
		if value {
			return append(dst, 't', 1), ok
		}
		return append(dst, 't', 0), ok
	}
	return append(dst, 'V'), ok
}
