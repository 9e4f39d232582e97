package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/jsonc"
	"github.com/boursemq/bourse/internal/amqpnote"
	routing "github.com/boursemq/bourse/internal/route"
)

// rabbitImport converts one virtual host.
type rabbitImport struct {
	*rabbitFile
	*rabbitNotes
	into                rabbitTarget
	amqp                bool // DefinitionsOptions.AMQP
	vhost               string
	defaultType         string // of queues that name none; may be empty
	policies, operators []*rabbitPolicy
	policySize          int  // see maxPolicySize
	trial               bool // see the method scratch

	exchanges      []bourse.Exchange
	kinds          map[string]bourse.ExchangeKind // of exchanges
	namedExchanges map[string]bool                // in the file, imported or not
	queues         []bourse.Queue
	isQueue        map[string]bool
	namedQueues    map[string]bool // in the file, imported or not
	bindings       []bourse.Binding
	weighed        map[[3]string]bool // the ends of the bindings of ConsistentHash exchanges
	unlimited      int                // queues that have no delivery limit in RabbitMQ
	prioritized    int                // quorum queues that have priorities in RabbitMQ, and none here
}

// rabbitTarget is the broker that a file is read for, and what it has. The zero value stands for no broker.
type rabbitTarget struct {
	b         *bourse.Broker
	cluster   bool
	exchanges map[string]bourse.Exchange
	queues    map[string]bourse.Queue
	members   int // of the cluster; 0 for a single process
}

func newRabbitTarget(b *bourse.Broker) rabbitTarget {
	c := b.Stats().Cluster
	into := rabbitTarget{
		b: b, cluster: c.Node != 0, exchanges: map[string]bourse.Exchange{}, queues: map[string]bourse.Queue{},
		members: len(c.Members),
	}
	for _, d := range b.Declarations() {
		switch d := d.(type) {
		case bourse.Exchange:
			into.exchanges[d.Name] = d
		case bourse.Queue:
			into.queues[d.Name] = d
		}
	}
	return into
}

func (t *rabbitTarget) hasQueue(name string) bool {
	_, ok := t.queues[name]
	return ok
}

// rabbitTypes are RabbitMQ's names of the kinds of exchange.
var rabbitTypes = [...]string{
	bourse.Direct: "direct", bourse.Fanout: "fanout", bourse.Topic: "topic", bourse.HeadersMatch: "headers",
	bourse.ConsistentHash: "x-consistent-hash",
}

// rabbitBuiltIn are the exchanges that every virtual host has, and no file.
var rabbitBuiltIn = map[string]bourse.ExchangeKind{
	"amq.direct": bourse.Direct, "amq.fanout": bourse.Fanout, "amq.topic": bourse.Topic, "amq.headers": bourse.HeadersMatch,
	"amq.match": bourse.HeadersMatch,
}

// rabbitOwn begins the names of the exchanges to which the server itself publishes.
const rabbitOwn = "amq.rabbitmq."

func (f *rabbitFile) convert(o DefinitionsOptions, into rabbitTarget) (Definitions, error) {
	vhost, sizes, err := f.chooseHost(o.VHost)
	err = cmp.Or(f.err, err)
	if err != nil {
		return Definitions{}, err
	}
	c := &rabbitImport{
		rabbitFile: f, rabbitNotes: f.notes, into: into, vhost: vhost, kinds: map[string]bourse.ExchangeKind{}, isQueue: map[string]bool{},
		namedExchanges: map[string]bool{}, namedQueues: map[string]bool{}, weighed: map[[3]string]bool{}, amqp: o.AMQP,
	}
	if err := cmp.Or(c.tooMany("exchanges", bourse.MaxExchanges), c.tooMany("queues", bourse.MaxQueues),
		c.tooMany("bindings", bourse.MaxBindings), c.tooMany("policies", MaxPolicies)); err != nil {
		return Definitions{}, err
	}
	c.readHost()
	c.readPolicies()
	for t := range c.own("exchanges") {
		c.exchange(t)
	}
	for t := range c.own("queues") {
		c.queue(t)
	}
	for t := range c.own("bindings") {
		c.binding(t)
	}
	c.scaleWeights()
	c.followReferences()
	c.reportQueues()
	c.reportPolicies()
	c.reportRest(sizes)
	if c.err != nil {
		return Definitions{}, c.err
	}
	d := Definitions{VHost: vhost, Omissions: c.all()}
	d.Declarations = rabbitAppend(rabbitAppend(rabbitAppend(nil, c.exchanges), c.queues), c.bindings)
	return d, nil
}

