package embedded

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// checkByteLimits refuses an update under which a cluster with a member of an earlier release would evict messages whose bodies fit. All
// replicas must then behave like that member, which counts the headers of the messages from before a strict MaxBytes.
func (b *Broker) checkByteLimits(ctx context.Context, updated []model.QueueDef) error {
	for i := range updated {
		want := &updated[i]
		if !want.CountsBodies() || !want.Evicts() || b.Replicas.First.State.Rules() >= machine.RulesTaggedState {
			continue
		}
		have, _ := b.Routes.Load().QueueByID(want.ID)
		if have.CountsBodies() && have.Evicts() && have.MaxBytes <= want.MaxBytes {
			continue
		}
		stats, err := b.CurrentStats(ctx, want.Name)
		if err != nil {
			return err
		}
		if stats.Bytes > want.MaxBytes {
			return b.Mode.Need(ctx, engine.FeatureTaggedState, "Queue.MaxBytes")
		}
	}
	return nil
}
