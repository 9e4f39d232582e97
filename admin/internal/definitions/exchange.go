package definitions

import (
	"fmt"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/jsonc"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
	routing "github.com/boursemq/bourse/internal/route"
)

// rabbitTypes are RabbitMQ's names of the kinds of exchange.
var rabbitTypes = [...]string{
	bourse.Direct: "direct", bourse.Fanout: "fanout", bourse.Topic: "topic", bourse.HeadersMatch: "headers",
	bourse.ConsistentHash: "x-consistent-hash",
}

// rabbitBuiltIn lists the exchanges that every virtual host has. They never appear in a file.
var rabbitBuiltIn = map[string]bourse.ExchangeKind{
	"amq.direct": bourse.Direct, "amq.fanout": bourse.Fanout, "amq.topic": bourse.Topic, "amq.headers": bourse.HeadersMatch,
	"amq.match": bourse.HeadersMatch,
}

// serverExchangePrefix begins the names of the exchanges to which the server itself publishes.
const serverExchangePrefix = "amq.rabbitmq."

// builtIn declares one of RabbitMQ's own exchanges, if name is one. They are declared only where something refers to them.
func (c *importer) builtIn(name string) {
	kind, ok := rabbitBuiltIn[name]
	if _, declared := c.kinds[name]; !ok || declared {
		return
	}
	if e, ok := c.target.exchanges[name]; ok && c.exported && e.Kind == kind { // An export cannot express its Alternate, so it is kept.
		c.exchanges = append(c.exchanges, e)
		c.kinds[name] = kind
		return
	}
	c.exchange(c.table(name, jsonc.Value(fmt.Sprintf(`{"name":%q,"type":%q}`, name, rabbitTypes[kind]))))
}

func (c *importer) exchange(t table) {
	name, typ, arguments := t.required("name"), t.required("type"), t.table("arguments")
	c.namedExchanges[name] = true
	if name == "" {
		if typ != "direct" || len(arguments.values) > 0 {
			c.omit("exchange", "", "", "left out: the default exchange, which has no name, cannot have another type or arguments")
		}
		return
	}
	if strings.HasPrefix(name, serverExchangePrefix) {
		c.omit("server exchange", name, "", "left out: only RabbitMQ itself publishes there")
		return
	}
	if err := routing.ValidateExchangeName("its name", name); err != nil {
		c.omit("exchange", name, "", "left out: %s %s", err.Field, err.Reason)
		c.remedies[bindingEnd{"exchange", name}] = remedyName
		return
	}
	delayed := typ == amqpnote.Delayed
	if delayed {
		typ = arguments.required("x-delayed-type")
	}
	kind := slices.Index(rabbitTypes[:], typ)
	if kind < 0 {
		c.omit("exchange", name, "", "left out: there is no exchange of type %.255q", typ)
		c.remedies[bindingEnd{"exchange", name}] = remedyExchangeType
		return
	}
	e, s := bourse.Exchange{Name: name, Kind: bourse.ExchangeKind(kind)}, c.settings("exchange", name, arguments)
	s.used["x-delayed-type"] = delayed
	s.used["hash-header"] = e.Kind == bourse.ConsistentHash
	s.used["hash-property"] = e.Kind == bourse.ConsistentHash
	e.Alternate, _ = s.first("alternate-exchange")
	if err := routing.ValidateKey("it", e.Alternate); err != nil {
		e.Alternate = ""
		c.omit("exchange", name, "alternate-exchange", "left out: it %s", err.Reason)
	}
	e.Transient = !t.flag("durable", true)
	e.AutoDelete = t.flag("auto_delete", false)
	e.Internal = t.flag("internal", false)
	e.Note = c.exchangeNote(t, s, delayed)
	c.adaptExchange(&e, delayed)
	c.delayAndHashing(&e, s)
	if e.Transient && !c.target.cluster {
		c.omit("exchange", name, "durable", "imported as Transient: it is gone with its bindings when the broker closes, "+
			"so declare them at each start")
	}
	if isDelayed(e) && !e.Delayed {
		c.omit("exchange", name, "type", "imported, but x-delay works only for direct publishes of AMQP clients until a listener starts")
	}
	c.unused("exchange", name, s)
	c.unknownFields("exchange", name, t, "name", "vhost", "type", "durable", "auto_delete", "internal", "arguments", exactField)
	c.exchanges = append(c.exchanges, e)
	c.kinds[name] = e.Kind
}

// adaptExchange clears the flags that the import does not keep, unless the existing exchange already has them. An import that keeps flags
// must still succeed over the result of one that did not. An existing exchange with a flag or a note cannot be such a result, so Declare
// rejects any difference from it.
func (c *importer) adaptExchange(e *bourse.Exchange, delayed bool) {
	have, exists := c.target.exchanges[e.Name]
	if exists {
		e.Note = have.Note
	}
	switch {
	case delayed && !isDelayed(*e):
		c.omit("exchange", e.Name, "type", "imported as %s, so the header x-delay has no effect (in Go set Message.Delay): %s",
			rabbitTypes[e.Kind], c.whyNoFlag("exchange", exists))
	case !delayed && isDelayed(*e):
		c.omit("exchange", e.Name, "type", "left out: the exchange exists as %s; delete the exchange to change that",
			amqpnote.Delayed)
	}
	if c.keepsFlags() && (!exists || have.Transient || have.AutoDelete || have.Internal || have.Note != "") {
		return
	}
	leaveOut := func(flag *bool, has bool, setting, effect string) {
		if *flag && !has {
			*flag = false
			c.omit("exchange", e.Name, setting, "%s: %s", effect, c.whyNoFlag("exchange", exists))
		}
	}
	leaveOut(&e.Transient, have.Transient, "durable", "imported as durable")
	leaveOut(&e.AutoDelete, have.AutoDelete, "auto_delete", "left out, so the exchange stays until it is deleted")
	leaveOut(&e.Internal, have.Internal, "internal", "left out, so the exchange accepts publishes")
}

// delayAndHashing sets Delayed, and what a ConsistentHash exchange hashes.
func (c *importer) delayAndHashing(e *bourse.Exchange, s *settingSources) {
	have, exists := c.target.exchanges[e.Name]
	e.Delayed = have.Delayed || !exists && isDelayed(*e) && (c.target.b != nil || c.exported)
	if e.Kind != bourse.ConsistentHash {
		return
	}
	hashing := routing.Exchange{
		Name: e.Name, Kind: routing.ConsistentHash,
		HashHeader: s.arguments.text("hash-header"), HashProperty: s.arguments.text("hash-property"),
	}
	setting := "hash-header"
	if hashing.HashHeader == "" {
		setting = "hash-property"
	}
	switch err := hashing.Validate(); {
	case hashing.HashOrDelayField() == "":
	case err != nil:
		c.omit("exchange", e.Name, setting, "left out, so the routing key is hashed: it %s", err.Reason)
	case have.HashHeader != "" || have.HashProperty != "" || !exists && c.keepsFlags():
		e.HashHeader = hashing.HashHeader
		e.HashProperty = hashing.HashProperty
	default:
		c.omit("exchange", e.Name, setting, "left out, so the routing key is hashed: %s", c.whyNoFlag("exchange", exists))
	}
}