// tooMany refuses a list that has more than most entries in the virtual host.
func (c *rabbitImport) tooMany(list string, most int) error {
	if len(c.lists[list]) <= most {
		return nil
	}
	n := 0
	for range c.own(list) {
		n++
	}
	if n <= most {
		return nil
	}
	return rabbitInvalid(list, "are %d, the limit is %d", n, most)
}

// scratch returns a copy of c for a trial conversion of a queue, which adds no notes to c and counts no policy as applied.
func (c *rabbitImport) scratch() *rabbitImport {
	trial := *c
	trial.rabbitNotes = &rabbitNotes{}
	trial.trial = true
	return &trial
}

func rabbitAppend[T bourse.Declaration](all []bourse.Declaration, more []T) []bourse.Declaration {
	for _, d := range more {
		all = append(all, d)
	}
	return all
}

// kind returns the kind of an exchange that the file declares or the broker has.
func (c *rabbitImport) kind(exchange string) (bourse.ExchangeKind, bool) {
	if kind, ok := c.kinds[exchange]; ok {
		return kind, true
	}
	e, ok := c.into.exchanges[exchange]
	return e.Kind, ok
}

func (c *rabbitImport) hasExchange(name string) bool {
	_, ok := c.kind(name)
	return ok
}

func (c *rabbitImport) hasQueue(name string) bool { return c.isQueue[name] || c.into.hasQueue(name) }

// missing says why an exchange or a queue does not exist after the import.
func (c *rabbitImport) missing(kind, name string) string {
	where := "not in the file"
	if c.into.b != nil {
		where = "neither in the file nor in the broker"
	}
	switch {
	case kind == "queue" && !c.namedQueues[name]:
		return fmt.Sprintf("queue %.255q is %s", name, where)
	case kind == "exchange" && !c.namedExchanges[name] && !strings.HasPrefix(name, rabbitOwn):
		return fmt.Sprintf("exchange %.255q is %s (rabbitmqctl omits internal exchanges, the management UI does not)", name, where)
	}
	return fmt.Sprintf("%s %.255q is not imported", kind, name)
}

// followReferences declares the built-in exchanges that serve as dead-letter or alternate exchanges, and lists the references that
// lead nowhere. An export that returns to its own broker declares none, since that would change the broker.
func (c *rabbitImport) followReferences() {
	const parked = "imported, but %s; until it is declared, dead letters go to " + bourse.ParkingQueue
	for _, q := range c.queues {
		to := q.DeadLetter
		if !c.exported || !c.into.hasQueue(q.Name) {
			c.builtIn(to.Exchange)
		}
		switch {
		case to.Exchange != "" && !c.hasExchange(to.Exchange):
			c.omit("queue", q.Name, "dead-letter-exchange", parked, c.missing("exchange", to.Exchange))
		case to.Exchange == "" && to.RoutingKey != "" && to.RoutingKey != bourse.ParkingQueue && !c.hasQueue(to.RoutingKey):
			c.omit("queue", q.Name, "dead-letter-routing-key", parked, c.missing("queue", to.RoutingKey))
		}
	}
	for i := 0; i < len(c.exchanges); i++ { // builtIn appends
		e := c.exchanges[i]
		if _, existed := c.into.exchanges[e.Name]; !c.exported || !existed {
			c.builtIn(e.Alternate)
		}
		if e.Alternate != "" && !c.hasExchange(e.Alternate) {
			c.omit("exchange", e.Name, "alternate-exchange", "imported, but %s; until it is declared, unroutable messages stay unroutable",
				c.missing("exchange", e.Alternate))
		}
	}
}

