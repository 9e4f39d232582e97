package definitions

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// importer converts one virtual host.
type importer struct {
	*File
	*omissionList
	target              targetBroker
	amqp                bool // Options.AMQP
	vhost               string
	defaultType         string // the type of queues that name none; may be empty
	policies, operators []*policy
	policySize          int  // see maxPolicySize
	trial               bool // see trialCopy

	exchanges      []bourse.Exchange
	kinds          map[string]bourse.ExchangeKind // of exchanges
	namedExchanges map[string]bool                // in the file, imported or not
	queues         []bourse.Queue
	isQueue        map[string]bool
	namedQueues    map[string]bool // in the file, imported or not
	bindings       []bourse.Binding
	forServer      bool                  // the bindings are for a server's AMQP clients
	hashBound      map[[3]string]bool    // the source and target of each binding of a ConsistentHash exchange
	remedies       map[bindingEnd]string // for the entries that are left out, unless they belong to one client or to RabbitMQ
	missingEnds    missingEnds
	unlimited      int // queues that have no delivery limit in RabbitMQ
	prioritized    int // quorum queues that have priorities in RabbitMQ, and none here
}

// targetBroker is the broker for which a file is converted, with its existing declarations. The zero value stands for no broker.
type targetBroker struct {
	b         *bourse.Broker
	check     func(bourse.Declaration) error // Broker.CheckContext, within the context of the import
	cluster   bool
	exchanges map[string]bourse.Exchange
	queues    map[string]bourse.Queue
	factored  map[[3]string]bool // the ends of the bindings with a WeightFactor
	members   int                // of the cluster; 0 for a single process

	safeDefaults bool // see backend.HasSafeDefaults; asked only for Options.AMQP
}

func newTargetBroker(ctx context.Context, b *bourse.Broker) (targetBroker, error) {
	stats, err := b.StatsContext(ctx)
	if err != nil {
		return targetBroker{}, err
	}
	declarations, err := b.DeclarationsContext(ctx)
	if err != nil {
		return targetBroker{}, err
	}
	c := stats.Cluster
	target := targetBroker{
		b: b, cluster: c.Node != 0, exchanges: map[string]bourse.Exchange{}, queues: map[string]bourse.Queue{},
		factored: map[[3]string]bool{},
		members:  len(c.Members), check: func(d bourse.Declaration) error { return b.CheckContext(ctx, d) },
	}
	for _, d := range declarations {
		switch d := d.(type) {
		case bourse.Exchange:
			target.exchanges[d.Name] = d
		case bourse.Queue:
			target.queues[d.Name] = d
		case bourse.Binding:
			if d.WeightFactor != 0 {
				target.factored[bindingEnds(d)] = true
			}
		}
	}
	return target, nil
}

func (t *targetBroker) hasQueue(name string) bool {
	_, ok := t.queues[name]
	return ok
}

// Convert converts one virtual host, and declares nothing. If b is not nil, the result is fitted to what b already has. Call it only once.
func (f *File) Convert(ctx context.Context, o Options, b *bourse.Broker) (Result, error) {
	var target targetBroker
	if b != nil {
		var err error
		target, err = newTargetBroker(ctx, b)
		if err != nil {
			return Result{}, err
		}
	}
	if b != nil && o.AMQP {
		var err error
		target.safeDefaults, err = backend.HasSafeDefaults(ctx, backend.PartsOf(b).Backend)
		if err != nil {
			return Result{}, err
		}
	}
	vhost, sizes, err := f.chooseHost(o.VHost)
	err = cmp.Or(f.err, err)
	if err != nil {
		return Result{}, err
	}
	c := f.newImporter(vhost, o.AMQP, target)
	if err := c.checkSizes(); err != nil {
		return Result{}, err
	}
	c.readHost()
	c.readPolicies()
	for t := range c.inHost("exchanges") {
		c.exchange(t)
	}
	for t := range c.inHost("queues") {
		c.queue(t)
	}
	for t := range c.inHost("bindings") {
		c.binding(t)
	}
	c.refuseMissingEnds()
	c.factorWeights()
	c.scaleWeights()
	c.followReferences()
	c.reportQueues()
	c.reportPolicies()
	c.reportRest(sizes)
	if c.err != nil {
		return Result{}, c.err
	}
	d := Result{VHost: vhost, Omissions: c.all()}
	d.Declarations = appendDeclarations(appendDeclarations(appendDeclarations(nil, c.exchanges), c.queues), c.bindings)
	return d, nil
}

func (f *File) newImporter(vhost string, amqp bool, target targetBroker) *importer {
	return &importer{
		File: f, omissionList: f.omissions, target: target, vhost: vhost, kinds: map[string]bourse.ExchangeKind{},
		isQueue: map[string]bool{}, remedies: map[bindingEnd]string{},
		namedExchanges: map[string]bool{}, namedQueues: map[string]bool{}, hashBound: map[[3]string]bool{}, amqp: amqp,
	}
}

