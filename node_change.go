package bourse

import (
	"context"

	"github.com/boursemq/bourse/internal/machine"
)

// changeMany is change for a declaration or a removal. If that is long it is prepared first, while messages go on. Other such calls
// wait for that, since they would make it begin again.
func (b *node) changeMany(ctx context.Context, how durability, long bool, encode encoder) (Answer, error) {
	s, safe := b.placement.first, b.guard.Shield(ctx)
	if err := b.mode.enter(safe); err != nil {
		return Answer{}, err
	}
	// The full disks of a cluster would take the notices of a draft, and then refuse the command.
	encode, end, err := s.draft(safe, long && (s.alone() || how != durably || !s.scarce()), encode)
	defer end()
	switch {
	case err == nil:
		return b.change(ctx, how, encode)
	case s.alone():
		return Answer{}, err
	}
	return Answer{}, errorf("%w: %w", ErrNoQuorum, err) // as enter says it
}

// change proposes a change of the topology, and waits until the broker routes by it.
func (b *node) change(ctx context.Context, how durability, encode encoder) (Answer, error) {
	if err := b.mode.enter(b.guard.Shield(ctx)); err != nil {
		return Answer{}, err
	}
	a, err := b.placement.first.call(ctx, how, encode)
	if err == nil && how == durably {
		b.redeclared.Store(0)
	}
	if err == nil && a.Code == machine.AnswerError {
		err = machine.DecodeError(a.Data)
	}
	if err == nil && a.Code > machine.AnswerNumber {
		err = b.mode.awaitRoutes(ctx, a.Code-machine.AnswerNumber)
	}
	if err != nil {
		return a, err
	}
	return a, b.placement.settled(ctx)
}
