package amqp

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// A policy is applied to arguments, and the result is converted like any declaration. The Note of a queue or an exchange keeps the
// arguments that it was declared with. Its settings are therefore a function of the Note and of today's policies, whatever policies there
// were before, and on whichever node it was created.

// withDefaultType returns m with the default queue type of the virtual host. Only a classic queue can be transient, exclusive or
// auto-delete, so such a queue ignores the default.
func (d *definition) withDefaultType(m *frame.Method) *frame.Method {
	if d == nil || d.DefaultQueueType == "" || !m.Durable || m.Exclusive || m.AutoDelete {
		return m
	}
	if v, named := m.Table.Get("x-queue-type"); named && v.Type != 'V' {
		return m
	}
	typed := *m
	typed.Table = append(frame.Table{}.With("x-queue-type", frame.Text(d.DefaultQueueType)), without(m.Table, "x-queue-type")...)
	return &typed
}

// noteDeclared adds to a stored note those arguments of t that a policy can set, and returns them too.
func noteDeclared(stored string, t frame.Table, names []string) (string, amqpdefs.Arguments) {
	note := amqpnote.Parse(stored)
	note.Declared = amqpdefs.Arguments{}
	for _, name := range names {
		v, _ := t.Get(name)
		if n, isInt := v.Int(); isInt {
			note.Declared[name] = strconv.AppendInt(nil, n, 10)
		} else if v.Type == 'S' {
			note.Declared[name], _ = json.Marshal(escape(v.Text())) // JSON cannot hold all bytes. Marshal cannot fail for a string.
		}
	}
	return note.Within(bourse.MaxNoteBytes), note.Declared
}

// newQueue returns the queue to create for a declaration: want with its priorities, and what the policies of d make of it.
func (v *vhost) newQueue(ctx context.Context, d *definition, want declaredQueue, m *frame.Method) (bourse.Queue, error) {
	q, err := v.withNewPriorities(ctx, d, want.Queue)
	if err != nil || d == nil {
		return q, err
	}
	var declared amqpdefs.Arguments
	q.Note, declared = noteDeclared(q.Note, m.Table, amqpdefs.QueuePolicyArguments)
	arguments, err := d.Policies.Apply(want.sent.Type(), q.Name, declared)
	if err != nil {
		return q, err
	}
	return v.withArguments(q, want.sent.Type(), arguments)
}

// withNewPriorities gives a new quorum queue strict priorities. It keeps two if d has it from an older RabbitMQ, or if a member of the
// cluster would not know the default priority.
func (v *vhost) withNewPriorities(ctx context.Context, d *definition, q bourse.Queue) (bourse.Queue, error) {
	if !q.QuorumPriorities || d != nil && d.TwoPriorities && d.queues[q.Name] != nil {
		return q, nil
	}
	upgraded, err := v.hasSafeDefaults(ctx)
	if !upgraded {
		return q, err
	}
	return amqpargs.WithStrictPriorities(q), nil
}

// withArguments returns q with the settings that a policy can set taken from arguments.
func (v *vhost) withArguments(q bourse.Queue, typ string, arguments amqpdefs.Arguments) (bourse.Queue, error) {
	m := &frame.Method{Durable: true, Table: tableOf(arguments).With("x-queue-type", frame.Text(typ))}
	from, err := v.declarer().queueOf(v.queue(q.Name), m)
	if err != nil {
		return q, err
	}
	q = amqpargs.WithPolicySettings(q, from.Queue)
	if note, timeout := amqpnote.Parse(q.Note), from.sent.NotedTimeout(); note.ConsumerTimeout != timeout {
		note.ConsumerTimeout = timeout
		q.Note = note.String()
	}
	return q, nil
}