func (c *importer) checkSizes() error {
	return cmp.Or(c.tooMany("exchanges", bourse.MaxExchanges), c.tooMany("queues", bourse.MaxQueues),
		c.tooMany("bindings", bourse.MaxBindings), c.tooMany("policies", MaxPolicies))
}

// tooMany returns an error if a list has more than maximum entries in the virtual host.
func (c *importer) tooMany(list string, maximum int) error {
	if len(c.lists[list]) <= maximum {
		return nil
	}
	n := 0
	for range c.inHost(list) {
		n++
	}
	if n <= maximum {
		return nil
	}
	return invalid(list, "are %d, the limit is %d", n, maximum)
}

// trialCopy returns a copy of c for a trial conversion of a queue. The copy adds no omissions to c, and counts no policy as applied.
func (c *importer) trialCopy() *importer {
	trial := *c
	trial.omissionList = &omissionList{}
	trial.trial = true
	return &trial
}

func appendDeclarations[T bourse.Declaration](all []bourse.Declaration, more []T) []bourse.Declaration {
	for _, d := range more {
		all = append(all, d)
	}
	return all
}

// kind returns the kind of an exchange that the file declares or the broker has.
func (c *importer) kind(exchange string) (bourse.ExchangeKind, bool) {
	if kind, ok := c.kinds[exchange]; ok {
		return kind, true
	}
	e, ok := c.target.exchanges[exchange]
	return e.Kind, ok
}

func (c *importer) hasExchange(name string) bool {
	_, ok := c.kind(name)
	return ok
}

func (c *importer) hasQueue(name string) bool { return c.isQueue[name] || c.target.hasQueue(name) }

// missing says why an exchange or a queue does not exist after the import.
func (c *importer) missing(kind, name string) string {
	if c.isUnlisted(kind, name) {
		return fmt.Sprintf("%s %.255q is %s", kind, name, c.nowhere())
	}
	return fmt.Sprintf("%s %.255q is not imported", kind, name)
}

// isUnlisted reports whether the file could have an entry for an exchange or a queue, and has none.
func (c *importer) isUnlisted(kind, name string) bool {
	if kind == "queue" {
		return !c.namedQueues[name]
	}
	return name != "" && !c.namedExchanges[name] && !strings.HasPrefix(name, serverExchangePrefix)
}

func (c *importer) nowhere() string {
	if c.target.b != nil {
		return "neither in the file nor in the broker"
	}
	return "not in the file"
}

// followReferences declares the built-in exchanges that serve as dead-letter or alternate exchanges, and reports dangling references. It
// declares none when an export is imported into its own broker, since that would change the broker.
func (c *importer) followReferences() {
	const parked = "imported, but %s; until it is declared, dead letters go to " + bourse.ParkingQueue
	for _, q := range c.queues {
		to := q.DeadLetter
		if !c.exported || !c.target.hasQueue(q.Name) {
			c.builtIn(to.Exchange)
		}
		switch {
		case to.Exchange != "" && !c.hasExchange(to.Exchange):
			c.omit("queue", q.Name, "dead-letter-exchange", parked, c.missing("exchange", to.Exchange))
		case to.Exchange == "" && to.RoutingKey != "" && to.RoutingKey != bourse.ParkingQueue && !c.hasQueue(to.RoutingKey):
			c.omit("queue", q.Name, "dead-letter-routing-key", parked, c.missing("queue", to.RoutingKey))
		}
	}
	for i := 0; i < len(c.exchanges); i++ { // builtIn may append to the list.
		e := c.exchanges[i]
		if _, existed := c.target.exchanges[e.Name]; !c.exported || !existed {
			c.builtIn(e.Alternate)
		}
		if e.Alternate != "" && !c.hasExchange(e.Alternate) {
			c.omit("exchange", e.Name, "alternate-exchange", "imported, but %s; until it is declared, unroutable messages stay unroutable",
				c.missing("exchange", e.Alternate))
		}
	}
}

// keepsFlags reports whether new objects get the settings that Options.AMQP enables. An export contains them only if its broker had them.
func (c *importer) keepsFlags() bool { return c.amqp || c.exported }

// whyNoFlag explains why an exchange or a queue does not get one of the settings of Options.AMQP, and how to get it.
func (c *importer) whyNoFlag(kind string, exists bool) string {
	switch {
	case !exists:
		return "import with the option amqp to change that"
	case c.keepsFlags():
		return fmt.Sprintf("the %s exists without it, and keeps its settings; delete the %[1]s to change that", kind)
	}
	return fmt.Sprintf("the %s exists without it; delete the %[1]s and import with the option amqp to change that", kind)
}
