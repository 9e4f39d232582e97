package bourse

import (
	"context"
	"errors"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
)

// Declaration is an Exchange, Queue, Binding or Schedule. No other type implements it.
type Declaration interface{ declaration() }

func (Exchange) declaration() {}
func (Queue) declaration()    {}
func (Binding) declaration()  {}
func (Schedule) declaration() {}

// Declare creates the declarations that are missing, and fails if an existing one differs. It is atomic and idempotent, and returns when
// the change is durable. In a cluster all nodes then route by the new topology; to ensure that, a new Binding waits for every node, and for
// a crashed node until its lease expires.
//
// More than about a thousand declarations are applied in steps, while messages keep flowing. Other calls of Declare, Reconcile and Delete,
// on any node, wait meanwhile. If ctx ends during that wait, nothing has changed, and in a cluster the error matches ErrNoQuorum.
//
// Errors:
//
//   - An *InvalidError names an invalid field.
//   - A *PreconditionError names the fields that differ from an existing declaration, or from another of the same name in the call.
//   - ErrNotFound or ErrNoExchange: the source or target of a binding does not exist.
//   - ErrTooMany: a limit such as MaxBindings, MaxBindingBytes or MaxDeclarations is reached.
//   - ErrDiskFull: the disk is full, and the call would create something other than Transient queues and their bindings.
func (b *Broker) Declare(ctx context.Context, declarations ...Declaration) error {
	ds, err := validated(declarations, model.ValidateDeclarations)
	if err == nil {
		err = b.backend.Declare(ctx, ds)
	}
	if err != nil {
		return errorf("declare: %w%s", err, conflictRemedy(err))
	}
	b.warnOfOldJobQueues(declarations)
	return nil
}

// conflictRemedy returns what to append to the text of err if a declaration differs from the one that exists.
func conflictRemedy(err error) string {
	differs, ok := errors.AsType[*PreconditionError](err)
	if !ok || differs.Twice {
		return ""
	}
	kind, _, _ := strings.Cut(differs.Object, " ")
	for _, f := range differs.Fields {
		setting := model.SettingNamed(f.Field)
		if kind == "queue" && setting != nil && setting.Fixed || kind == "exchange" && !route.CanUpdate(f.Field) {
			return "; Reconcile cannot change " + f.Field + ", so delete the " + kind + " or use another name"
		}
	}
	return "; use Reconcile"
}

// DeleteOnly holds the conditions of DeleteIf.
type DeleteOnly struct {
	// IfUnused fails with ErrInUse if one of the queues has consumers, or one of the exchanges is the source of a binding.
	IfUnused bool
	// IfEmpty fails with ErrNotEmpty if one of the queues holds a message in any state. Transient messages in durable queues are checked
	// just before the deletion, not atomically with it.
	IfEmpty bool
}

// Delete removes declarations atomically, and returns when that is durable. It ignores those that do not exist. A Binding is identified by
// all its fields but Note. Other declarations are identified by name, and their other fields are not validated.
//
// Deleting a queue or an exchange deletes its bindings. The queue's subscriptions end with ErrQueueGone, and its messages are dropped,
// including the dying ones. To dead-letter the backlog instead, Update the queue to a TTL of one nanosecond, and call DeleteIf with IfEmpty
// until it succeeds.
func (b *Broker) Delete(ctx context.Context, ds ...Declaration) error {
	return b.DeleteIf(ctx, DeleteOnly{}, ds...)
}

// DeleteIf is Delete with conditions, which are checked atomically with the deletion. Errors: ErrInUse; ErrNotEmpty; an *InvalidError if a
// custom Engine has a separate log per queue; ErrTooMany above MaxDeclarations.
//
// In a cluster and at a Transient queue, publishes (IfEmpty) and new consumers (IfUnused) wait while the conditions are checked, for a few
// seconds if this node dies meanwhile. A cluster returns ErrOldMember until it has the feature delete_if, or amqp for a Transient queue.
func (b *Broker) DeleteIf(ctx context.Context, only DeleteOnly, declarations ...Declaration) error {
	var conditions model.RemoveOnly
	if only.IfUnused {
		conditions |= model.OnlyUnused
	}
	if only.IfEmpty {
		conditions |= model.OnlyEmpty
	}
	ds, err := validated(declarations, model.ValidateRemovals)
	if err == nil {
		err = b.backend.Delete(ctx, conditions, ds)
	}
	if err != nil {
		return errorf("delete: %w", err)
	}
	return nil
}

// validated is converted plus the limit of MaxDeclarations, for the calls that change the topology.
func validated(ds []Declaration, validate func([]model.Declaration) error) ([]model.Declaration, error) {
	if err := backend.CheckCount(len(ds)); err != nil {
		return nil, err
	}
	return converted(ds, validate)
}

