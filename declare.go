package bourse

import (
	"bytes"
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/route"
)

// Declaration is an Exchange, a Queue, a Binding or a Schedule. The set is closed.
type Declaration interface{ declaration() }

func (Exchange) declaration() {}
func (Queue) declaration()    {}
func (Binding) declaration()  {}
func (Schedule) declaration() {}

// Declare creates the declarations that are missing, and requires that those which exist are equal. It applies all of
// them or none, and returns when that is durable. In a cluster every node then routes by them. For that a new Binding
// waits for all nodes, and for one that has just died until its lease is over.
//
// A call with more than about a thousand declarations works in steps, and messages go on meanwhile. Other calls of
// Declare, Reconcile and Delete wait for it, in a cluster at all nodes. If ctx ends during that wait nothing has changed,
// and in a cluster the error matches ErrNoQuorum.
//
// On a full disk the call succeeds if it has nothing to create but Transient queues and their bindings. Otherwise the error is ErrDiskFull.
//
// Errors: an *InvalidError names the field that breaks a rule. A *PreconditionError names the fields in which an
// existing declaration differs, or in which two of the same name in this call differ. ErrNotFound and ErrNoExchange say
// that an end of a binding does not exist, and ErrTooMany that a limit is reached, such as MaxBindings, MaxBindingBytes
// or MaxDeclarations.
func (b *Broker) Declare(ctx context.Context, declarations ...Declaration) error {
	ds, err := validated(declarations, machine.ValidateDeclarations)
	if err == nil {
		err = b.backend.Declare(ctx, ds)
	}
	if err != nil {
		return errorf("declare: %w", err)
	}
	return nil
}

// Check returns nil if all declarations exist as given, and changes nothing. Otherwise the error is that of the first
// one that does not: ErrNotFound or ErrNoExchange if it is missing, a *PreconditionError if it differs. A node of a
// cluster asks a majority before it says so, and returns ErrNoQuorum if it reaches none within some seconds. It may
// still return nil for what another node has just changed or deleted.
func (b *Broker) Check(declarations ...Declaration) error {
	ds, err := converted(declarations, machine.ValidateDeclarations)
	if err == nil {
		err = b.backend.Check(ds)
	}
	if err != nil {
		return errorf("check: %w", err)
	}
	return nil
}

// DeleteOnly is a condition for DeleteIf.
type DeleteOnly struct {
	// IfUnused deletes only if none of the queues has consumers, and no bindings lead from any of the exchanges.
	// Otherwise the error is ErrInUse.
	IfUnused bool
	// IfEmpty deletes only if none of the queues holds a message in any state. Otherwise the error is ErrNotEmpty.
	// Transient messages in durable queues are checked just before, not in the same step.
	IfEmpty bool
}

// Delete removes declarations, all or none, and returns when that is durable. Declarations that do not exist are no
// error. For a Binding all fields count, and for any other declaration only the name: its other fields may be invalid.
//
// A queue is deleted with its messages, which are not dead-lettered, with its bindings, and with its subscriptions,
// which end with ErrQueueGone. An exchange is deleted with its bindings.
//
// To dead-letter the waiting messages first, Update the queue to a TTL of one nanosecond, and then call DeleteIf with
// IfEmpty until it returns nil.
func (b *Broker) Delete(ctx context.Context, ds ...Declaration) error {
	return b.DeleteIf(ctx, DeleteOnly{}, ds...)
}

// DeleteIf is Delete with conditions, which are checked in the same step. Errors: ErrInUse and ErrNotEmpty; an
// *InvalidError if one of the queues is Transient, or if the engine gives each queue a log of its own; ErrTooMany above
// MaxDeclarations.
func (b *Broker) DeleteIf(ctx context.Context, only DeleteOnly, declarations ...Declaration) error {
	var conditions machine.RemoveOnly
	if only.IfUnused {
		conditions |= machine.OnlyUnused
	}
	if only.IfEmpty {
		conditions |= machine.OnlyEmpty
	}
	ds, err := validated(declarations, machine.ValidateRemovals)
	if err == nil {
		err = b.backend.Delete(ctx, conditions, ds)
	}
	if err != nil {
		return errorf("delete: %w", err)
	}
	return nil
}

// validated is converted for a call that changes the topology, and so takes at most MaxDeclarations.
func validated(ds []Declaration, validate func([]machine.Declaration) error) ([]machine.Declaration, error) {
	if len(ds) > MaxDeclarations {
		return nil, errorf("%d declarations in one call, the limit is %d: %w", len(ds), MaxDeclarations, ErrTooMany)
	}
	return converted(ds, validate)
}

