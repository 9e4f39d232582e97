package bourse

import (
	"context"

	"github.com/boursemq/bourse/internal/machine"
)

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
