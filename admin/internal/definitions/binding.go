package definitions

import (
	"cmp"
	"encoding/json"
	"math"
	"strconv"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/jsonc"
	routing "github.com/boursemq/bourse/internal/route"
)

// bindingName is the name of a binding in an Omission.
func bindingName(b bourse.Binding) string {
	name := b.Exchange + " -> " + b.Queue + b.Destination
	if b.Key != "" {
		name += " (" + b.Key + ")"
	}
	return name
}

func bindingEnds(b bourse.Binding) [3]string {
	return [3]string{b.Exchange, b.Queue, b.Destination}
}

// binding imports a binding whose ends are in the file or in the broker.
func (c *importer) binding(t table) {
	b, target := bourse.Binding{Exchange: t.required("source"), Key: t.text("routing_key")}, t.required("destination")
	typ, exists, inFile := t.required("destination_type"), false, false
	switch typ {
	case "queue":
		exists = c.hasQueue(target)
		b.Queue = target
		inFile = c.isQueue[target]
	case "exchange":
		c.builtIn(target)
		exists = c.hasExchange(target)
		b.Destination = target
		_, inFile = c.kinds[target]
	default:
		t.fail("destination_type", "queue or exchange")
	}
	name := bindingName(b)
	if b.Exchange == "" {
		if b.Key != b.Queue || b.Queue == "" {
			c.omit("binding", name, "", "left out: the default exchange routes by queue name, and takes no other bindings")
		}
		return
	}
	if !exists {
		c.lacksEnd(t, name, bindingEnd{typ, target})
		return
	}
	if inFile || !c.hasExchange(b.Exchange) {
		c.builtIn(b.Exchange)
	}
	kind, ok := c.kind(b.Exchange)
	if !ok {
		c.lacksEnd(t, name, bindingEnd{"exchange", b.Exchange})
		return
	}
	c.unknownFields("binding", name, t, "source", "vhost", "destination", "destination_type", "routing_key", "arguments", exactField)
	c.addBinding(t, b, kind)
}

// addBinding completes b for an exchange of the given kind.
func (c *importer) addBinding(t table, b bourse.Binding, kind bourse.ExchangeKind) {
	name, arguments := bindingName(b), t.table("arguments")
	if routing.ExchangeKind(kind).HasVariants() {
		b.Headers = c.variant(arguments)
	}
	for _, key := range arguments.keys() {
		if kind != bourse.HeadersMatch {
			if key != routing.VariantHeader || b.Headers == nil {
				c.omit("binding", name, settingName(key), "left out: only a headers exchange looks at arguments")
			}
			continue
		}
		value, ok := decodeHeader(arguments.values[key])
		if !ok && (c.amqp || c.forServer) {
			value, ok = decodeOpaque(arguments.values[key])
		}
		if !ok {
			c.err = cmp.Or(c.err, invalid(t.path, "matches %.255q with a list, a table or too large a number: remove that argument or "+
				"the binding; an import with the option amqp accepts lists and tables", key))
			return
		}
		if b.Headers == nil {
			b.Headers = map[string]any{}
		}
		b.Headers[key] = value
	}
	weight := 0
	if kind == bourse.ConsistentHash {
		n, err := strconv.ParseInt(b.Key, 10, 32)
		if err != nil || n < 1 {
			t.fail("routing_key", "the weight, a number from 1")
			return
		}
		b.Key = ""
		weight = int(n)
	}
	if err := routing.Binding(b).Validate(); err != nil {
		c.err = cmp.Or(c.err, invalid(t.path, "is invalid, so correct or remove it: %s %s", err.Field, err.Reason))
		return
	}
	b.Weight = weight
	if weight > 0 {
		if c.hashBound[bindingEnds(b)] {
			c.omit("binding", bindingName(b), "", "left out with its weight %d: RabbitMQ counts one binding of a target", weight)
			return
		}
		c.hashBound[bindingEnds(b)] = true
	}
	parts := c.exactBindings(t, b)
	if c.forClients() && kind != bourse.HeadersMatch && !t.has(exactField) {
		parts[0].Note = storedNote((&settingSources{arguments: arguments}).noteOfUnused())
	}
	c.bindings = append(c.bindings, parts...)
}

// variant returns the Headers that a binding with these arguments gets from an AMQP client, so that the client can remove it.
func (c *importer) variant(arguments table) map[string]any {
	values := map[string]any{}
	for _, key := range arguments.keys() {
		value, ok := decodeHeader(arguments.values[key])
		if !ok {
			value, ok = decodeOpaque(arguments.values[key])
		}
		if !ok {
			return nil
		}
		values[key] = value
	}
	forClients := c.forServer || c.amqp && c.target.b != nil
	if len(values) == 0 || len(values) > bourse.MaxHeaders || !forClients && !routing.IsVariant(values) {
		return nil
	}
	return routing.Variant(values)
}

// decodeHeader returns a JSON value as the value of a header.
func decodeHeader(v jsonc.Value) (any, bool) {
	switch v.Kind() {
	case jsonc.Null:
		return nil, true
	case jsonc.String:
		return v.Text(), true
	case jsonc.Bool:
		return string(v) == "true", true
	case jsonc.Number:
		number := json.Number(v)
		if n, err := number.Int64(); err == nil {
			return n, true
		}
		x, err := number.Float64()
		return x, err == nil && strings.ContainsAny(string(number), ".eE")
	case jsonc.List, jsonc.Object:
	}
	return nil, false
}

// factorWeights gives the weights above MaxWeight the form that they have in the bindings of AMQP clients. An existing exchange may have
// scaled weights from an earlier import, so it needs to have one of these bindings in that form already.
func (c *importer) factorWeights() {
	factored, tooHigh := map[string]bool{}, map[string]bool{}
	for _, b := range c.bindings {
		if b.Weight > bourse.MaxWeight {
			_, exists := c.target.exchanges[b.Exchange]
			factored[b.Exchange] = factored[b.Exchange] || c.forClients() && !exists || c.target.factored[bindingEnds(b)]
			tooHigh[b.Exchange] = tooHigh[b.Exchange] || b.Weight > bourse.MaxWeightFactor
		}
	}
	for i, b := range c.bindings {
		if b.Weight > bourse.MaxWeight && (c.forServer || factored[b.Exchange] && !tooHigh[b.Exchange]) {
			c.bindings[i].Weight = 1
			c.bindings[i].WeightFactor = b.Weight
		}
	}
}

// scaleWeights brings the weights of each ConsistentHash exchange under MaxWeight, and keeps their proportions.
func (c *importer) scaleWeights() {
	highest, noted := map[string]int{}, map[string]bool{}
	for _, b := range c.bindings {
		highest[b.Exchange] = max(highest[b.Exchange], b.Weight)
	}
	for i, b := range c.bindings {
		top := highest[b.Exchange]
		if top <= bourse.MaxWeight {
			continue
		}
		c.bindings[i].Weight = max(1, int(math.Round(float64(b.Weight)*bourse.MaxWeight/float64(top))))
		if !noted[b.Exchange] {
			noted[b.Exchange] = true
			c.omit("exchange", b.Exchange, "weights", "scaled so that the highest is %d, which is the limit", bourse.MaxWeight)
		}
	}
}

func weightOf(b bourse.Binding) int { return cmp.Or(b.Weight, 1) * cmp.Or(b.WeightFactor, 1) }
