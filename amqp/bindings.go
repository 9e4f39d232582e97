package amqp

import (
	"cmp"
	"context"
	"errors"
	"strconv"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpprop"
	"github.com/boursemq/bourse/internal/route"
)

// onExchangeBind handles exchange.bind and exchange.unbind.
func (ch *channel) onExchangeBind(m *frame.Method) error {
	c := ch.conn
	target, unbind := c.vhost.exchange(m.Destination), m.ID == frame.ExchangeUnbind
	if m.Exchange == "" || m.Destination == "" {
		return errDefaultExchange
	}
	if err := cmp.Or(c.permit(mayWrite, target), c.permit(mayRead, c.vhost.exchange(m.Exchange))); err != nil {
		return err
	}
	binding, reply := bourse.Binding{Exchange: m.Exchange, Destination: m.Destination, Key: m.RoutingKey}, frame.ExchangeBindOk
	var err error
	if unbind {
		err = c.unbind(binding, m.Table)
		reply = frame.ExchangeUnbindOk
	} else if _, undeclared, missing := c.vhost.lookUpExchange(target.name); missing != nil {
		err = target.explain(missing)
	} else {
		err = c.bind(binding, m.Table, target, undeclared)
	}
	if err == nil {
		ch.answer(m, &frame.Method{ID: reply})
	}
	return err
}

// onQueueBind handles queue.bind and queue.unbind.
func (ch *channel) onQueueBind(m *frame.Method) error {
	c := ch.conn
	named, err := ch.queueNamed(m.Queue)
	if err == nil {
		err = c.permit(mayWrite, named) // RabbitMQ checks this permission first
	}
	if err != nil {
		return err
	}
	if m.Exchange == "" {
		return errDefaultExchange
	}
	if err := c.permit(mayRead, c.vhost.exchange(m.Exchange)); err != nil {
		return err
	}
	q, target, err := ch.useQueue(m.Queue, mayWrite)
	if err != nil && exceptionOf(err).code == resourceLocked { // RabbitMQ looks for both ends before it checks the owner
		_, _, missing := c.vhost.lookUpExchange(m.Exchange)
		err = cmp.Or(c.vhost.exchange(m.Exchange).explain(missing), err)
	}
	binding := bourse.Binding{Exchange: m.Exchange, Queue: q.Name, Key: m.RoutingKey}
	if m.Queue == "" && m.RoutingKey == "" {
		binding.Key = q.Name
	}
	if m.ID == frame.QueueBind {
		if err == nil {
			err = c.bind(binding, m.Table, target, nil)
		} else if exceptionOf(err).code == resourceLocked { // RabbitMQ also validates the binding before it checks the owner
			err = cmp.Or(c.validateBinding(binding, m.Table), err)
		}
		if err == nil {
			ch.answer(m, &frame.Method{ID: frame.QueueBindOk})
		}
		return err
	}
	if err == nil {
		err = c.unbind(binding, m.Table)
	} else if code := exceptionOf(err).code; code == notFound || code == resourceLocked && !c.isBound(binding, m.Table) {
		err = nil // as in RabbitMQ, there is nothing to remove
	}
	if err == nil {
		ch.send(&frame.Method{ID: frame.QueueUnbindOk})
	}
	return err
}

// bind declares b. If b is the first binding of a built-in exchange, it declares that exchange too.
func (c *connection) bind(b bourse.Binding, args frame.Table, target resource, with []bourse.Declaration) error {
	from := c.vhost.exchange(b.Exchange)
	x, undeclared, err := c.vhost.lookUpExchange(b.Exchange)
	if err == nil {
		err = c.completeBinding(&b, x.Kind, args)
	}
	if err != nil {
		return from.explain(err)
	}
	ctx, cancel := c.call()
	defer cancel()
	with = append(with, undeclared...)
	err = c.broker.Declare(ctx, append(with, b)...)
	if errors.Is(err, bourse.ErrNoExchange) {
		return from.missing()
	}
	return target.explain(err)
}