// builtIn declares one of RabbitMQ's own exchanges, if name is one. They are declared only where something refers to them.
func (c *rabbitImport) builtIn(name string) {
	kind, ok := rabbitBuiltIn[name]
	if _, declared := c.kinds[name]; !ok || declared {
		return
	}
	if e, ok := c.into.exchanges[name]; ok && c.exported && e.Kind == kind { // an export cannot hold its Alternate
		c.exchanges = append(c.exchanges, e)
		c.kinds[name] = kind
		return
	}
	c.exchange(c.table(name, jsonc.Value(fmt.Sprintf(`{"name":%q,"type":%q}`, name, rabbitTypes[kind]))))
}

func (c *rabbitImport) exchange(t rabbitTable) {
	name, typ, arguments := t.required("name"), t.required("type"), t.table("arguments")
	c.namedExchanges[name] = true
	if name == "" {
		if typ != "direct" || len(arguments.values) > 0 {
			c.omit("exchange", "", "", "left out: the default exchange, which has no name, cannot have another type or arguments")
		}
		return
	}
	if strings.HasPrefix(name, rabbitOwn) {
		c.omit("server exchange", name, "", "left out: only RabbitMQ itself publishes there")
		return
	}
	if err := routing.ValidateExchangeName("its name", name); err != nil {
		c.omit("exchange", name, "", "left out: %s %s", err.Field, err.Reason)
		return
	}
	delayed := typ == amqpnote.Delayed
	if delayed {
		typ = arguments.required("x-delayed-type")
	}
	kind := slices.Index(rabbitTypes[:], typ)
	if kind < 0 {
		c.omit("exchange", name, "", "left out: there is no exchange of type %.255q", typ)
		return
	}
	e, s := bourse.Exchange{Name: name, Kind: bourse.ExchangeKind(kind)}, c.settings("exchange", name, arguments)
	s.used["x-delayed-type"] = delayed
	e.Alternate, _ = s.first("alternate-exchange")
	if err := routing.ValidateKey("it", e.Alternate); err != nil {
		e.Alternate = ""
		c.omit("exchange", name, "alternate-exchange", "left out: it %s", err.Reason)
	}
	e.Transient = !t.flag("durable", true)
	e.AutoDelete = t.flag("auto_delete", false)
	e.Internal = t.flag("internal", false)
	e.Note = c.exchangeNote(t, s, delayed)
	c.fitExchange(&e, delayed)
	if e.Transient && !c.into.cluster {
		c.omit("exchange", name, "durable", "imported as Transient: it is gone with its bindings when the broker closes, "+
			"so declare them at each start")
	}
	if isDelayed(e) {
		c.omit("exchange", name, "type", "imported, but the header x-delay works for AMQP clients only; in Go set Message.Delay")
	}
	c.unused("exchange", name, s)
	c.unknownFields("exchange", name, t, "name", "vhost", "type", "durable", "auto_delete", "internal", "arguments", exactField)
	c.exchanges = append(c.exchanges, e)
	c.kinds[name] = e.Kind
}

// keepsFlags reports whether new objects get the settings of DefinitionsOptions.AMQP. An export has them only if its broker had.
func (c *rabbitImport) keepsFlags() bool { return c.amqp || c.exported }

// whyNoFlag says why an exchange or a queue does not get one of those settings, and how it can.
func (c *rabbitImport) whyNoFlag(kind string, exists bool) string {
	switch {
	case !exists:
		return "import with the option amqp to change that"
	case c.keepsFlags():
		return fmt.Sprintf("the %s exists without it, and keeps its settings; delete the %[1]s to change that", kind)
	}
	return fmt.Sprintf("the %s exists without it; delete the %[1]s and import with the option amqp to change that", kind)
}

// fitExchange leaves out the flags that the import does not keep, unless the exchange has them already. An import that keeps flags must
// still succeed over the result of one that did not. An exchange with a flag or a note is no such result, so Declare refuses differences.
func (c *rabbitImport) fitExchange(e *bourse.Exchange, delayed bool) {
	have, exists := c.into.exchanges[e.Name]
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