// declaredArguments returns the type of q and the arguments that it has without policies. For a queue that was created without a
// definitions file these are unknown, unless the file has the queue.
func (d *definition) declaredArguments(q bourse.Queue) (typ string, declared amqpdefs.Arguments, known bool) {
	if d == nil {
		return "", nil, false
	}
	note := amqpnote.Parse(q.Note)
	if note.Declared != nil {
		for name, value := range amqpargs.NotedDelayedRetry(note) { // an old note has them only in Arguments
			note.Declared[name], _ = json.Marshal(value) // Marshal cannot fail for a string or a number.
		}
		return note.Type, note.Declared, true
	}
	inFile := d.queues[q.Name]
	if inFile == nil || q.Shards > 0 {
		return "", nil, false
	}
	return inFile.Type, only(inFile.Arguments, amqpdefs.QueuePolicyArguments), true
}

func only(arguments amqpdefs.Arguments, names []string) amqpdefs.Arguments {
	some := maps.Clone(arguments)
	maps.DeleteFunc(some, func(name string, _ json.RawMessage) bool { return !slices.Contains(names, name) })
	return some
}

// queueAsDeclared returns q without the effects of policies, which a redeclaration does not mention.
func (v *vhost) queueAsDeclared(d *definition, q bourse.Queue) bourse.Queue {
	if typ, declared, known := d.declaredArguments(q); known {
		q, _ = v.withArguments(q, typ, declared) // after an error q is unchanged
	}
	return q
}

// createDeclared creates the queue of a queue.declare. The caller holds lockName, so Enforce either has not looked at the name yet or waits
// for it. But Enforce may have listed the queues already.
func (v *vhost) createDeclared(c *connection, want declaredQueue, m *frame.Method) error {
	ctx, cancel := c.call()
	defer cancel()
	d := v.defined.Load()
	q, err := v.newQueue(ctx, d, want, m)
	if err == nil {
		err = v.createQueue(c, q)
	}
	if err != nil || v.defined.Load() == d {
		return err
	}
	return v.enforceOnQueue(ctx, q.Name, new(amqpdefs.Outcome))
}

// enforceOnQueue brings a queue in line with the policies. The caller holds lockName.
func (v *vhost) enforceOnQueue(ctx context.Context, name string, out *amqpdefs.Outcome) error {
	d, r := v.defined.Load(), v.queue(name)
	have, err := v.broker.QueueContext(ctx, name)
	if err != nil {
		return unlessGone(err)
	}
	typ, declared, known := d.declaredArguments(have)
	if !known {
		typ = cmp.Or(queueType(have), "classic")
	}
	arguments, err := d.Policies.Apply(typ, name, declared)
	if err != nil {
		out.Warnings = append(out.Warnings, unmatched(r, err))
		return nil
	}
	if !known {
		if !have.Exclusive && len(arguments) > 0 {
			out.Warnings = append(out.Warnings, unmanaged(r))
		}
		return nil
	}
	want, err := v.withArguments(have, typ, arguments)
	if err != nil {
		return errors.New(reasonOf(err))
	}
	if typ == "quorum" && amqpnote.Parse(have.Note).Type == "" && have.Priorities == 1 { // an old import, see upgrade.go
		want.Priorities = model.QuorumLevels
		want.QuorumPriorities = true
	}
	// Update keeps the note, which holds a consumer timeout that is too long for AckDeadline.
	if want.Note != have.Note && want.AckDeadline == bourse.MaxAckDeadline {
		out.Warnings = append(out.Warnings, fmt.Sprintf("the consumer timeout of %v cannot be changed to or from more than 7 days while "+
			"the queue exists; use -amqp-consumer-timeout", r))
	}
	return unlessGone(v.applyPolicy(ctx, have, want, out))
}

// applyPolicy updates a queue.
func (v *vhost) applyPolicy(ctx context.Context, have, want bourse.Queue, out *amqpdefs.Outcome) error {
	differences := amqpargs.Changes(have, want)
	if differences == "" {
		return nil
	}
	if want.TTL != have.TTL { // As in RabbitMQ, a message keeps the TTL with which it has arrived.
		want.TTLGeneration = nextGeneration(have.TTLGeneration, want.TTL)
	}
	if err := v.broker.Update(ctx, want); err != nil {
		return err
	}
	out.Changes = append(out.Changes, fmt.Sprintf("%v: %s", v.queue(have.Name), differences))
	return nil
}