// unbind deletes b. A binding that does not exist is no error.
func (c *connection) unbind(b bourse.Binding, args frame.Table) error {
	x, err := c.vhost.findExchange(b.Exchange)
	if err == nil {
		err = c.completeBinding(&b, x.Kind, args)
	}
	if err == nil {
		ctx, cancel := c.call()
		defer cancel()
		err = c.broker.Delete(ctx, b)
		if x.Kind != bourse.HeadersMatch && b.Headers != nil && (err == nil || errors.Is(err, bourse.ErrNotFound)) {
			err = c.unbindEarlier(ctx, b)
		}
	}
	badMatch := x.Kind == bourse.HeadersMatch && errors.Is(err, bourse.ErrInvalid) // no such binding can exist
	if badMatch || isAny(err, bourse.ErrNotFound, bourse.ErrNoExchange) {
		return nil
	}
	return err
}

// isBound reports whether b may exist.
func (c *connection) isBound(b bourse.Binding, args frame.Table) bool {
	x, err := c.vhost.findExchange(b.Exchange)
	if err == nil {
		err = c.completeBinding(&b, x.Kind, args)
	}
	if err == nil {
		err = c.vhost.check(b)
	}
	return !isAny(err, bourse.ErrNotFound, bourse.ErrNoExchange, bourse.ErrInvalid)
}

// validateBinding returns the exception for a key or arguments that the exchange of b does not accept.
func (c *connection) validateBinding(b bourse.Binding, args frame.Table) error {
	x, _, missing := c.vhost.lookUpExchange(b.Exchange)
	if missing != nil {
		return c.vhost.exchange(b.Exchange).explain(missing)
	}
	if err := c.completeBinding(&b, x.Kind, args); err != nil || x.Kind != bourse.HeadersMatch {
		return err
	}
	if err := c.vhost.check(b); errors.Is(err, bourse.ErrInvalid) {
		return err
	}
	return nil
}

// unbindEarlier deletes the binding for b that old data has without a route.Variant. Only its note shows the arguments.
func (c *connection) unbindEarlier(ctx context.Context, b bourse.Binding) error {
	b.Headers = nil
	t, err := backend.PartsOf(c.broker).Backend.Topology(ctx)
	if err != nil {
		return err
	}
	if t.BindingNote(route.Binding(b)) != b.Note {
		return nil
	}
	return c.broker.Delete(ctx, b)
}

// completeBinding sets the fields of b that depend on the kind of its exchange.
func (c *connection) completeBinding(b *bourse.Binding, kind bourse.ExchangeKind, args frame.Table) error {
	r := c.vhost.exchange(b.Exchange)
	if kind == bourse.ConsistentHash {
		weight, err := strconv.Atoi(b.Key)
		if err != nil || weight < 1 || weight > bourse.MaxWeightFactor {
			return refuse(preconditionFailed, "the binding key '%s' of %v is not a weight from 1 to %d", b.Key, r, bourse.MaxWeightFactor)
		}
		b.Key = ""
		b.Weight = weight
		if weight > bourse.MaxWeight {
			b.Weight = 1
			b.WeightFactor = weight
		}
	}
	if kind != bourse.HeadersMatch {
		idle := arguments{table: args, of: r}
		err := idle.finish(c.server)
		b.Note = idle.note.String()
		if err != nil || kind == bourse.ConsistentHash {
			return err
		}
	}
	for name, v := range args.All() {
		value, ok := headerValue(v)
		if !ok && v.Type != 'V' {
			value = amqpprop.Opaque(v.Type, v.Data)
		}
		switch {
		case len(b.Headers) == bourse.MaxHeaders:
			return refuse(preconditionFailed, "a binding of %v has more than %d arguments", r, bourse.MaxHeaders)
		case b.Headers == nil:
			b.Headers = map[string]any{}
		}
		b.Headers[string(name)] = value
	}
	if kind != bourse.HeadersMatch {
		b.Headers = route.Variant(b.Headers)
	}
	return nil
}
