package embedded

import (
	"context"

	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// deleteSealed is a Delete with conditions, for queues that are not in the log of their declarations. It seals each queue in its own log,
// so that the conditions keep holding, and then removes them all. See internal/machine/deleteif.go.
func (b *Broker) deleteSealed(ctx context.Context, only model.RemoveOnly, ds []model.Declaration) error {
	if err := b.Mode.AwaitReadyUnlessFull(b.Guard.Shield(ctx)); err != nil {
		return err
	}
	for {
		if err := b.Replicas.AwaitCurrent(ctx); err != nil {
			return err
		}
		t := b.Routes.Load()
		sealed, again, err := b.Replicas.Seal(ctx, only, t.Seals(ds, b.Replicas.SeparateLogs))
		var inFlows []topology.Seal
		if err == nil && !again && only&model.OnlyEmpty != 0 {
			inFlows, err = b.Replicas.SealFlows(ctx, sealed)
		}
		if err == nil && !again {
			var a logapi.Answer
			a, err = b.change(ctx, commandlog.DurablyEvenIfFull, func(dst []byte, at model.Instant) []byte {
				return machine.AppendRemove(machine.AppendRemoveSealed(dst, at, sealed), at, b.Mode.Session(), only, ds)
			})
			if err == nil && a.Code != machine.AnswerStale {
				_ = b.Replicas.UnsealFlows(ctx, inFlows) // a seal that is left does no harm
				return nil
			}
		}
		if b.Replicas.Unseal(ctx, sealed) == nil { // after an error, the leader of the metadata group unseals them
			_ = b.Replicas.UnsealFlows(ctx, inFlows)
		}
		if err != nil {
			return err
		}
	}
}
