package amqp

import (
	"cmp"
	"errors"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

var exchangeTypes = map[string]bourse.ExchangeKind{
	"direct": bourse.Direct, "fanout": bourse.Fanout, "topic": bourse.Topic, "headers": bourse.HeadersMatch,
	"x-consistent-hash": bourse.ConsistentHash,
}

// builtIn lists the exchanges that always exist for clients. Each is created in the broker with its first binding, so a program whose
// clients do not use them never sees them.
var builtIn = map[string]bourse.ExchangeKind{
	"amq.direct": bourse.Direct, "amq.fanout": bourse.Fanout, "amq.topic": bourse.Topic, "amq.headers": bourse.HeadersMatch,
	"amq.match": bourse.HeadersMatch,
}

const reservedPrefix = "amq."

var errDefaultExchange = refuse(accessRefused, "operation not permitted on the default exchange")

func reservedName(r resource) error {
	return refuse(accessRefused, "%s name '%s' contains reserved prefix 'amq.*'", r.kind, r.name)
}

// lookUpExchange is like findExchange, but also finds the built-in exchanges. For a built-in exchange that the broker does not have yet, it
// also returns the declaration that creates it.
func (v *vhost) lookUpExchange(name string) (bourse.Exchange, []bourse.Declaration, error) {
	x, err := v.findExchange(name)
	if kind, ok := builtIn[name]; ok && errors.Is(err, bourse.ErrNoExchange) {
		x = bourse.Exchange{Name: name, Kind: kind}
		return x, []bourse.Declaration{x}, nil
	}
	return x, nil, err
}

// checkPublish returns an error if the exchange is missing or internal.
func (v *vhost) checkPublish(name string) error {
	if name == "" {
		return nil
	}
	x, _, err := v.lookUpExchange(name)
	if err == nil && x.Internal {
		return internalExchange(v.exchange(name))
	}
	return v.exchange(name).explain(err)
}

func internalExchange(r resource) error {
	return refuse(accessRefused, "cannot publish to internal %v", r)
}

func (ch *channel) onExchangeDeclare(m *frame.Method) (err error) {
	c := ch.conn
	r := c.vhost.exchange(m.Exchange)
	switch {
	case m.Exchange == "":
		err = errDefaultExchange
	case m.Passive:
		err = c.permitPassive(r)
		if err == nil {
			_, _, err = c.vhost.lookUpExchange(r.name)
		}
	default:
		err = c.permit(mayConfigure, r)
		if err == nil {
			err = c.declareExchange(r, m)
		}
	}
	if err == nil {
		ch.answer(m, &frame.Method{ID: frame.ExchangeDeclareOk})
	}
	return r.explain(err)
}

// exchangeOf converts an exchange.declare to an exchange.
func (c *connection) exchangeOf(r resource, m *frame.Method) (x bourse.Exchange, err error) {
	args, typ := arguments{table: m.Table, of: r}, m.Type
	if typ == amqpnote.Delayed {
		args.note.Type = typ
		typ, _ = args.text("x-delayed-type")
		if typ == "" {
			args.refuse("x-delayed-type", "must be an existing exchange type")
		}
	}
	kind, known := exchangeTypes[typ]
	x = bourse.Exchange{Name: r.name, Kind: kind, AutoDelete: m.AutoDelete, Internal: m.Internal, Transient: !m.Durable}
	alternate, hasAlternate := args.text("alternate-exchange")
	x.Alternate = escape(alternate)
	x.Delayed = m.Type == amqpnote.Delayed
	if kind == bourse.ConsistentHash { // As in RabbitMQ, a redeclaration does not compare these.
		x.HashHeader, _ = args.text("hash-header")
		x.HashProperty, _ = args.text("hash-property")
	}
	if hasAlternate {
		args.note.Digest = amqpargs.Digest(amqpargs.ExchangeValues(x))
	}
	err = args.finish(c.server)
	x.Note = args.note.String()
	switch {
	case err != nil:
		return x, err
	case !known:
		return x, refuse(preconditionFailed, "unknown exchange type '%s'", typ)
	}
	return x, nil
}

func (c *connection) declareExchange(r resource, m *frame.Method) error {
	v := c.vhost
	x, err := c.exchangeOf(r, m)
	if err != nil {
		return err
	}
	defined := v.defined.Load()
	have, _, err := v.lookUpExchange(r.name)
	switch {
	case errors.Is(err, bourse.ErrNoExchange) && strings.HasPrefix(r.name, reservedPrefix):
		return reservedName(r)
	case errors.Is(err, bourse.ErrNoExchange) && x.Alternate != "":
		if err := c.permitRedirect(r, x.Alternate); err != nil {
			return err
		}
	case errors.Is(err, bourse.ErrNoExchange):
	case err != nil:
		return err
	default:
		// In a cluster, an auto-delete exchange is declared again: this node may not know yet that it was deleted with its last bound
		// queue.
		if err := compareExchange(r, x, defined.exchangeAsDeclared(have)); err != nil || !have.AutoDelete || !v.clustered() {
			return err
		}
		x.HashHeader = have.HashHeader
		x.HashProperty = have.HashProperty
		x.Delayed = have.Delayed
	}
	ctx, cancel := c.call()
	defer cancel()
	created, err := defined.newExchange(x, m)
	if err != nil {
		return err
	}
	err = v.broker.Declare(ctx, created)
	if err == nil && v.defined.Load() != defined { // Enforce may have missed it
		err = v.enforceOnExchange(ctx, r.name, new(amqpdefs.Outcome))
	}
	if err != nil && !errors.Is(err, bourse.ErrPrecondition) {
		return err
	}
	have, lookupErr := v.broker.ExchangeContext(ctx, r.name) // a concurrent declaration may have won
	if lookupErr != nil {
		return cmp.Or(err, unlessGone(lookupErr))
	}
	return cmp.Or(compareExchange(r, x, defined.exchangeAsDeclared(have)), err)
}

func compareExchange(r resource, x, have bourse.Exchange) error {
	switch {
	case typeOf(x) != typeOf(have):
		return r.inequivalent("type", typeOf(x), typeOf(have))
	case x.Kind != have.Kind:
		return r.inequivalent("x-delayed-type", typeName(x.Kind), typeName(have.Kind))
	case x.Transient != have.Transient:
		return r.inequivalent("durable", !x.Transient, !have.Transient)
	case x.AutoDelete != have.AutoDelete:
		return r.inequivalent("auto_delete", x.AutoDelete, have.AutoDelete)
	case x.Internal != have.Internal:
		return r.inequivalent("internal", x.Internal, have.Internal)
	}
	return compareSettings(r, amqpnote.Parse(have.Note), amqpargs.ExchangeValues(x), amqpargs.ExchangeValues(have))
}

func typeName(kind bourse.ExchangeKind) string {
	for name, k := range exchangeTypes {
		if k == kind {
			return name
		}
	}
	return kind.String()
}

func (ch *channel) onExchangeDelete(m *frame.Method) error {
	c := ch.conn
	r := c.vhost.exchange(m.Exchange)
	switch {
	case r.name == "":
		return errDefaultExchange
	case strings.HasPrefix(r.name, reservedPrefix):
		return refuse(accessRefused, "deletion of system %v not allowed", r)
	}
	if err := c.permit(mayConfigure, r); err != nil {
		return err
	}
	ctx, cancel := c.call()
	defer cancel()
	err := c.broker.DeleteIf(ctx, bourse.DeleteOnly{IfUnused: m.IfUnused}, bourse.Exchange{Name: r.name})
	if err == nil {
		ch.answer(m, &frame.Method{ID: frame.ExchangeDeleteOk})
	}
	return r.explain(err)
}
