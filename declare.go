package bourse

import (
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