func unmanaged(r resource) string {
	return fmt.Sprintf("no policy is applied to %v, since it was declared in Go or without the definitions file; add it to the file", r)
}

func unmatched(r resource, cause error) string {
	return fmt.Sprintf("%v keeps its settings: %v", r, cause)
}

func unlessGone(err error) error {
	if isAny(err, bourse.ErrNotFound, bourse.ErrNoExchange, bourse.ErrQueueGone) {
		return nil
	}
	return err
}

// nextGeneration returns the TTLGeneration for a new TTL. It depends on that TTL, since another node with another file may be about to
// update the same queue, and must not choose the same number.
func nextGeneration(generation int, ttl time.Duration) int {
	step := 1 + uint64(crc32.ChecksumIEEE([]byte(ttl.String())))%(math.MaxInt32-1)
	return int((uint64(generation)+step-1)%math.MaxInt32) + 1
}

// newExchange is like newQueue.
func (d *definition) newExchange(x bourse.Exchange, m *frame.Method) (_ bourse.Exchange, err error) {
	if d == nil {
		return x, nil
	}
	var declared amqpdefs.Arguments
	x.Note, declared = noteDeclared(x.Note, m.Table, amqpdefs.ExchangePolicyArguments)
	if x.Alternate == "" {
		x.Alternate, err = d.alternateOf(x.Name, declared)
	}
	return x, err
}

func (d *definition) alternateOf(exchange string, declared amqpdefs.Arguments) (string, error) {
	arguments, err := d.Policies.Apply(amqpdefs.ExchangeType, exchange, declared)
	return alternateIn(arguments), err
}

func alternateIn(arguments amqpdefs.Arguments) (name string) {
	_ = json.Unmarshal(arguments["alternate-exchange"], &name) // after an error there is none
	return name
}

// exchangeArguments is like declaredArguments.
func (d *definition) exchangeArguments(x bourse.Exchange) (declared amqpdefs.Arguments, known bool) {
	if d == nil {
		return nil, false
	}
	if note := amqpnote.Parse(x.Note); note.Declared != nil {
		return note.Declared, true
	}
	if inFile := d.exchanges[x.Name]; inFile != nil {
		return only(inFile.Arguments, amqpdefs.ExchangePolicyArguments), true
	}
	_, known = builtIn[x.Name]
	return nil, known
}

// exchangeAsDeclared is like queueAsDeclared.
func (d *definition) exchangeAsDeclared(x bourse.Exchange) bourse.Exchange {
	if declared, known := d.exchangeArguments(x); known {
		x.Alternate = alternateIn(declared)
	}
	return x
}

// enforceOnExchange brings an exchange in line with the policies.
func (v *vhost) enforceOnExchange(ctx context.Context, name string, out *amqpdefs.Outcome) error {
	d, r := v.defined.Load(), v.exchange(name)
	have, err := v.broker.ExchangeContext(ctx, name)
	if err != nil {
		return unlessGone(err)
	}
	declared, known := d.exchangeArguments(have)
	want := have
	want.Alternate, err = d.alternateOf(name, declared)
	if err != nil {
		out.Warnings = append(out.Warnings, unmatched(r, err))
		return nil
	}
	if !known && have.Alternate == "" && want.Alternate != "" {
		out.Warnings = append(out.Warnings, unmanaged(r))
	}
	if !known || want == have {
		return nil
	}
	if _, err := v.broker.Reconcile(ctx, bourse.ReconcileOptions{}, want); err != nil {
		return err
	}
	out.Changes = append(out.Changes, fmt.Sprintf("%v: Alternate from %q to %q", r, have.Alternate, want.Alternate))
	return nil
}