// converted converts ds for the backend. It reports the first element that is invalid or has a wrong type, such as nil or a pointer.
func converted(ds []Declaration, validate func([]model.Declaration) error) ([]model.Declaration, error) {
	out := make([]model.Declaration, 0, len(ds))
	for _, d := range ds {
		switch d := d.(type) {
		case Exchange:
			out = append(out, d.settings())
		case Queue:
			out = append(out, d.settings())
		case Binding:
			out = append(out, route.Binding(d))
		case Schedule:
			out = append(out, d.settings())
		default:
			if err := validate(out); err != nil {
				return nil, err
			}
			return nil, engine.Invalid("Declaration", "is of type %T, want an Exchange, Queue, Binding or Schedule value", d)
		}
	}
	return out, validate(out)
}

// Update atomically replaces the settings of an existing Queue or Schedule while it is in use, and returns when that is durable. All fields
// of d count, so start from the current declaration. An equal declaration changes nothing. Transient, Exclusive, AutoDelete,
// DeleteOnCancel, AtomicSet, Shards, SingleActiveConsumer and AllowGet cannot be changed, and a queue keeps its Note.
//
// A queue keeps its messages, consumers and unacked deliveries. New settings take effect as follows:
//
//   - TTL: immediately, counted from the arrival of each waiting message. See also Queue.TTLGeneration.
//   - Priorities: immediately. Messages of removed levels move to the new highest level in order of arrival; added levels move nothing.
//   - MaxRetries and Retry: at the next failure.
//   - AckDeadline: at the next delivery.
//   - Rate: immediately. The new rate starts with the whole tokens left of the old one, or with a full Burst if there was no rate.
//   - DeadLetter: for the next dead letter.
//   - MaxMessages, MaxBytes and Overflow: at the next publish, so lowering a limit evicts nothing by itself. If thousands of messages are
//     over the limit, that publish starts the eviction without waiting for it.
//   - Dedup.Window: immediately, counted from each message's arrival. Switching between Window and UntilDone forgets all IDs.
//   - Inbox.Window: immediately, counted from each Inbox.Done.
//   - Status: immediately. If it was off, it covers only the messages that arrive afterwards.
//
// Switching Dedup, Inbox or Status off takes effect immediately, but the queue keeps its records for the old Window and continues to record
// for 24 hours. Nothing is lost if two releases switch it off and on during a deploy. To free the memory sooner, first set a short Window.
//
// With a million messages, Update can take seconds and temporarily double their memory. All queues keep running meanwhile.
//
// A schedule keeps its counters. Its next run stays the same unless Cron, Every or TimeZone changes; then it is the next of the new times.
// Overdue runs, after downtime or because a queue was full, are not lost: the change applies as of the first overdue run. That run keeps
// its time and publishes the new Message, and the new times and CatchUp govern everything after it. An update never makes a schedule run
// twice for the same time.
//
// If the engine has a separate log per queue, Check and Declare see the change first, and the queue follows when its leader learns of it.
// Update waits for that only if this node is the leader.
//
// Errors: an *InvalidError, also for an Exchange, a Binding, or a setting that ParkingQueue cannot have; ErrNotFound; a *PreconditionError
// that lists the differing fields which cannot be changed.
func (b *Broker) Update(ctx context.Context, d Declaration) error {
	switch d.(type) {
	case Queue, Schedule:
	default:
		return errorf("update: %w", engine.Invalid("Declaration", "is of type %T, want a Queue or Schedule value", d))
	}
	ds, err := converted([]Declaration{d}, model.ValidateUpdate)
	if err == nil {
		err = b.backend.Update(ctx, ds[0])
	}
	if err != nil {
		return errorf("update: %w", err)
	}
	return nil
}

func declarationsOf(t *topology.Topology, session model.SessionID) (all []Declaration) {
	for ex := range t.Exchanges {
		all = append(all, declarationOf(ex))
	}
	locked := map[string]bool{}
	for def := range t.AllNamed {
		if def.Exclusive && t.LockedFor(session, def) != nil {
			locked[def.Name] = true
		} else if def.Name != ParkingQueue && !def.IsDelayQueue() {
			all = append(all, queueOf(def.Settings))
		}
	}
	for d := range t.Bindings {
		if !locked[d.Queue] {
			all = append(all, declarationOf(d))
		}
	}
	for def := range t.Schedules {
		all = append(all, declarationOf(def.Schedule))
	}
	return all
}

// declarationOf is the inverse of converted. The result shares nothing with d.
func declarationOf(d model.Declaration) Declaration {
	switch d := d.(type) {
	case route.Exchange:
		return exchangeOf(d)
	case model.Settings:
		return queueOf(d)
	case route.Binding:
		d.Headers = backend.CloneHeaders(d.Headers)
		return Binding(d)
	case model.Schedule:
		backend.CloneContent(&d.Message)
		m := *messageOf(&d.Message)
		return Schedule{
			Name: d.Name, Cron: d.Cron, Every: d.Every, TimeZone: d.TimeZone, CatchUp: CatchUp(d.CatchUp), Message: m,
			SkipIfUnfinished: d.SkipIfUnfinished,
		}
	}
	return nil
}

func queueIn(t *topology.Topology, name string) (Queue, bool) {
	def, ok := t.Named(name)
	if def.IsShard() {
		def.Shards = 0 // a shard is not itself sharded
	}
	return queueOf(def.Settings), ok
}
