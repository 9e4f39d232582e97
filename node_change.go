package bourse

import (
	"context"

	"github.com/boursemq/bourse/internal/machine"
)

// changeMany is change for a declaration or a removal. If that is long it is prepared first, while messages go on. Other such calls
// wait for that, since they would make it begin again.
func (b *node) changeMany(ctx context.Context, how durability, long bool, encode func([]byte, instant) []byte) (Answer, error) {
	s := b.placement.first
	if !s.alone() {
		return b.changeReplicas(b.guard.Shield(ctx), how, long, encode)
	}
	if !long && len(b.drafting) == 0 {
		return b.change(ctx, how, encode)
	}
	ctx = b.guard.Shield(ctx)
	select {
	case b.drafting <- struct{}{}:
	case <-ctx.Done():
		return Answer{}, ctx.Err()
	}
	if !long {
		<-b.drafting
		return b.change(ctx, how, encode)
	}
	defer func() { s.draft(nil); <-b.drafting }()
	cmd := encode(nil, 0)
	d := machine.NewDraft(machine.RoleAll, cmd)
	for range mostDrafts {
		if ctx.Err() != nil || s.draft(d) {
			break
		}
	}
	return b.change(ctx, how, retimed(cmd))
}

// A large Declare, Reconcile or Delete in a cluster. Each replica of the catalogue works out the next topology in steps, before the command
// comes. That work is a draft. The proposer directs it by notices: first they carry a copy of the command, and then each orders one step.
// Other commands are applied in between. A draft is no part of the state, so a replica without one does the command in one piece, with the
// same result.

// changeReplicas is changeMany for a catalogue that other nodes may have too. Drafts are made only if all nodes take calls.
func (b *node) changeReplicas(ctx context.Context, how durability, long bool, encode func([]byte, instant) []byte) (Answer, error) {
	s := b.placement.first
	if err := b.members.enter(ctx); err != nil {
		return Answer{}, err
	}
	late := func() (Answer, error) { return Answer{}, errorf("%w: %w", ErrNoQuorum, ctx.Err()) } // as enter says it
	// A full disk would take the notices, and then refuse the command.
	if !long || !b.members.shared.Load() || how == durably && s.scarce() {
		if !s.awaitNoDraft(ctx) {
			return late()
		}
		return b.change(ctx, how, encode)
	}
	select {
	case b.drafting <- struct{}{}:
		defer func() { <-b.drafting }()
	case <-ctx.Done():
		return late()
	}
	id, cmd := randomID(), encode(nil, 0)
	defer func() { _ = s.post(machine.Notice{Verb: machine.NoticeEnd, ID: id}.AppendTo) }() // an error means that the log is closed
	if s.draftReplicas(ctx, id, cmd); ctx.Err() != nil {
		return late()
	}
	return b.change(ctx, how, retimed(cmd))
}

// change proposes a change of the topology, and waits until the broker routes by it.
func (b *node) change(ctx context.Context, how durability, encode func([]byte, instant) []byte) (Answer, error) {
	if err := b.members.enter(b.guard.Shield(ctx)); err != nil {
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
		err = b.members.awaitRoutes(ctx, a.Code-machine.AnswerNumber)
	}
	if err != nil {
		return a, err
	}
	return a, b.placement.settled(ctx)
}
