package embedded

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// deleteSealed is a Delete with conditions where queues have other logs than their declarations; see internal/machine/deleteif.go.
func (n *Node) deleteSealed(ctx context.Context, only model.RemoveOnly, ds []model.Declaration) error {
	if err := n.Mode.Enter(n.Guard.Shield(ctx)); err != nil {
		return err
	}
	if err := n.Mode.Need(ctx, engine.FeatureDeleteIf, "DeleteOnly"); err != nil {
		return err
	}
	for {
		if err := n.Placement.Current(ctx); err != nil {
			return err
		}
		t := n.Routes.Load()
		if len(t.Seals(ds, false)) > 0 {
			if err := n.Mode.Need(ctx, engine.FeatureAMQP, "DeleteOnly for a transient queue"); err != nil {
				return err
			}
		}
		sealed, again, err := n.Placement.Seal(ctx, only, t.Seals(ds, n.Placement.Separate))
		if err == nil && !again {
			var a engine.Answer
			a, err = n.change(ctx, commandlog.DurablyEvenIfFull, func(dst []byte, at model.Instant) []byte {
				return machine.AppendRemove(machine.AppendRemoveSealed(dst, at, sealed), at, n.Mode.Session(), only, ds)
			})
			if err == nil && a.Code != machine.AnswerStale {
				return nil
			}
		}
		_ = n.Placement.Unseal(ctx, sealed) // after an error the leader of the metadata group does it
		if err != nil {
			return err
		}
	}
}