// converted returns ds in a new slice for the backend. The error is about the first one that is invalid, or no Declaration
// at all, such as nil or a pointer.
func converted(ds []Declaration, validate func([]machine.Declaration) error) ([]machine.Declaration, error) {
	out := make([]machine.Declaration, 0, len(ds))
	for _, d := range ds {
		switch d := d.(type) {
		case Exchange:
			out = append(out, route.Exchange{Name: d.Name, Kind: route.ExchangeKind(d.Kind), Alternate: d.Alternate})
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

// Update changes an existing Queue or Schedule to d, in one step and while it is in use. It returns when the change is
// durable. All fields of d count, as in Declare, so start from the current declaration. If d is equal to it nothing
// changes.
//
// A queue loses no message, its consumers stay, and unacked deliveries stay with them. New settings take effect as
// follows:
//
//   - TTL: at once, counted from the arrival of each waiting message.
//   - Priorities: at once. Fewer levels move the messages above them to the highest level, in the order of arrival.
//     More levels leave messages where they are.
//   - MaxRetries and Retry: from the next failure.
//   - AckDeadline: from the next delivery.
//   - Rate: at once. It starts with the deliveries that the old rate still allowed, in whole numbers, or with a full
//     Burst if there was no rate.
//   - DeadLetter: from the next death.
//   - MaxMessages, MaxBytes and Overflow: from the next publish, so lower limits alone evict nothing. If thousands of
//     messages are too many, that publish starts the eviction and does not wait for its end.
//   - Dedup.Window: at once, counted from the arrival of each remembered message. A change between Window and
//     UntilDone forgets what was remembered.
//   - Inbox.Window: at once, counted from when each message was done.
//   - Status: at once. A queue that had none knows only the messages that arrive from then on.
//
// Dedup, Inbox and Status stop acting as soon as they are switched off, but the queue keeps what it remembers for the old
// Window, and goes on recording for 24 hours. So switching one of them off and on again, as two releases do in a deploy,
// loses nothing. To free the memory sooner, update to a short Window first.
//
// Update may take seconds for a million messages, and for that time up to as much memory again as they take. The
// queue and all others go on meanwhile.
//
// A schedule keeps its totals. If Cron, Every and TimeZone are as before it next fires when it would have; else at the
// first of the new times that is to come. Fires that were due before the change and have not happened, because no
// broker was open or a queue had no room, are not lost. The first of them keeps its time and gets the new Message.
// After it the new times apply, also to the time that has passed since, and the new CatchUp decides how many of them
// are made up for. So the result is as if the change had been made when that first fire became due. A change never
// makes a schedule fire twice for the same time.
//
// Errors: an *InvalidError, also for ParkingQueue and if d is an Exchange or a Binding; ErrNotFound; a *PreconditionError
// with every differing field that is fixed when the queue is declared. Those are Transient, Exclusive, AutoDelete,
// AtomicSet, Shards and SingleActiveConsumer.
//
// If the engine gives each queue a log of its own, Check and Declare see the change first, and the queue follows as
// soon as the node that leads it learns of it. If that is this node Update waits for it.
func (b *Broker) Update(ctx context.Context, d Declaration) error {
	switch d.(type) {
	case Queue, Schedule:
	default:
		return errorf("update: %w", engine.Invalid("Declaration", "is of type %T, want a Queue or Schedule value", d))
	}
	ds, err := converted([]Declaration{d}, machine.ValidateDeclarations)
	if err == nil {
		err = b.backend.Update(ctx, ds[0])
	}
	if err != nil {
		return errorf("update: %w", err)
	}
	return nil
}

// Declarations returns all that is declared: exchanges, queues, bindings and schedules, in that order and each by name.
// Defaults are filled in, and Declare accepts the result. It belongs to the caller.
//
// The default exchange and ParkingQueue are left out, and so are the Exclusive queues of other brokers with their
// bindings. A node of a cluster returns what it knows. No queue is stopped for the call.
func (b *Broker) Declarations() []Declaration {
	t, session := b.backend.Topology()
	var all []Declaration
	for ex := range t.Exchanges {
		all = append(all, declarationOf(ex))
	}
	locked := map[string]bool{}
	for def := range t.AllNamed {
		if def.Exclusive && t.LockedFor(session, def) != nil {
			locked[def.Name] = true
		} else if def.Name != ParkingQueue {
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
func declarationOf(d machine.Declaration) Declaration {
	switch d := d.(type) {
	case route.Exchange:
		return Exchange{Name: d.Name, Kind: ExchangeKind(d.Kind), Alternate: d.Alternate}
	case machine.Settings:
		return queueOf(d)
	case route.Binding:
		d.Headers = machine.CloneHeaders(d.Headers)
		return Binding(d)
	case machine.Schedule:
		m := Message(d.Message)
		m.Headers, m.Body = machine.CloneHeaders(m.Headers), bytes.Clone(m.Body)
		return Schedule{Name: d.Name, Cron: d.Cron, Every: d.Every, TimeZone: d.TimeZone, CatchUp: CatchUp(d.CatchUp), Message: m}
	}
	return nil
}

// Queue returns the declaration of one queue with its defaults filled in, or false if there is none of that name. It is
// what an Update starts from.
func (b *Broker) Queue(name string) (Queue, bool) {
	t, _ := b.backend.Topology()
	def, ok := t.Named(name)
	if def.IsPartition() {
		def.Shards = 0 // it has none itself
	}
	return queueOf(def.Settings), ok
}
