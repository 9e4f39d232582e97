package amqp

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
)

// listenerHandle gives the embedded handle an unexported name.
type listenerHandle = amqpdefs.Handle

// definition is what a definitions file says about a virtual host. It is immutable. Nil stands for a virtual host without a file.
type definition struct {
	*amqpdefs.VHost
	queues    map[string]*amqpdefs.Queue
	exchanges map[string]*amqpdefs.Exchange
}

func newDefinition(v *amqpdefs.VHost) *definition {
	if v == nil {
		return nil
	}
	d := &definition{VHost: v, queues: map[string]*amqpdefs.Queue{}, exchanges: map[string]*amqpdefs.Exchange{}}
	for i := range v.Queues {
		d.queues[v.Queues[i].Name] = &v.Queues[i]
	}
	for i := range v.Exchanges {
		d.exchanges[v.Exchanges[i].Name] = &v.Exchanges[i]
	}
	return d
}

// definer implements amqpdefs.Listener.
type definer struct{ server *Server }

func (f definer) Define(def *amqpdefs.VHost, b *bourse.Broker) {
	s := f.server
	v := s.vhostNamed(def.Name)
	if v == nil || v.defined.Load() == nil {
		v = newVHost(s, def.Name, b)
		v.starting.Store(true)
	}
	v.defined.Store(newDefinition(def))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.vhosts[def.Name] = v
}

func (f definer) AcceptSubjects() { f.server.acceptsSubjects.Store(true) }

func (f definer) Admit(name string) {
	if v := f.server.vhostNamed(name); v != nil {
		v.starting.Store(false)
	}
}

func (f definer) Remove(name string) {
	s := f.server
	s.mu.Lock()
	v := s.vhosts[name]
	delete(s.vhosts, name)
	s.mu.Unlock()
	for _, c := range s.openConnections() {
		if c.vhost == v {
			c.close(&exception{code: connectionForced, reason: fmt.Sprintf("vhost '%s' is deleted", name)}, 0)
		}
	}
}

func (f definer) Check(ctx context.Context, def, since *amqpdefs.VHost, b *bourse.Broker) error {
	v := newVHost(f.server, def.Name, b)
	missing, _, err := v.undeclared(ctx, newDefinition(def), newDefinition(since))
	if err == nil {
		_, err = v.broker.Reconcile(ctx, bourse.ReconcileOptions{DryRun: true}, missing...)
	}
	return err
}

func (f definer) Declare(ctx context.Context, name string, since *amqpdefs.VHost) (out amqpdefs.Outcome, err error) {
	v := f.server.vhostNamed(name)
	if v == nil {
		return out, bourse.ErrNotFound
	}
	// A dry run makes a node of a cluster catch up with the declarations of the others.
	if _, err := v.broker.Reconcile(ctx, bourse.ReconcileOptions{DryRun: true}); err != nil {
		return out, err
	}
	var missing []bourse.Declaration
	missing, out.Warnings, err = v.undeclared(ctx, v.defined.Load(), newDefinition(since))
	if err != nil || len(missing) == 0 {
		return out, err
	}
	// Only Declare leaves a queue alone that somebody else has just created. It does not say what it has done, so the dry run counts.
	changes, err := v.broker.Reconcile(ctx, bourse.ReconcileOptions{DryRun: true}, missing...)
	if err != nil || len(changes) == 0 {
		return out, err
	}
	out.Created = len(changes)
	return out, v.broker.Declare(ctx, missing...)
}

func (f definer) Enforce(ctx context.Context, name string, since *amqpdefs.VHost) (out amqpdefs.Outcome, err error) {
	v := f.server.vhostNamed(name)
	if v == nil {
		return out, bourse.ErrNotFound
	}
	all, err := v.broker.DeclarationsContext(ctx)
	if err != nil {
		return out, err
	}
	now, before := v.defined.Load(), newDefinition(since)
	for _, d := range all {
		if now.rulesAlike(before, d) {
			continue
		}
		switch d := d.(type) {
		case bourse.Exchange:
			err = v.enforceOnExchange(ctx, d.Name, &out)
		case bourse.Queue:
			unlock := v.lockName(d.Name)
			err = v.enforceOnQueue(ctx, d.Name, &out)
			unlock()
		}
		if err != nil {
			return out, err
		}
	}
	return out, nil
}

// declarer returns a client without a socket. It converts the declarations that come from a file or a policy.
func (v *vhost) declarer() *connection {
	return &connection{server: v.server, vhost: v, broker: v.broker}
}

