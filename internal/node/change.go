package node

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// changeMany is change for a declaration or a removal. If that is long it is prepared first, while messages go on. Other such calls
// wait for that, since they would make it begin again.
func (n *Node) changeMany(ctx context.Context, how replica.Durability, long bool, encode replica.Encoder) (engine.Answer, error) {
	r, safe := n.Placement.First, n.Guard.Shield(ctx)
	if err := n.Mode.Enter(safe); err != nil {
		return engine.Answer{}, err
	}
	// The full disks of a cluster would take the notices of a draft, and then refuse the command.
	encode, end, err := r.Draft(safe, long && (r.Alone() || how != replica.Durably || !r.Scarce()), encode)
	defer end()
	switch {
	case err == nil:
		return n.change(ctx, how, encode)
	case r.Alone():
		return engine.Answer{}, err
	}
	return engine.Answer{}, errtext.Errorf("%w: %w", engine.ErrNoQuorum, err) // as enter says it
}

// change proposes a change of the topology, and waits until the broker routes by it.
func (n *Node) change(ctx context.Context, how replica.Durability, encode replica.Encoder) (engine.Answer, error) {
	if err := n.Mode.Enter(n.Guard.Shield(ctx)); err != nil {
		return engine.Answer{}, err
	}
	a, err := n.Placement.First.Call(ctx, how, encode)
	if err == nil && how == replica.Durably {
		n.redeclared.Store(0)
	}
	if err == nil && a.Code == machine.AnswerError {
		err = machine.DecodeError(a.Data)
	}
	if err == nil && a.Code > machine.AnswerNumber {
		err = n.Mode.AwaitRoutes(ctx, a.Code-machine.AnswerNumber)
	}
	if err != nil {
		return a, err
	}
	return a, n.Placement.Settled(ctx)
}
