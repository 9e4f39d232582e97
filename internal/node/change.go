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
func (b *Node) changeMany(ctx context.Context, how replica.Durability, long bool, encode replica.Encoder) (engine.Answer, error) {
	s, safe := b.Placement.First, b.Guard.Shield(ctx)
	if err := b.Mode.Enter(safe); err != nil {
		return engine.Answer{}, err
	}
	// The full disks of a cluster would take the notices of a draft, and then refuse the command.
	encode, end, err := s.Draft(safe, long && (s.Alone() || how != replica.Durably || !s.Scarce()), encode)
	defer end()
	switch {
	case err == nil:
		return b.change(ctx, how, encode)
	case s.Alone():
		return engine.Answer{}, err
	}
	return engine.Answer{}, errtext.Errorf("%w: %w", engine.ErrNoQuorum, err) // as enter says it
}

// change proposes a change of the topology, and waits until the broker routes by it.
func (b *Node) change(ctx context.Context, how replica.Durability, encode replica.Encoder) (engine.Answer, error) {
	if err := b.Mode.Enter(b.Guard.Shield(ctx)); err != nil {
		return engine.Answer{}, err
	}
	a, err := b.Placement.First.Call(ctx, how, encode)
	if err == nil && how == replica.Durably {
		b.redeclared.Store(0)
	}
	if err == nil && a.Code == machine.AnswerError {
		err = machine.DecodeError(a.Data)
	}
	if err == nil && a.Code > machine.AnswerNumber {
		err = b.Mode.AwaitRoutes(ctx, a.Code-machine.AnswerNumber)
	}
	if err != nil {
		return a, err
	}
	return a, b.Placement.Settled(ctx)
}