// undeclared returns the exchanges and queues of d that the broker lacks, and all bindings, or only the change if since is not nil. As in
// RabbitMQ, what exists keeps its arguments, and each difference is a warning.
func (v *vhost) undeclared(ctx context.Context, d, since *definition) (missing []bourse.Declaration, warnings []string, err error) {
	if err := v.learnNode(ctx); err != nil {
		return nil, nil, err
	}
	c := v.declarer()
	warn := func(difference error) {
		if difference != nil {
			warnings = append(warnings, reasonOf(difference)+"; it stays as it is until it is deleted")
		}
	}
	otherKind := map[string]bool{}
	for _, e := range d.Exchanges {
		r := v.exchange(e.Name)
		m := &frame.Method{Type: e.Type, Durable: e.Durable, AutoDelete: e.AutoDelete, Internal: e.Internal, Table: tableOf(e.Arguments)}
		want, err := c.exchangeOf(r, m)
		if err != nil {
			return nil, nil, errors.New(reasonOf(err))
		}
		have, err := v.broker.ExchangeContext(ctx, e.Name)
		if unlessGone(err) != nil {
			return nil, nil, err
		}
		if err == nil {
			warn(compareExchange(r, want, d.exchangeAsDeclared(have)))
			warn(compareHashing(r, want, have))
			otherKind[e.Name] = have.Kind != want.Kind
			continue
		}
		created, err := d.newExchange(want, m)
		if err != nil {
			return nil, nil, err
		}
		missing = append(missing, created)
	}
	for _, q := range d.Queues {
		r := v.queue(q.Name)
		if last := d.queues[q.Name]; last.Durable != q.Durable { // both are on disk, so the broker would see no conflict
			return nil, nil, fmt.Errorf("%v is listed twice, once as durable; remove one entry", r)
		}
		m := &frame.Method{Durable: q.Durable, AutoDelete: q.AutoDelete, Table: tableOf(q.Arguments)}
		want, err := c.queueOf(r, m)
		if err != nil {
			return nil, nil, errors.New(reasonOf(err))
		}
		have, err := v.broker.QueueContext(ctx, q.Name)
		if unlessGone(err) != nil {
			return nil, nil, err
		}
		if err == nil {
			warn(want.compare(r, v.queueAsDeclared(d, have)))
			continue
		}
		created, err := v.newQueue(ctx, d, want, m)
		if refusal, ok := errors.AsType[*exception](err); ok {
			return nil, nil, errors.New(refusal.reason)
		} else if err != nil {
			return nil, nil, err
		}
		// The file may be the export of a live broker, whose subscribers never return. In memory their backlog would block its publishers.
		if !v.clustered() {
			created = amqpargs.OnDisk(created)
		}
		missing = append(missing, v.placed(created))
	}
	for _, b := range d.Bindings {
		if !otherKind[b.Exchange] {
			missing = append(missing, b)
		}
	}
	used, err := v.undeclaredBuiltIn(ctx, d)
	if err != nil {
		return nil, nil, err
	}
	return append(used, d.changedSince(since, missing)...), warnings, nil
}

// compareHashing reports the difference that a redeclaration does not compare.
func compareHashing(r resource, want, have bourse.Exchange) error {
	switch {
	case want.HashHeader != have.HashHeader:
		return r.inequivalent("hash-header", want.HashHeader, have.HashHeader)
	case want.HashProperty != have.HashProperty:
		return r.inequivalent("hash-property", want.HashProperty, have.HashProperty)
	}
	return nil
}

// undeclaredBuiltIn returns the built-in exchanges that the broker lacks, and that have a binding or a policy.
func (v *vhost) undeclaredBuiltIn(ctx context.Context, d *definition) (missing []bourse.Declaration, _ error) {
	for _, name := range slices.Sorted(maps.Keys(builtIn)) {
		_, err := v.broker.ExchangeContext(ctx, name)
		if unlessGone(err) != nil {
			return nil, err
		}
		if err == nil || d.exchanges[name] != nil {
			continue
		}
		x := bourse.Exchange{Name: name, Kind: builtIn[name]}
		x.Alternate, err = d.alternateOf(name, nil)
		if err != nil {
			return nil, err
		}
		bound := slices.ContainsFunc(d.Bindings, func(b bourse.Binding) bool { return b.Exchange == name || b.Destination == name })
		if bound || x.Alternate != "" {
			missing = append(missing, x)
		}
	}
	return missing, nil
}

// reasonOf returns the text of an error without an AMQP reply code.
func reasonOf(err error) string {
	if e, ok := errors.AsType[*exception](err); ok {
		return e.reason
	}
	return err.Error()
}

// tableOf converts arguments to what a client would send.
func tableOf(arguments amqpdefs.Arguments) (t frame.Table) {
	for _, name := range slices.Sorted(maps.Keys(arguments)) {
		var value any
		var whole int64
		_ = json.Unmarshal(arguments[name], &value) // after an error the value is void
		if number, ok := value.(float64); ok {
			if json.Unmarshal(arguments[name], &whole) == nil {
				value = whole
			} else if number == math.Trunc(number) && math.Abs(number) <= 1<<53 { // such as 6e4
				value = int64(number)
			}
		}
		if text, ok := value.(string); ok {
			value = unescape(text)
		}
		t = t.With(name, fieldValue(value))
	}
	return t
}
